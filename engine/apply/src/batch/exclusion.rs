//! Applies rows that exclude each other. Their neighbours are found, and locked in another round. Then all are written:
//! some into their table, the others as displaced rows.

use std::collections::HashMap;
use std::sync::Arc;

use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_identity::{Hlc, KeyHash, RowId, TxnId};
use synapse_engine_plan::{
    Batch, Conflict, DisplacedRow, Exact, ExclusionOutcome, ExclusionRow, ExclusionSet, Table, Values,
};
use synapse_engine_replication::{LastWrite, Met, Outcome, RowState};
use synapse_engine_statements::{StandingRow, Transaction, Which, Whole, Written};
use synapse_wal_types::Lsn;

use super::exact::ExactRound;
use super::failure::Failure;
use super::locked_rows::{ExtraRows, LockedRows, by_table, intended, kept, key_of, row_of};
use super::log::Log;
use super::removed_references::Displacement;
use crate::applier::Applier;
use crate::feed::Next;
use crate::orphans::stamp_json;

impl Applier {
    /// Writes locked rows as intended, or asks for more rows to be locked.
    pub(super) async fn resolve_exclusions<'a>(
        &mut self,
        transaction: &mut Transaction<'_>,
        round: &ExactRound<'_, 'a>,
        exacts: &[Exact<'a>],
        values: &Values<'a>,
        stood: &LockedRows,
        log: &mut Log,
    ) -> Result<(Written, ExtraRows), Failure> {
        let (mut written, mut found) = (Written::default(), ExtraRows::default());
        for exact in exacts {
            if exact.write.needs_row() && !transaction.is_there(exact.row) {
                written.absent.push(exact.row);
            }
        }
        for (table, _) in by_table(exacts) {
            let mut neighbours = ExclusionSet::default();
            for exact in exacts.iter().filter(|exact| exact.table.id == table.id) {
                let missing = |lack| synapse_engine_statements::Error::MissingValues { rows: vec![lack] };
                let intended = intended(exact, values, round, stood).map_err(missing)?;
                neighbours.intend(exact.row, intended);
            }
            self.find_neighbours(transaction, round.batch, &table, &mut neighbours, &mut found)
                .await?;
            let rows: Vec<RowId> = neighbours.rows().collect();
            if neighbours.reaches_further() {
                written.again.extend(rows);
                continue;
            }
            let stands = standing(&neighbours);
            let outcome = {
                let mut kernel = lock(&self.kernel);
                let outcome = neighbours.resolve(&mut kernel, &table)?;
                if outcome.contended {
                    kernel.contend(table.id);
                }
                outcome
            };
            let found = log.found();
            let displaced = self.displacements(&table, &outcome, &stands);
            let losers = self.log_losers(&table, &outcome, round.txns, log);
            log.write(transaction, &self.applying, round.batch, &losers).await?;
            if !transaction
                .write_exclusions(&table, &outcome, &round.batch.rows)
                .await?
            {
                log.take_back(transaction, found).await?;
                written.again.extend(rows);
                continue;
            }
            // An insert meets a row of the same key that is committed and not visible yet. A row that is not inserted
            // does not, so it is reported as absent.
            let comes_in = |row: &RowId| outcome.inserted.iter().any(|(other, _)| other == row);
            let stays_out = |row: &RowId| !stands.contains_key(row) && !comes_in(row);
            written.absent.extend(rows.into_iter().filter(stays_out));
            self.displaced.extend(displaced);
            self.came.extend(outcome.inserted.iter().map(|(row, _)| *row));
        }
        Ok((written, found))
    }

    /// Notes the conflicts of newly displaced rows. Returns these rows, sorted.
    fn log_losers(&self, table: &Table, outcome: &ExclusionOutcome<Whole>, txns: &[Next], log: &mut Log) -> Vec<RowId> {
        let (mut losers, state) = (Vec::new(), self.shared.state());
        let mut kernel = lock(&self.kernel);
        for loser in &outcome.displaced {
            let (Some((incoming, kind)), Some(blocker)) = (loser.clash, loser.blockers.first()) else {
                continue;
            };
            let lost = writer(&mut kernel, loser.row, loser.last);
            let won = writer(&mut kernel, *blocker, of_rival(outcome, loser, *blocker));
            let comes_in = outcome.inserted.iter().map(|(row, image)| (row, image));
            let changes = outcome.updated.iter().map(|(row, _, image)| (row, image));
            let image = match incoming == loser.row {
                true => Some(&loser.image),
                false => comes_in
                    .chain(changes)
                    .find(|(row, _)| **row == incoming)
                    .map(|(_, image)| image),
            };
            let ((txn, hlc), (by, since), outcome) = match incoming == loser.row {
                true => (lost, won, Outcome::Local),
                false => (won, lost, Outcome::Remote),
            };
            // The two rows have met on no other node: an undo has fetched one with a later value.
            if state.fetched_up_to.as_ref().is_some_and(|fetched| fetched.covers(txn))
                && txns
                    .iter()
                    .map(Next::stamp)
                    .any(|stamp| stamp.txn == txn && stamp.saw(by))
            {
                continue;
            }
            let met = Met {
                row_state: RowState::Live,
                by,
                hlc: since,
                outcome,
                rules: Arc::default(),
            };
            let row = loser.row;
            let conflict = Conflict {
                row,
                txn,
                hlc,
                kind,
                met,
            };
            log.displaced(table, conflict, &image.map(Whole::row).unwrap_or_default());
            losers.push(row);
        }
        losers.sort_unstable();
        losers
    }

    /// Rows that were in their table and are displaced now.
    fn displacements(
        &self,
        table: &Arc<Table>,
        outcome: &ExclusionOutcome<Whole>,
        stands: &HashMap<RowId, Whole>,
    ) -> Vec<Displacement> {
        let mut kernel = lock(&self.kernel);
        let lost = outcome.displaced.iter().filter_map(|loser| {
            let (row, blocker) = (stands.get(&loser.row)?.clone(), *loser.blockers.first()?);
            let (txn, hlc) = writer(&mut kernel, blocker, of_rival(outcome, loser, blocker));
            Some(Displacement {
                table: Arc::clone(table),
                row,
                by: stamp_json(txn, hlc).to_string(),
            })
        });
        lost.collect()
    }

    /// Finds the neighbours of rows, and their neighbours, until none is missing.
    async fn find_neighbours(
        &self,
        transaction: &mut Transaction<'_>,
        batch: &Batch<'_>,
        table: &Arc<Table>,
        neighbours: &mut ExclusionSet<Whole>,
        found: &mut ExtraRows,
    ) -> Result<(), Failure> {
        let contended = lock(&self.kernel).contended(table.id);
        loop {
            let open = neighbours.ask();
            if open.is_empty() {
                return Ok(());
            }
            let hashes: Vec<KeyHash> = open.iter().map(|(row, _)| row.key).collect();
            let living: Vec<(RowId, Whole)> = open
                .into_iter()
                .filter_map(|(row, image)| Some((row, image?)))
                .collect();
            let images: Vec<_> = living.iter().map(|(_, image)| image.row()).collect();
            let exclusions = transaction.excluders(table, &images).await?;
            for pair in exclusions.images {
                neighbours.exclude(living[pair.image].0, living[pair.other].0);
            }
            for StandingRow { row, values, .. } in exclusions.standing.into_iter().map(|pair| pair.other) {
                if neighbours.get(row).is_some() {
                    neighbours.take(row);
                    continue;
                }
                let image = Whole::of(table.columns.len(), values);
                found.put(batch, row, table, image.clone());
                let neighbour = ExclusionRow {
                    stands: Some(image.clone()),
                    displaced: None,
                    image: Some(image),
                };
                neighbours.found(row, neighbour);
            }
            if !contended {
                continue;
            }
            let displaced = exclusions.displaced.into_iter().map(|pair| pair.other);
            let mut unknown: Vec<KeyHash> = displaced
                .filter(|key| neighbours.get(row_of(table, *key)).is_none())
                .collect();
            let blockers = transaction.blockers(table, &hashes).await?;
            let recorded = blockers.iter().map(|blocker| blocker.row);
            unknown.extend(recorded.filter(|key| neighbours.get(row_of(table, *key)).is_none()));
            unknown.sort_unstable();
            unknown.dedup();
            for displaced in transaction.displaced(table, Which::Rows(&unknown)).await? {
                let row = row_of(table, displaced.row);
                found.put(batch, row, table, key_of(table, &displaced.key));
                let (image, last) = kept(table, displaced);
                let neighbour = ExclusionRow {
                    stands: None,
                    displaced: Some((image.clone(), last)),
                    image: Some(image),
                };
                neighbours.found(row, neighbour);
            }
            for blocker in blockers {
                let (row, other) = (row_of(table, blocker.row), row_of(table, blocker.blocker));
                found.put(batch, row, table, key_of(table, &blocker.row_key));
                found.put(batch, other, table, key_of(table, &blocker.blocker_key));
                let last = LastWrite {
                    hlc: blocker.hlc,
                    origin: blocker.origin,
                };
                neighbours.in_the_way(row, other, last);
            }
        }
    }
}

/// Those of the collected rows that are in their table now, with their values.
fn standing(neighbours: &ExclusionSet<Whole>) -> HashMap<RowId, Whole> {
    let stands = |row: RowId| Some((row, neighbours.get(row)?.stands.clone()?));
    neighbours.rows().filter_map(stands).collect()
}

/// When the row that blocks a displaced row was last written.
fn of_rival(outcome: &ExclusionOutcome<Whole>, loser: &DisplacedRow<Whole>, blocker: RowId) -> LastWrite {
    let way = outcome
        .blocked
        .iter()
        .find(|(row, other, _)| (*row, *other) == (loser.row, blocker));
    way.map_or(loser.last, |(.., last)| *last)
}

/// The transaction that last wrote a row, as far as it is known, and the time.
fn writer(kernel: &mut NodeKernel, row: RowId, last: LastWrite) -> (TxnId, Hlc) {
    let known = kernel.registers_mut().known(row).first().copied();
    let (origin, lsn) = (last.origin, Lsn::ZERO);
    (known.unwrap_or(TxnId { origin, lsn }), last.hlc)
}
