//! A socket by itself: each read or write is a system call.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::task::{Context, Poll, ready};

use rustix::io::Errno;
use rustix::net::{Shutdown, shutdown};
use tokio::io::unix::AsyncFd;
use tokio::io::{Interest, ReadBuf};

use crate::ring::{self, Buffer, Call, Target};

#[derive(Debug)]
pub(crate) struct Stream {
    socket: AsyncFd<OwnedFd>,
    pub(crate) is_tcp: bool,
    /// Where the ring of its thread holds it.
    place: Option<u32>,
    /// A Unix socket is watched for writing only while it is full. It would wake the thread whenever the server has read a query.
    full: Option<Box<AsyncFd<OwnedFd>>>,
}

#[expect(
    deprecated,
    reason = "it is unsound only where the descriptor is not owned, and its successor is unsafe"
)]
fn watch(socket: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(socket, interest)
}

/// A short read has emptied the socket. That saves the call that would say so.
pub(crate) fn has_emptied(result: Result<usize, Errno>, room: usize) -> bool {
    result == Err(Errno::AGAIN) || result.is_ok_and(|count| (1..room).contains(&count))
}

impl Stream {
    pub(crate) fn new(socket: OwnedFd, is_tcp: bool) -> io::Result<Self> {
        let interest = if is_tcp {
            Interest::READABLE | Interest::WRITABLE
        } else {
            Interest::READABLE
        };
        Ok(Stream {
            socket: watch(socket, interest)?,
            is_tcp,
            place: None,
            full: None,
        })
    }

    /// From now on it has to stay on this thread.
    pub(crate) fn enter_ring(&mut self, key: usize) {
        self.place = ring::hold(key, self.socket.as_fd());
    }

    pub(crate) fn call<'a>(&'a self, buffer: Buffer<'a>) -> Call<'a> {
        Call::new(Target(self.socket.as_fd(), self.place), buffer)
    }

    pub(crate) fn poll_read(&self, context: &mut Context<'_>, into: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            let mut readable = ready!(self.socket.poll_read_ready(context))?;
            let result = self.call(Buffer::In(into.initialize_unfilled())).alone();
            if has_emptied(result, into.remaining()) {
                readable.clear_ready();
            }
            if result != Err(Errno::AGAIN) {
                into.advance(result?);
                return Poll::Ready(Ok(()));
            }
        }
    }

    /// Waits for more bytes, after another read has taken all. The runtime must not have asked for events since that read.
    pub(crate) fn poll_refilled(&self, context: &mut Context<'_>) -> Poll<()> {
        let is_empty = |_: &OwnedFd| Err::<(), _>(io::ErrorKind::WouldBlock.into());
        drop(self.socket.try_io(Interest::READABLE, is_empty));
        self.socket.poll_read_ready(context).map(drop)
    }

    pub(crate) fn poll_write(&mut self, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        loop {
            let result = self.call(Buffer::Out(bytes)).alone();
            if result != Err(Errno::AGAIN) {
                self.full = None;
                return Poll::Ready(Ok(result?));
            }
            if !self.is_tcp && self.full.is_none() {
                self.full = Some(Box::new(watch(self.socket.get_ref().try_clone()?, Interest::WRITABLE)?));
            }
            ready!(self.full.as_deref().unwrap_or(&self.socket).poll_write_ready(context))?.clear_ready();
        }
    }

    pub(crate) fn shut_down(&self) -> io::Result<()> {
        Ok(shutdown(&self.socket, Shutdown::Write)?)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(place) = self.place {
            // Older kernels let go of it up to a second later. The other side must see the end now.
            self.shut_down().unwrap_or_default();
            ring::release(place);
        }
    }
}
