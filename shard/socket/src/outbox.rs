//! The way out: what was written to a socket, until the kernel has taken it.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use rustix::io::Errno;
use rustix::net::{Shutdown, shutdown};
use synapse_shard_spare::{append, remove};
use tokio::io::Interest;

use crate::connection::{Connection, watch};
use crate::ring::{Buffer, Call};
use crate::round;

/// More than this waits for no round: the system call is the smaller part of its cost.
const ROUND_BYTES_MAX: usize = 8 << 10;
/// The most that one write takes.
const PUT_BYTES_MAX: usize = 64 << 10;
/// How long the rest is offered to the other side after the owner has gone.
const LINGER: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 60 });

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) bytes: Vec<u8>,
    state: State,
    /// Whether a round is going to send it.
    pub(crate) is_in_round: bool,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Open,
    /// The kernel takes no more. A task sends the rest, and then wakes the owner.
    Full(Option<Waker>),
    Failed(Errno),
}

impl Outbox {
    /// Whether it has bytes that no task is sending.
    pub(crate) fn is_due(&self) -> bool {
        matches!(self.state, State::Open) && !self.bytes.is_empty()
    }

    fn poll_open(&mut self, context: &Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.state {
            State::Open => Poll::Ready(Ok(())),
            State::Full(owner) => {
                *owner = Some(context.waker().clone());
                Poll::Pending
            }
            State::Failed(errno) => Poll::Ready(Err((*errno).into())),
        }
    }
}

impl Connection {
    pub(crate) fn poll_put(self: &Arc<Self>, context: &Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let mut outbox = self.outbox();
        ready!(outbox.poll_open(context))?;
        let mut rest = &bytes[..bytes.len().min(PUT_BYTES_MAX)];
        let taken = rest.len();
        let is_small = outbox.bytes.len() + taken <= ROUND_BYTES_MAX;
        if is_small && (outbox.is_in_round || round::sends(self)) {
            outbox.is_in_round = true;
            append(&mut outbox.bytes, rest);
            return Poll::Ready(Ok(taken));
        }
        // As a rule the kernel takes it all, and nothing is copied.
        if outbox.bytes.is_empty() {
            match self.send(rest) {
                Err(Errno::AGAIN) => {}
                sent => rest = &rest[sent?..],
            }
        }
        append(&mut outbox.bytes, rest);
        self.send_now(&mut outbox);
        Poll::Ready(Ok(taken))
    }

    /// Ready when the kernel has everything.
    pub(crate) fn poll_empty(self: &Arc<Self>, context: &Context<'_>) -> Poll<io::Result<()>> {
        let mut outbox = self.outbox();
        self.send_now(&mut outbox);
        outbox.poll_open(context)
    }

    /// The owner has gone. The socket is closed when the rest is sent.
    pub(crate) fn abandon(&self) {
        let mut outbox = self.outbox();
        // The runtime may be stopping, and would then drop the round. If it is not, the round sees to a rest.
        if outbox.is_due()
            && let Ok(count) = self.send(&outbox.bytes)
        {
            outbox.bytes.drain(..count);
        }
        self.abandoned.notify_one();
    }

    fn send(&self, bytes: &[u8]) -> Result<usize, Errno> {
        Call::new(self.socket.as_fd(), Buffer::Out(bytes)).alone()
    }

    fn send_now(self: &Arc<Self>, outbox: &mut Outbox) {
        if outbox.is_due() {
            let result = self.send(&outbox.bytes);
            self.sent(outbox, result);
        }
    }

    /// Notes the result of a send.
    pub(crate) fn sent(self: &Arc<Self>, outbox: &mut Outbox, result: Result<usize, Errno>) {
        let next = match result {
            Ok(count) if count == outbox.bytes.len() => State::Open,
            Ok(_) | Err(Errno::AGAIN) => {
                outbox.bytes.drain(..result.unwrap_or(0));
                if matches!(outbox.state, State::Open) {
                    outbox.state = State::Full(None);
                    tokio::spawn(Arc::clone(self).drain());
                }
                return;
            }
            Err(errno) => {
                // The owner may only wait for an answer. It sees the end when the other side closes too.
                shutdown(&self.socket, Shutdown::Write).unwrap_or_default();
                State::Failed(errno)
            }
        };
        let count = outbox.bytes.len();
        remove(&mut outbox.bytes, count);
        if let State::Full(Some(owner)) = std::mem::replace(&mut outbox.state, next) {
            owner.wake();
        }
    }

    async fn drain(self: Arc<Self>) {
        let given_up = async {
            self.abandoned.notified().await;
            tokio::time::sleep(LINGER).await;
        };
        tokio::select! {
            () = given_up => {}
            done = self.send_rest() => if let Err(error) = done {
                self.sent(&mut self.outbox(), Err(Errno::from_io_error(&error).unwrap_or(Errno::IO)));
            },
        }
    }

    async fn send_rest(self: &Arc<Self>) -> io::Result<()> {
        let second;
        let watched = if self.watched_for.is_writable() {
            &self.socket
        } else {
            second = watch(self.socket.get_ref().try_clone()?, Interest::WRITABLE)?;
            &second
        };
        loop {
            watched.writable().await?.clear_ready();
            let mut outbox = self.outbox();
            let result = self.send(&outbox.bytes);
            self.sent(&mut outbox, result);
            if !matches!(outbox.state, State::Full(_)) {
                return Ok(());
            }
        }
    }
}
