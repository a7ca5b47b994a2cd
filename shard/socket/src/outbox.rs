//! The way out: what was written during a round, until the kernel has taken it.

use std::io;
use std::ops::Range;
use std::task::{Context, Poll, Waker, ready};

use rustix::io::Errno;

use crate::bell;
use crate::ring::Buffer;
use crate::table::{Member, Table};

/// More than this waits for no round: the system call is the smaller part of its cost.
const SOCKET_BYTES_MAX: usize = 8 << 10;
/// What one round gathers of all sockets.
const ROUND_BYTES_MAX: usize = 512 << 10;

#[derive(Debug, Default)]
pub(crate) enum Outbox {
    #[default]
    Empty,
    /// Its part of what the round under way is going to send.
    Gathered(Range<usize>),
    /// The kernel has not taken all. The rest goes when the bell rings, and then the owner is woken.
    Full(Box<Rest>),
    Failed(Errno),
}

#[derive(Debug)]
pub(crate) struct Rest {
    bytes: Vec<u8>,
    owner: Option<Waker>,
}

impl Outbox {
    fn poll_open(&mut self, context: &Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Outbox::Empty | Outbox::Gathered(_) => Poll::Ready(Ok(())),
            Outbox::Full(rest) => {
                rest.owner = Some(context.waker().clone());
                Poll::Pending
            }
            Outbox::Failed(errno) => Poll::Ready(Err((*errno).into())),
        }
    }

    /// Takes what is due.
    pub(crate) fn take(&mut self) -> Option<Range<usize>> {
        let Outbox::Gathered(part) = self else { return None };
        let part = part.clone();
        *self = Outbox::Empty;
        Some(part)
    }
}

impl Member {
    /// Notes the result of a send.
    pub(crate) fn sent(&mut self, key: usize, bytes: &[u8], result: Result<usize, Errno>) {
        match result {
            Ok(count) if count == bytes.len() => {}
            Ok(_) | Err(Errno::AGAIN) => {
                let bytes = bytes[result.unwrap_or(0)..].to_vec();
                self.outbox = Outbox::Full(Box::new(Rest { bytes, owner: None }));
                self.send_rest(key);
            }
            Err(errno) => self.outbox = self.failed(errno),
        }
    }

    /// Sends what a full socket has not taken before.
    pub(crate) fn send_rest(&mut self, key: usize) {
        while let Outbox::Full(rest) = &mut self.outbox {
            let Poll::Ready(result) = bell::with(key, |bell| self.stream.poll_write(bell, &rest.bytes)) else {
                return;
            };
            if let Ok(count) = result
                && count < rest.bytes.len()
            {
                rest.bytes.drain(..count);
                continue;
            }
            rest.owner.iter().for_each(Waker::wake_by_ref);
            self.outbox = match result {
                Ok(_) => Outbox::Empty,
                Err(error) => self.failed(Errno::from_io_error(&error).unwrap_or(Errno::IO)),
            };
        }
    }

    /// The owner may only wait for an answer. It sees the end when the other side closes too.
    fn failed(&self, errno: Errno) -> Outbox {
        self.stream.shut_down().unwrap_or_default();
        Outbox::Failed(errno)
    }
}

impl Table {
    pub(crate) fn poll_write(
        &mut self,
        key: usize,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.gather(key, bytes) {
            return Poll::Ready(Ok(bytes.len()));
        }
        ready!(self.poll_sent(key, context))?;
        self.members[key].stream.poll_write(context, bytes)
    }

    /// Returns whether the round under way is going to send them.
    fn gather(&mut self, key: usize, bytes: &[u8]) -> bool {
        let (outbox, gathered) = (&mut self.members[key].outbox, &mut self.gathered);
        let earlier = match outbox {
            Outbox::Empty => gathered.len()..gathered.len(),
            Outbox::Gathered(part) => part.clone(),
            Outbox::Full(_) | Outbox::Failed(_) => return false,
        };
        let size = earlier.len() + bytes.len();
        if self.read_at.is_none() || size > SOCKET_BYTES_MAX || gathered.len() + size > ROUND_BYTES_MAX {
            return false;
        }
        if earlier.is_empty() {
            self.written.push(key);
        } else if earlier.end < gathered.len() {
            gathered.extend_from_within(earlier);
        }
        gathered.extend_from_slice(bytes);
        *outbox = Outbox::Gathered(gathered.len() - size..gathered.len());
        true
    }

    /// Ready when the kernel has everything. It does not wait for the round.
    pub(crate) fn poll_sent(&mut self, key: usize, context: &Context<'_>) -> Poll<io::Result<()>> {
        let member = &mut self.members[key];
        if let Some(part) = member.outbox.take() {
            let bytes = &self.gathered[part];
            let result = member.stream.call(Buffer::Out(bytes)).alone();
            member.sent(key, bytes, result);
        }
        member.outbox.poll_open(context)
    }
}
