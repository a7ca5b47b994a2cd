//! Walks through the changes that the journals hold, in the order of their hybrid times, which respects causality.

use std::sync::Arc;

use synapse_engine_change::Block;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::from_relation;
use synapse_engine_identity::{Hlc, Origin, VersionVector};
use synapse_engine_journal::Reader;
use synapse_engine_plan::{Journalled, Mapping};
use synapse_wal_types::Lsn;

/// Visits each change of the transactions after `after`, up to `up_to`.
pub(crate) fn changes(
    shared: &Shared,
    after: &VersionVector,
    up_to: &VersionVector,
    mut visit: impl FnMut(Journalled<'_>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut logs = Vec::new();
    for origin in shared.logs.journal.origins() {
        let log = shared.logs.journal.log(origin)?;
        let after = log.begin().max(after.get(origin));
        let span = (after, up_to.get(origin));
        logs.push(Walk::start(shared, log.read_after(after)?, origin, span)?);
    }
    loop {
        logs.retain(|log| log.current.is_some());
        let Some(first) = logs.iter_mut().min_by_key(|log| log.time()) else {
            return Ok(());
        };
        first.step(shared, &mut visit)?;
    }
}

/// Walks through one log, a transaction at a time.
struct Walk {
    reader: Reader,
    origin: Origin,
    after: Lsn,
    up_to: Lsn,
    current: Option<(Arc<Block>, usize)>,
}

impl Walk {
    /// The transactions of `origin` after the first position, up to the second.
    fn start(shared: &Shared, reader: Reader, origin: Origin, (after, up_to): (Lsn, Lsn)) -> Result<Self, Error> {
        let mut walk = Walk {
            reader,
            origin,
            after,
            up_to,
            current: None,
        };
        walk.load(shared)?;
        Ok(walk)
    }

    fn load(&mut self, shared: &Shared) -> Result<(), Error> {
        self.current = match self.reader.next_block()? {
            Some(block) if block.header().first <= self.up_to => Some((Arc::new(shared.decode(&block)?), 0)),
            Some(_) | None => None,
        };
        Ok(())
    }

    fn time(&self) -> (Hlc, Origin) {
        let hlc = self
            .current
            .as_ref()
            .map_or(Hlc(u64::MAX), |(block, at)| block.transactions[*at].hlc);
        (hlc, self.origin)
    }

    /// Visits the changes of one transaction.
    fn step(
        &mut self,
        shared: &Shared,
        visit: &mut impl FnMut(Journalled<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let Some((block, at)) = self.current.take() else {
            return Ok(());
        };
        let stamp = block.stamp(at);
        if stamp.txn.lsn > self.after && stamp.txn.lsn <= self.up_to {
            let directory = shared.directory();
            for change in block.changes_of(at).chain(block.resent_by(at)) {
                let relation = change.relation();
                let known = directory
                    .get(&relation.schema, &relation.name)
                    .and_then(|t| Mapping::of_applied(relation, t).ok());
                let mapping = match known {
                    Some(mapping) => mapping,
                    None => Mapping::new(relation, &Arc::new(from_relation(relation, &shared.numbers)))
                        .map_err(|error| Error::Refused(error.to_string()))?,
                };
                visit(Journalled {
                    stamp: &stamp,
                    mapping: &mapping,
                    change: &change,
                    is_resent: block.transactions[at].resends(),
                })?;
            }
        }
        if at + 1 < block.transactions.len() {
            self.current = Some((block, at + 1));
        } else {
            self.load(shared)?;
        }
        Ok(())
    }
}
