//! Collects transactions that are in progress, in memory or in the spool.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use synapse_engine_change::ChangeSet;
use synapse_engine_context::error::Error;
use synapse_engine_context::parts::CARRIED;
use synapse_engine_context::provisional::MARK;
use synapse_engine_context::shared::Shared;
use synapse_engine_journal::Spool;

use super::carrier::Carrier;

/// Chunks in the spool have about this many bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// One transaction in progress.
#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) open: ChangeSet,
    pub(super) spool: Option<Spool>,
    /// Whether it is our applier's own transaction. None of its changes are kept.
    pub(super) ours: bool,
    /// Whether it has asked to be provisional.
    pub(super) marked: bool,
    /// Whether it says that a carrier has its changes.
    pub(super) is_carried: bool,
    pub(super) carrier: Option<Box<Carrier>>,
    aborted: HashSet<u32>,
}

/// All transactions in progress, by top-level xid.
pub(super) struct Streams {
    shared: Arc<Shared>,
    streams: HashMap<u32, Stream>,
}

impl Streams {
    /// The key of the committed transaction that is being read. No xid is zero.
    pub(super) const COMMITTED: u32 = 0;

    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Streams {
            shared,
            streams: HashMap::new(),
        }
    }

    /// The transaction `xid`. It is begun if it is not known.
    pub(super) fn of(&mut self, xid: u32) -> &mut Stream {
        self.streams.entry(xid).or_default()
    }

    pub(super) fn hear(&mut self, xid: u32, prefix: &str) {
        if prefix == MARK {
            self.of(xid).marked = true;
        } else if prefix == CARRIED {
            self.of(xid).is_carried = true;
        }
    }

    pub(super) fn is_ours(&self, xid: u32) -> bool {
        self.streams.get(&xid).is_some_and(|stream| stream.ours)
    }

    /// Moves `changes` to the spool of `xid`.
    pub(super) fn spill(&mut self, xid: u32, changes: &mut ChangeSet) -> Result<(), Error> {
        let stream = self.streams.entry(xid).or_default();
        if stream.spool.is_none() {
            stream.spool = Some(self.shared.logs.journal.spool(xid, next_attempt())?);
        }
        stream.append(std::mem::take(changes))
    }

    pub(super) fn spill_if_large(&mut self, xid: u32) -> Result<(), Error> {
        let Some(stream) = self.streams.get_mut(&xid) else {
            return Ok(());
        };
        if stream.open.bytes() < CHUNK_BYTES {
            return Ok(());
        }
        let mut open = std::mem::take(&mut stream.open);
        self.spill(xid, &mut open)
    }

    pub(super) fn abort(&mut self, xid: u32, subxid: u32) -> Result<(), Error> {
        if xid == subxid {
            return self.take(xid).remove();
        }
        self.of(xid).aborted.insert(subxid);
        Ok(())
    }

    pub(super) fn take(&mut self, xid: u32) -> Stream {
        self.streams.remove(&xid).unwrap_or_default()
    }
}

/// A number that distinguishes the spools of one process.
fn next_attempt() -> u32 {
    static NEXT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
}

impl Stream {
    pub(super) fn append(&mut self, changes: ChangeSet) -> Result<(), Error> {
        let spool = self
            .spool
            .as_mut()
            .expect("only a transaction with a spool is appended to");
        Ok(spool.append(changes)?)
    }

    /// The changes that were not rolled back, chunk by chunk.
    pub(super) fn replay(&self) -> impl Iterator<Item = Result<ChangeSet, Error>> + '_ {
        let spool = self.spool.iter();
        spool
            .flat_map(|spool| spool.replay(&self.aborted))
            .map(|chunk| chunk.map_err(Error::from))
    }

    /// Removes changes that were rolled back. This is for transactions that never went to the spool.
    pub(super) fn drop_aborted(&self, changes: &mut ChangeSet) -> Result<(), Error> {
        if !self.aborted.is_empty() {
            let mut kept = ChangeSet::new();
            kept.extend_from(changes, 0..changes.len(), |xid| !self.aborted.contains(&xid))?;
            *changes = kept;
        }
        Ok(())
    }

    pub(super) fn remove(self) -> Result<(), Error> {
        match self.spool {
            Some(spool) => Ok(spool.remove()?),
            None => Ok(()),
        }
    }
}
