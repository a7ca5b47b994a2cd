/* Preloaded into a program, it adds the seconds in the file $SYNAPSE_TEST_CLOCK to the time of day. clock.rs writes that. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static int (*real_clock)(clockid_t, struct timespec *);
/* The first number says which of the two others counts. */
static const volatile int32_t *offsets;

__attribute__((constructor)) static void begin(void) {
    const char *path = getenv("SYNAPSE_TEST_CLOCK");
    int file = path ? open(path, O_RDONLY) : -1;
    offsets = mmap(NULL, 3 * sizeof *offsets, PROT_READ, MAP_SHARED, file, 0);
    if (offsets == MAP_FAILED) abort();
    close(file);
    real_clock = dlsym(RTLD_NEXT, "clock_gettime");
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    /* The constructor of another library may come first. */
    if (!real_clock) begin();
    int result = real_clock(clock, now);
    if (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE) now->tv_sec += offsets[1 + offsets[0]];
    return result;
}

int gettimeofday(struct timeval *restrict now, __attribute__((unused)) void *restrict zone) {
    struct timespec exact;
    int result = clock_gettime(CLOCK_REALTIME, &exact);
    TIMESPEC_TO_TIMEVAL(now, &exact);
    return result;
}

time_t time(time_t *now) {
    struct timespec exact;
    clock_gettime(CLOCK_REALTIME, &exact);
    if (now) *now = exact.tv_sec;
    return exact.tv_sec;
}
