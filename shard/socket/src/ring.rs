//! Many reads or writes in one system call.

use std::cell::RefCell;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};

use io_uring::{IoUring, opcode, squeue, types};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use rustix::process::{Resource, getrlimit};

pub(crate) const CALLS_MAX: usize = 128;
/// The kernel keeps eight bytes for each place.
const HELD_MAX: u32 = 16 << 10;
const SEND: SendFlags = SendFlags::NOSIGNAL.union(SendFlags::DONTWAIT);
const RECEIVE: RecvFlags = RecvFlags::DONTWAIT;

thread_local! {
    static RING: RefCell<Option<IoUring>> = RefCell::new(open().inspect_err(say_none).ok());
    #[cfg(test)]
    static SUBMITTED: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

pub(crate) enum Buffer<'a> {
    In(&'a mut [u8]),
    Out(&'a [u8]),
}

/// A socket, and its place if the ring [`holds`](hold) it.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a>(pub(crate) BorrowedFd<'a>, pub(crate) Option<u32>);

/// One read or write that does not wait.
pub(crate) struct Call<'a> {
    socket: Target<'a>,
    buffer: Buffer<'a>,
    result: Option<Result<usize, Errno>>,
}

impl<'a> Call<'a> {
    pub(crate) fn new(socket: Target<'a>, buffer: Buffer<'a>) -> Self {
        Call {
            socket,
            buffer,
            result: None,
        }
    }

    /// Makes a system call of its own.
    pub(crate) fn alone(self) -> Result<usize, Errno> {
        match self.buffer {
            Buffer::In(into) => recv(self.socket.0, into, RECEIVE).map(|(count, _)| count),
            Buffer::Out(bytes) => send(self.socket.0, bytes, SEND),
        }
    }

    fn entry(&mut self) -> squeue::Entry {
        let (socket, flags) = match self.socket {
            Target(_, Some(place)) => (types::Fd(place.cast_signed()), squeue::Flags::FIXED_FILE),
            Target(socket, None) => (types::Fd(socket.as_raw_fd()), squeue::Flags::empty()),
        };
        let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        match &mut self.buffer {
            Buffer::In(into) => {
                let room = length(into);
                let entry = opcode::Recv::new(socket, into.as_mut_ptr(), room);
                entry.flags(RECEIVE.bits().cast_signed()).build().flags(flags)
            }
            Buffer::Out(bytes) => {
                let entry = opcode::Send::new(socket, bytes.as_ptr(), length(bytes));
                entry.flags(SEND.bits().cast_signed()).build().flags(flags)
            }
        }
    }
}

/// Returns the result of each call. There are at most [`CALLS_MAX`].
pub(crate) fn perform(mut calls: Vec<Call<'_>>) -> Vec<Result<usize, Errno>> {
    if calls.len() > 1 {
        RING.with_borrow_mut(|ring| {
            if let Some(Err(error)) = ring.as_mut().map(|ring| submit(ring, &mut calls)) {
                // The entries that it has refused must never run.
                *ring = None;
                say_none(&error);
            }
        });
    }
    let result = |call: Call<'_>| call.result.unwrap_or_else(|| call.alone());
    calls.into_iter().map(result).collect()
}

/// These flags need Linux 6.1. Docker's default profile refuses all of `io_uring`.
fn open() -> io::Result<IoUring> {
    let ring = IoUring::builder()
        .setup_single_issuer()
        .setup_defer_taskrun()
        .setup_submit_all()
        .build(u32::try_from(CALLS_MAX).map_err(io::Error::other)?)?;
    let files = getrlimit(Resource::Nofile).current.and_then(|it| it.try_into().ok());
    ring.submitter()
        .register_files_sparse(files.unwrap_or(u32::MAX).min(HELD_MAX))?;
    Ok(ring)
}

/// Has the ring hold a socket, so that its calls need not look it up. Returns the place, unless the ring has none for this key.
pub(crate) fn hold(key: usize, socket: BorrowedFd<'_>) -> Option<u32> {
    let place = u32::try_from(key).ok()?;
    replace(place, socket.as_raw_fd()).then_some(place)
}

/// A socket stays open as long as the ring holds it.
pub(crate) fn release(place: u32) {
    replace(place, -1);
}

fn replace(place: u32, socket: RawFd) -> bool {
    let update = |ring: &IoUring| ring.submitter().register_files_update(place, &[socket]).is_ok();
    // The ring of a thread that ends may be gone already, with all that it held.
    RING.try_with(|ring| ring.borrow().as_ref().is_some_and(update)) == Ok(true)
}

fn say_none(error: &io::Error) {
    tracing::info!(%error, "io_uring is not available; the endpoint makes a system call for each message");
}

/// Returns when the kernel works on none of the calls. After an error the ring still has some, and has to be dropped.
fn submit(ring: &mut IoUring, calls: &mut [Call<'_>]) -> io::Result<()> {
    let mut queue = ring.submission();
    for (at, call) in (0..).zip(&mut *calls) {
        let entry = call.entry().user_data(at);
        #[expect(
            unsafe_code,
            reason = "buffer and socket are borrowed until the entry has completed, or is dropped"
        )]
        let pushed = unsafe { queue.push(&entry) };
        pushed.map_err(io::Error::other)?;
    }
    drop(queue);
    #[cfg(test)]
    SUBMITTED.set(true);
    let mut open = calls.len();
    while open > 0 {
        let entered = ring.submit_and_wait(open);
        for done in ring.completion() {
            let result = usize::try_from(done.result()).map_err(|_| Errno::from_raw_os_error(-done.result()));
            calls[done.user_data() as usize].result = Some(result);
            open -= 1;
        }
        if let Err(error) = entered
            && error.kind() != io::ErrorKind::Interrupted
            && ring.submission().len() == open
        {
            return Err(error);
        }
    }
    Ok(())
}

#[cfg(test)]
pub(crate) fn do_without() {
    RING.set(None);
}

#[cfg(test)]
pub(crate) fn was_used() -> bool {
    SUBMITTED.get() && RING.with_borrow(Option::is_some)
}
