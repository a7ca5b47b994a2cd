//! How far this node is behind a peer, and how far peers are behind each other.

use std::collections::BTreeMap;
use std::time::Duration;

use synapse_engine_context::messages::Beat;
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::{Hlc, NodeId, Origin};
use synapse_engine_journal::{EncodedBlock, Log};
use synapse_engine_replication::Heartbeat;
use synapse_wal_types::Lsn;

/// How far this node is behind one peer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Lag {
    /// From what is applied to the peer's last transaction, in bytes of its WAL.
    pub(super) bytes: u64,
    /// Age of its oldest transaction that is not applied, by its own clock.
    pub(super) seconds: f64,
}

impl Lag {
    const NONE: Lag = Lag { bytes: 0, seconds: 0.0 };
}

/// The lag behind `origin`, of which everything up to `applied` is applied here. `beat` is the last heartbeat of the
/// peer, which came `since` ago. `first_missing` is the first transaction that has not come.
pub(super) fn lag(
    shared: &Shared,
    origin: Origin,
    applied: Lsn,
    (beat, since): (&Beat, Duration),
    first_missing: Option<(Lsn, Hlc)>,
) -> Lag {
    let Some(stamper) = &beat.stamper else { return Lag::NONE };
    if applied >= stamper.last_txn {
        return Lag::NONE;
    }
    let first_missing = first_missing.map_or(stamper.hlc, |(_, time)| time);
    let oldest = oldest(shared, origin, applied).unwrap_or(first_missing);
    Lag {
        // If nothing of the node has been applied yet, the lag counts from where its log here begins.
        bytes: stamper.last_txn.bytes_since(applied.max(begin(shared, origin))),
        seconds: age_seconds(stamper.clock, since, oldest),
    }
}

/// The WAL of each node that somebody may lack: from where its log here begins to its last transaction.
pub(super) struct Written(Vec<(Origin, Lsn, Lsn)>);

impl Written {
    pub(super) fn new(shared: &Shared, lasts: impl Iterator<Item = (Origin, Lsn)>) -> Self {
        Written(
            lasts
                .map(|(origin, last)| (origin, begin(shared, origin), last))
                .collect(),
        )
    }

    /// The bytes of each other node that the sender of a heartbeat had not applied.
    pub(super) fn lacked_by(&self, heartbeat: &Heartbeat) -> BTreeMap<NodeId, u64> {
        let others = self
            .0
            .iter()
            .filter(|(origin, ..)| origin.node != heartbeat.origin.node);
        let lacked = |&(origin, begin, last): &(Origin, Lsn, Lsn)| {
            (origin.node, last.bytes_since(heartbeat.applied.get(origin).max(begin)))
        };
        others.map(lacked).collect()
    }
}

fn begin(shared: &Shared, origin: Origin) -> Lsn {
    let first = block_after(shared, origin, Log::begin);
    first.map_or(Lsn::ZERO, |block| Lsn(block.header().first.0.saturating_sub(1)))
}

/// Time of the first transaction after `applied` that the journal holds.
fn oldest(shared: &Shared, origin: Origin, applied: Lsn) -> Option<Hlc> {
    let block = block_after(shared, origin, |_| applied)?;
    let header = block.header();
    // Each request for the status would otherwise hold a huge row twice.
    if header.first == header.last {
        return Some(header.last_hlc);
    }
    Some(
        block
            .decode()
            .ok()?
            .transactions
            .iter()
            .find(|txn| txn.lsn > applied)?
            .hlc,
    )
}

/// The next block after a position in the log of `origin`. No log is created.
fn block_after(shared: &Shared, origin: Origin, position: impl FnOnce(&Log) -> Lsn) -> Option<EncodedBlock> {
    if !shared.logs.journal.origins().contains(&origin) {
        return None;
    }
    let log = shared.logs.journal.log(origin).ok()?;
    log.read_after(position(&log)).ok()?.next_block().ok()?
}

/// The time from `oldest` to now, by a clock that showed `clock` when `since` began. Never negative.
fn age_seconds(clock: Hlc, since: Duration, oldest: Hlc) -> f64 {
    let since = u64::try_from(since.as_micros()).unwrap_or(u64::MAX);
    let micros = clock.0.saturating_add(since).saturating_sub(oldest.0);
    Duration::from_micros(micros).as_secs_f64()
}

#[cfg(test)]
mod tests;
