//! The way in: what a round has read, until the owner takes it.

use std::io;
use std::ops::Range;
use std::task::{Context, Poll, Waker};

use rustix::io::Errno;
use synapse_shard_buffers::{append, remove};
use tokio::io::ReadBuf;

use crate::bell;
use crate::stream::has_emptied;
use crate::table::{Member, Table};

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// Its part of what the latest round has read.
    fresh: Range<usize>,
    /// What the owner had not taken when the next round came.
    kept: Vec<u8>,
    /// The kernel tells of a failure only once.
    failure: Option<Errno>,
    owner: Option<Waker>,
    /// Whether the socket was empty, and no round has answered its bell since.
    is_awaited: bool,
    is_in_round: bool,
}

impl Inbox {
    fn is_empty(&self) -> bool {
        self.fresh.is_empty() && self.kept.is_empty() && self.failure.is_none()
    }

    fn wake_owner(&self) {
        self.owner.iter().for_each(Waker::wake_by_ref);
    }

    /// The bell has rung. Returns whether the round is to read.
    pub(crate) fn joins_round(&mut self) -> bool {
        self.is_awaited = false;
        if !self.is_empty() {
            self.wake_owner();
            return false;
        }
        !std::mem::replace(&mut self.is_in_round, true)
    }

    /// The next round needs the room.
    pub(crate) fn keep(&mut self, received: &[u8]) {
        if !self.fresh.is_empty() {
            append(&mut self.kept, &received[std::mem::take(&mut self.fresh)]);
        }
    }

    fn empty_into(&mut self, received: &[u8], into: &mut ReadBuf<'_>) -> io::Result<()> {
        if self.kept.is_empty() {
            let count = self.fresh.len().min(into.remaining());
            into.put_slice(&received[self.fresh.start..][..count]);
            self.fresh.start += count;
        } else {
            let count = self.kept.len().min(into.remaining());
            into.put_slice(&self.kept[..count]);
            remove(&mut self.kept, count);
        }
        self.failure.take().map_or(Ok(()), |errno| Err(errno.into()))
    }
}

impl Member {
    /// A round has read into `slot`. The owner reads the end of the stream itself.
    pub(crate) fn filled(&mut self, key: usize, slot: Range<usize>, result: Result<usize, Errno>) {
        let inbox = &mut self.inbox;
        inbox.is_in_round = false;
        inbox.is_awaited =
            has_emptied(result, slot.len()) && bell::with(key, |bell| self.stream.poll_refilled(bell)).is_pending();
        match result {
            Ok(count) => inbox.fresh = slot.start..slot.start + count,
            Err(Errno::AGAIN) => {}
            Err(errno) => inbox.failure = Some(errno),
        }
        inbox.wake_owner();
    }
}

impl Table {
    /// The owner reads. Where no round has read for it, it asks the kernel itself.
    pub(crate) fn poll_read(
        &mut self,
        key: usize,
        context: &Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Member { stream, inbox, .. } = &mut self.members[key];
        if !inbox.is_empty() {
            return Poll::Ready(inbox.empty_into(&self.received, into));
        }
        if !inbox.is_awaited
            && let read @ Poll::Ready(_) = bell::with(key, |bell| stream.poll_read(bell, into))
        {
            return read;
        }
        inbox.is_awaited = true;
        if !inbox.owner.as_ref().is_some_and(|it| it.will_wake(context.waker())) {
            inbox.owner = Some(context.waker().clone());
        }
        Poll::Pending
    }
}
