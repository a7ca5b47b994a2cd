//! The time slice of a thread that serves sockets.

use std::io;

/// The shortest that Linux gives.
const SLICE_NANOS: u64 = 100_000;

/// Asks Linux for short time slices, for this thread and those that it starts. Its share of the processor stays the same.
///
/// A process with the usual slice then seldom takes the core from it, as a server would that has just got a query. Linux before
/// 6.12 ignores the request.
///
/// # Errors
/// When the thread has a real-time policy, or a sandbox refuses the call.
pub fn ask_for_short_slices() -> io::Result<()> {
    let attributes = libc::sched_attr {
        size: u32::try_from(size_of::<libc::sched_attr>()).map_err(io::Error::other)?,
        sched_policy: 0,
        sched_flags: u64::from(libc::SCHED_FLAG_KEEP_POLICY.cast_unsigned()),
        sched_nice: rustix::process::getpriority_process(None)?,
        sched_priority: 0,
        sched_runtime: SLICE_NANOS,
        sched_deadline: 0,
        sched_period: 0,
    };
    #[expect(
        unsafe_code,
        reason = "the kernel reads `size` bytes of the attributes, during the call"
    )]
    let result = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    if result == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}
