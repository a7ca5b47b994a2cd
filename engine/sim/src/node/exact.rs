//! The exact path: decides what locked rows should become, and writes them.

use std::collections::BTreeMap;

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, RowId};
use synapse_engine_plan::{
    Batch, ComputedValues, Error, Exact, ExactWrite, MissingValues, Row, RowTarget, Scope, Span, Tables, Text,
    Undecided, Unsent, Values, Whole,
};
use synapse_engine_replication::MarkerKind;

use super::exclusion::intend;
use super::job::{Job, Kept, Piece, Resolved, Stage, text};
use super::steps::{delete, insert, update};
use crate::catalog::{datum, table_of};
use crate::postgres::{self, Datum, OnConflict, Table};
use crate::violation::Law;
use crate::world::World;

impl World {
    pub(crate) fn write_rows(&mut self, node: usize, rows: &[RowId]) {
        self.report.add("exact", rows.len());
        self.nodes[node].process.lacks_own.set(false);
        let Some(mut job) = self.daemon(node).and_then(|daemon| daemon.job.take()) else {
            return;
        };
        let resolved: Result<Vec<_>, _> = rows.iter().map(|row| self.resolve(node, &job, *row)).collect();
        job.resolved = match resolved {
            Ok(resolved) => resolved.into_iter().flatten().collect(),
            Err(undecided) => {
                if let Some(daemon) = self.daemon(node) {
                    daemon.job = Some(job);
                    daemon.merge_max = 1;
                }
                self.roll_back(node);
                return self.ask_a_person(node, &undecided);
            }
        };
        for resolved in job.resolved.iter().filter(|r| !r.unsent.is_empty()) {
            let (row, columns) = (resolved.row, resolved.unsent.clone());
            let key = Whole::of(job.rows[&row].len(), [(ColumnId(0), text(Some(job.key(row))))]);
            job.unsent.push(Unsent { row, key, columns });
        }
        let gone = |r: &&Resolved| r.write.needs_row() && !job.present.contains_key(&r.row);
        job.absent = job.resolved.iter().filter(gone).map(|r| r.row).collect();
        job.asked.clear();
        job.told.clear();
        if let Some(daemon) = self.daemon(node) {
            daemon.job = Some(job);
        }
        self.write_resolved(node);
    }

    fn resolve(&mut self, node: usize, job: &Job, row: RowId) -> Result<Option<Resolved>, Box<Undecided>> {
        let values: Option<Row<'_>> = job.rows.get(&row).map(|row| row.iter().map(Kept::value).collect());
        let described = self.catalogs[job.migrated as usize].find(self.relations.of(table_of(row.table)));
        let (Some(values), Some(described), Some(daemon)) = (values, described, self.nodes[node].daemon.as_mut())
        else {
            return Ok(None);
        };
        let mut batch = Batch {
            lacking: job.lacking.clone(),
            old_keys: job.old_keys.clone(),
            resent: job.resent.clone(),
            ..Batch::default()
        };
        batch.rows.insert(row, (described, values));
        batch
            .left_behind
            .extend(job.left_behind.get(&row).map(|stamp| (row, stamp.clone())));
        let span = Span {
            origin: job.origin,
            first: job.first,
            last: job.last,
        };
        let mut exact = match Exact::of(daemon.kernel.registers_mut(), &batch, span, row) {
            Ok(Some(exact)) => exact,
            Ok(None) => return Ok(None),
            Err(Error::Undecided(undecided)) => return Err(undecided),
            Err(error) => {
                self.violate(Law::NoError, format!("plan: {error}"));
                return Ok(None);
            }
        };
        let made = std::mem::take(&mut exact.made);
        let (write, every, unsent) = (exact.write, exact.every, exact.unsent.clone());
        let given = match self.make(node, job, (row, &exact.table), &made) {
            Ok(given) => given,
            Err(error) => {
                self.violate(Law::NoError, format!("plan: {error}"));
                return Ok(None);
            }
        };
        Ok(Some(Resolved {
            row,
            write,
            every,
            given,
            unsent,
        }))
    }

    /// Writes the locked rows, or first asks peers for values that are still missing.
    pub(super) fn write_resolved(&mut self, node: usize) {
        let Some(mut job) = self.daemon(node).and_then(|daemon| daemon.job.take()) else {
            return;
        };
        // Values may also be forgotten here because they became stable while peers were asked. Peers have them too, so
        // ask again.
        let missing: Vec<MissingValues> = {
            let open = job
                .resolved
                .iter()
                .filter(|resolved| !job.told.contains_key(&resolved.row));
            let open: Vec<&Resolved> = open.collect();
            open.into_iter()
                .filter_map(|r| self.wanted(node, &job, r, None).err())
                .collect()
        };
        if self.gives_way(node) {
            if let Some(daemon) = self.daemon(node) {
                daemon.job = Some(job);
            }
            return self.roll_back(node);
        }
        if !missing.is_empty() {
            if let Some(daemon) = self.daemon(node) {
                daemon.job = Some(job);
            }
            return self.ask(node, missing);
        }
        job.stage = Stage::Writing;
        for resolved in std::mem::take(&mut job.resolved) {
            let Some(wanted) = self.with_what_was_told(node, &job, &resolved) else {
                continue;
            };
            let (table, key) = (table_of(resolved.row.table), job.key(resolved.row));
            if table == Table::Unique {
                let image = wanted.image(job.stood(resolved.row), table, key);
                let mut search = job.search.take().unwrap_or_default();
                intend(&mut search, &job, resolved.row, image);
                job.search = Some(search);
            } else {
                if table == Table::Tree {
                    match wanted {
                        Target::AsItStands => {}
                        Target::Gone => drop(job.gone.insert(key)),
                        Target::Set(_) => drop(job.came.insert(key)),
                    }
                }
                let there = job.present.contains_key(&resolved.row);
                job.script.extend(wanted.piece(there, resolved.row, key));
            }
        }
        if let Some(daemon) = self.daemon(node) {
            daemon.job = Some(job);
        }
        self.next_piece(node);
    }

    /// What a row should become, given the answers of peers; `None` when the missing values are on their way here.
    fn with_what_was_told(&mut self, node: usize, job: &Job, resolved: &Resolved) -> Option<Target> {
        let row = resolved.row;
        let told = job.told.get(&row);
        // The row may not exist anywhere any more. Then whoever deleted it had seen the update, and the delete is on
        // its way here. Or a policy has changed, and then a logged write contains the row as it found it.
        let found = told.and_then(|told| told.clone().or_else(|| self.found(node, row)));
        match self.wanted(node, job, resolved, found.as_ref()) {
            Ok(wanted) => Some(wanted),
            Err(_) if told.is_some() => {
                let mut exact = self.exact(job, resolved)?;
                exact.goes_too(job.stood(row).is_some()).then_some(Target::Gone)
            }
            Err(missing) => {
                self.violate(Law::NoError, format!("nobody was asked for {missing:?}"));
                None
            }
        }
    }

    /// What a locked row should become, according to this node's journals and to what was `found` elsewhere.
    fn wanted(
        &self,
        node: usize,
        job: &Job,
        resolved: &Resolved,
        found: Option<&postgres::Row>,
    ) -> Result<Target, MissingValues> {
        let row = resolved.row;
        let Some(exact) = self.exact(job, resolved) else {
            return Ok(Target::AsItStands);
        };
        let found: Option<Vec<Text>> = found.map(|row| row.iter().copied().map(text).collect());
        let found = found.as_ref().map(|row| row.iter().map(value).collect::<Row<'_>>());
        let mut values = Values::default();
        let is_whole = job.stood(row).is_none() || resolved.every || job.kind != MarkerKind::Batch;
        if let (ExactWrite::Live { others, .. }, true) = (&resolved.write, is_whole) {
            for (txn, _) in others {
                if let Some(known) = self.written(node, *txn, row).values.or_else(|| found.clone()) {
                    values.authors.insert((*txn, row), known);
                }
            }
        }
        values.filled.extend(found.map(|found| (row, found)));
        let scope = match job.kind {
            MarkerKind::Recheck { .. } => Scope::EveryAuthor,
            MarkerKind::Batch => Scope::Won,
        };
        Ok(match RowTarget::of(&exact, job.stood(row).is_some(), &values, scope)? {
            RowTarget::AsItIs => Target::AsItStands,
            RowTarget::Gone => Target::Gone,
            RowTarget::Alive(row) => {
                let set = row.into_iter().enumerate();
                Target::Set(set.filter_map(|(at, value)| Some((at, datum(value)?))).collect())
            }
        })
    }

    /// The resolved write together with its computed values.
    fn exact<'r>(&self, job: &'r Job, resolved: &'r Resolved) -> Option<Exact<'r>> {
        let row = resolved.row;
        let mut exact = Exact {
            row,
            table: self.catalogs[job.migrated as usize].find(self.relations.of(table_of(row.table)))?,
            values: job.rows.get(&row)?.iter().map(Kept::value).collect(),
            write: resolved.write.clone(),
            every: resolved.every,
            unsent: Vec::new(),
            made: ComputedValues::default(),
        };
        for (column, text) in &resolved.given {
            exact.give(*column, value(text));
        }
        Some(exact)
    }
}

fn value(text: &Text) -> Value<'_> {
    text.as_ref().map_or(Value::Null, |text| Value::Text(text))
}

/// What a locked row should become.
enum Target {
    AsItStands,
    Gone,
    /// The row exists, with these values.
    Set(BTreeMap<usize, Datum>),
}

impl Target {
    /// The whole row.
    fn image(&self, stood: Option<&postgres::Row>, table: Table, key: u64) -> Option<postgres::Row> {
        // A displaced row has more columns.
        let width = table.columns().len();
        let set = match self {
            Target::AsItStands => return stood.map(|row| row[..width].to_vec()),
            Target::Gone => return None,
            Target::Set(set) => set,
        };
        let mut image = stood.map_or_else(|| vec![None; width], |row| row[..width].to_vec());
        for (at, value) in set {
            image[*at] = *value;
        }
        image[0] = Some(key);
        Some(image)
    }

    /// The statement that brings the row into this state, if one is needed.
    fn piece(self, there: bool, row: RowId, key: u64) -> Option<Piece> {
        let table = table_of(row.table);
        let mut set = match self {
            Target::AsItStands => return None,
            Target::Gone => return there.then(|| Piece::plain(delete(table, vec![key], None))),
            Target::Set(set) => set,
        };
        if there {
            set.remove(&0);
            let set: Vec<(usize, Datum)> = set.into_iter().collect();
            return (!set.is_empty()).then(|| Piece::plain(update(table, vec![postgres::Target::new(key, set)], None)));
        }
        let new = Target::Set(set).image(None, table, key)?;
        Some(Piece {
            statement: insert(table, vec![new], OnConflict::Nothing),
            rows: vec![(key, vec![row])],
        })
    }
}
