//! The rows at a position of the feed, in a cluster of one cell.

use std::sync::Arc;

use synapse_engine_context::error::Error as LocalError;
use synapse_engine_context::stream::lock;
use synapse_engine_context::{captured, parts};
use synapse_engine_identity::{TxnId, VersionVector};
use synapse_shard_feed::Span;
use synapse_wal_client::{Connection, Kind, LogicalSlot, Session, SlotLife, SlotSnapshot};
use synapse_wal_types::{Lsn, SlotName};

use crate::error::Error;
use crate::registry::Registry;
use crate::source::Source;
use crate::store::Store;

/// Only commits on other nodes than the writer can make an attempt fail.
const ATTEMPTS_MAX: usize = 5;

/// Sessions of this server can take the snapshot until this is dropped.
pub(crate) struct Exported {
    pub(crate) name: String,
    /// The snapshot has all transactions before it, and no other.
    pub(crate) position: Lsn,
    _exporter: Connection,
}

/// For a feed that begins at `start`. Only the snapshot of a slot is a prefix of the server's commits (decision 4).
pub(crate) async fn export(registry: &Arc<Registry>, start: Lsn) -> Result<Exported, Error> {
    let shared = &registry.node.shared;
    for _ in 0..ATTEMPTS_MAX {
        let created = async {
            let mut exporter =
                Connection::connect(&shared.config.postgres.dsn, Kind::Logical, &Session::default()).await?;
            let name = format!("synapse_feed_{}", rand::random::<u64>());
            let name: SlotName = name.parse().expect("letters, digits and _ make a slot's name");
            let slot = LogicalSlot {
                life: SlotLife::Temporary,
                snapshot: SlotSnapshot::Export,
            };
            Ok((exporter.create_logical_slot(&name, slot).await?, exporter))
        };
        let (created, _exporter) = parts::without_carrier(shared, created).await?;
        let (at, store) = (created.consistent_point, Store::open(&registry.node).await?);
        let kernel = captured::read(shared, captured::flush(&store.0).await?).await?;
        let applied = lock(&kernel).applied_at(at).cloned();
        let forgotten = || LocalError::TryAgain("the position of the snapshot is not known any more".to_owned());
        let (mut shown, name) = applied.zip(created.snapshot).ok_or_else(forgotten)?;
        shown.advance(shared.me, at);
        // The snapshot may show commits that wait for their quorum. In a round they stand.
        let head = registry.order.catch_up().await?;
        if let Some(position) = position_of(registry, &store, &shown, start, head).await? {
            return Ok(Exported {
                name,
                position,
                _exporter,
            });
        }
    }
    Err(Error::NoSnapshot)
}

/// The end of the last transaction that is shown. `None` if an earlier one is not.
async fn position_of(
    registry: &Registry,
    store: &Store,
    shown: &VersionVector,
    start: Lsn,
    head: Lsn,
) -> Result<Option<Lsn>, Error> {
    let (mut source, mut read) = (Source::new(&registry.node), start);
    let (mut position, mut has_gap) = (start, false);
    while read < head {
        let rounds = store.rounds(read, head).await?;
        for round in rounds.first().map(|_| &rounds).ok_or(Error::Misfit(read))? {
            let (mut end, mut walk) = (round.first, source.walk(round));
            while let Some(txn) = walk.next().await? {
                end = Span::after(end, txn.changes).end;
                let mut commits = txn.branches.iter();
                match commits.all(|it| {
                    shown.covers(TxnId {
                        origin: it.origin,
                        lsn: it.lsn,
                    })
                }) {
                    true if has_gap => return Ok(None),
                    true => position = end,
                    false => has_gap = true,
                }
            }
            read = round.end;
        }
    }
    Ok(Some(position))
}
