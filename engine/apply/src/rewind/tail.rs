//! Reads this node's stream behind the end of its term.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synapse_engine_change::{Block, Change, Part, Relation};
use synapse_engine_context::damage::{self, RESYNC};
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::TableCatalog;
use synapse_engine_identity::TableId;
use synapse_engine_journal::Reader;
use synapse_engine_plan::{Mapping, Table};
use synapse_engine_setup::{SCHEMA, is_protocol_table};
use synapse_wal_types::{Lsn, Xid};

use crate::feed::Next;

/// About what a row takes in memory during an undo besides its values, and each of its columns.
const ROW_BYTES: u64 = 512;
const COLUMN_BYTES: u64 = 128;

pub(super) fn impossible(why: &str) -> Error {
    Error::Refused(format!("{why}; hint: resync this node: {RESYNC}"))
}

/// The ids of the void commits of a term.
pub(super) async fn void_ids(shared: &Shared, epoch: u64, end: Lsn) -> Result<BTreeSet<Xid>, Error> {
    let (log, mut ids) = (shared.logs.own()?, BTreeSet::new());
    let mut reader = log.read_after(end.min(log.end()).max(log.begin()))?;
    while let Some(block) = damage::next_block(shared, &mut reader).await? {
        let transactions = block.decode()?.transactions.into_iter();
        ids.extend(
            transactions
                .filter(|it| it.term == Some(epoch) && it.lsn > end)
                .map(|it| it.xid),
        );
        tokio::task::consume_budget().await;
    }
    Ok(ids)
}

/// The transactions behind the end of a term, part by part.
pub(super) struct Tail<'a> {
    shared: &'a Shared,
    epoch: u64,
    end: Lsn,
    /// A void carrier of one of these needs no undo: that transaction is rolled back.
    carried: BTreeSet<Xid>,
    reader: Reader,
    current: Option<Next>,
}

impl<'a> Tail<'a> {
    pub(super) fn new(shared: &'a Shared, epoch: u64, end: Lsn, carried: BTreeSet<Xid>) -> Result<Self, Error> {
        let log = shared.logs.own()?;
        Ok(Tail {
            reader: log.read_after(end.max(log.begin()))?,
            current: None,
            shared,
            epoch,
            end,
            carried,
        })
    }

    /// The next one, and whether it is void.
    pub(super) async fn next(&mut self) -> Result<Option<(Next, bool)>, Error> {
        loop {
            match &mut self.current {
                Some(next) if next.at + 1 < next.block.transactions.len() => next.at += 1,
                Some(_) | None => self.current = self.read().await?.map(|block| Next { block, at: 0 }),
            }
            let Some(next) = &self.current else { return Ok(None) };
            let txn = &next.block.transactions[next.at];
            if txn.lsn > self.end {
                return Ok(Some((next.clone(), txn.term == Some(self.epoch))));
            }
        }
    }

    async fn read(&mut self) -> Result<Option<Arc<Block>>, Error> {
        tokio::task::yield_now().await;
        let Some(block) = damage::next_block(self.shared, &mut self.reader).await? else {
            return Ok(None);
        };
        let mut block = self.shared.decode(&block)?;
        for txn in &mut block.transactions {
            if txn.term == Some(self.epoch) && self.carried.contains(&txn.xid) {
                txn.changes.end = txn.changes.start;
            }
        }
        Ok(Some(Arc::new(block)))
    }
}

/// Finds the tables of changes. Most changes have the table of the one before.
pub(super) struct Mappings {
    directory: Arc<TableCatalog>,
    last: Option<(Arc<Relation>, Mapping)>,
}

impl Mappings {
    pub(super) fn new(shared: &Shared) -> Self {
        Mappings {
            directory: shared.directory(),
            last: None,
        }
    }

    /// `None` if the table is gone, or is not `wanted`.
    pub(super) fn of(
        &mut self,
        change: &Change<'_>,
        wanted: impl Fn(TableId) -> bool,
    ) -> Result<Option<&Mapping>, Error> {
        let relation = change.relation();
        if self.last.as_ref().is_none_or(|(last, _)| !Arc::ptr_eq(last, relation)) {
            let table = self.directory.get(&relation.schema, &relation.name);
            let Some(table) = table.filter(|table| wanted(table.id)) else {
                return Ok(None);
            };
            let mapping = Mapping::of_applied(relation, table).map_err(|error| impossible(&error.to_string()))?;
            self.last = Some((Arc::clone(relation), mapping));
        }
        let mapping = self.last.as_ref().map(|(_, mapping)| mapping);
        Ok(mapping.filter(|it| wanted(it.table().id)))
    }
}

/// What an undo has to know before it begins.
#[derive(Default)]
pub(super) struct Survey {
    /// The first void commit and the last.
    pub(super) span: Option<(Lsn, Lsn)>,
    pub(super) commits: usize,
    /// Those that they have changed.
    pub(super) tables: BTreeMap<TableId, Arc<Table>>,
    /// About the memory that the undo would take in one piece.
    pub(super) bytes: u64,
}

impl Survey {
    /// Fails if a commit cannot be undone.
    pub(super) async fn of(mut tail: Tail<'_>) -> Result<Survey, Error> {
        let (mut survey, mut mappings) = (Survey::default(), Mappings::new(tail.shared));
        while let Some((next, is_void)) = tail.next().await? {
            if is_void && matches!(next.part(), Part::Whole | Part::Middle(0)) {
                let lsn = next.stamp().txn.lsn;
                survey.span.get_or_insert((lsn, lsn)).1 = lsn;
                survey.commits += 1;
            }
            let before = survey.bytes;
            for change in next.block.changes_of(next.at) {
                if is_void {
                    require_undoable(&change)?;
                }
                if let Some(mapping) = mappings.of(&change, |table| is_void || survey.tables.contains_key(&table))? {
                    let table = mapping.table();
                    survey.tables.entry(table.id).or_insert_with(|| Arc::clone(table));
                    survey.bytes += ROW_BYTES + COLUMN_BYTES * table.columns.len() as u64;
                }
            }
            if survey.bytes > before {
                // The values, which a statement holds once more. The transactions of a block are taken to be alike.
                survey.bytes += 2 * (next.block.changes.bytes() / next.block.transactions.len()) as u64;
            }
        }
        Ok(survey)
    }
}

fn require_undoable(change: &Change<'_>) -> Result<(), Error> {
    let Relation { schema, name, .. } = &**change.relation();
    if schema == SCHEMA && !is_protocol_table(name) || matches!(change, Change::Truncate { .. }) {
        return Err(impossible(&format!(
            "one of them has changed or truncated {schema}.{name}"
        )));
    }
    Ok(())
}
