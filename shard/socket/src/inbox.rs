//! The way in: who is woken when a socket becomes readable, and what a round has read for its owner.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker, ready};

use rustix::io::Errno;
use synapse_shard_spare::{append, remove};
use tokio::io::ReadBuf;
use tokio::io::unix::AsyncFdReadyGuard;

use crate::connection::Connection;
use crate::ring::{Buffer, Call};
use crate::round;

type Readable<'a> = AsyncFdReadyGuard<'a, OwnedFd>;

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    bytes: Vec<u8>,
    /// The kernel tells of a failure only once.
    failure: Option<Errno>,
    owner: Option<Waker>,
}

impl Inbox {
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.failure.is_none()
    }

    pub(crate) fn wake_owner(&self) {
        self.owner.iter().for_each(Waker::wake_by_ref);
    }

    /// Takes what a round has read into `slot`. The owner reads the end of the stream itself.
    pub(crate) fn fill(&mut self, readable: Readable<'_>, slot: &[u8], result: Result<usize, Errno>) {
        note(readable, result, slot.len());
        match result {
            Ok(count) => append(&mut self.bytes, &slot[..count]),
            Err(Errno::AGAIN) => {}
            Err(errno) => self.failure = Some(errno),
        }
        self.wake_owner();
    }

    fn empty_into(&mut self, into: &mut ReadBuf<'_>) -> io::Result<()> {
        let count = self.bytes.len().min(into.remaining());
        into.put_slice(&self.bytes[..count]);
        remove(&mut self.bytes, count);
        self.failure.take().map_or(Ok(()), |errno| Err(errno.into()))
    }
}

/// A short read has emptied the socket. That saves the call that would say so.
fn note(mut readable: Readable<'_>, result: Result<usize, Errno>, room: usize) {
    if result == Err(Errno::AGAIN) || result.is_ok_and(|count| (1..room).contains(&count)) {
        readable.clear_ready();
    }
}

/// The runtime wakes this in place of the owner. It must not keep the socket open.
pub(crate) struct Doorbell(pub(crate) Weak<Connection>);

impl Wake for Doorbell {
    fn wake(self: Arc<Self>) {
        let Some(connection) = self.0.upgrade() else { return };
        connection.is_awaited.store(false, Release);
        if let Err(alone) = round::reads(connection) {
            alone.inbox().wake_owner();
        }
    }
}

impl Connection {
    /// The owner reads. Where no round has read for it, it asks the kernel itself.
    pub(crate) fn poll_take(&self, context: &Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        round::owner_reads();
        let mut readable = None;
        loop {
            let mut inbox = self.inbox();
            if !inbox.is_empty() {
                return Poll::Ready(inbox.empty_into(into));
            }
            if let Some(readable) = readable {
                let result = Call::new(self.socket.as_fd(), Buffer::In(into.initialize_unfilled())).alone();
                note(readable, result, into.remaining());
                if result != Err(Errno::AGAIN) {
                    into.advance(result?);
                    return Poll::Ready(Ok(()));
                }
            }
            if !inbox.owner.as_ref().is_some_and(|it| it.will_wake(context.waker())) {
                inbox.owner = Some(context.waker().clone());
            }
            drop(inbox);
            readable = Some(ready!(self.poll_readable())?);
        }
    }

    /// The runtime may ring the doorbell from within, so the inbox must not be locked.
    pub(crate) fn poll_readable(&self) -> Poll<io::Result<Readable<'_>>> {
        if self.is_awaited.load(Acquire) {
            return Poll::Pending;
        }
        self.is_awaited.store(true, Release);
        let readable = ready!(self.socket.poll_read_ready(&mut Context::from_waker(&self.doorbell)));
        self.is_awaited.store(false, Release);
        Poll::Ready(readable)
    }
}
