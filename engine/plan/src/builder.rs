mod steps;

use std::cell::Cell;
use std::collections::HashMap;
use std::sync::Arc;

use synapse_engine_change::{Block, Change, Old, Relation, Transaction, Tuple, Value};
use synapse_engine_identity::{Epoch, Hlc, Origin, RowId, Stamp, TableId, TxnId, VersionVector, Write, WriteOp};
use synapse_engine_replication::{Kernel, Kind, Met, Overflow, Policy, Rules, Verdict};

use crate::net::{Net, Next};
use crate::{
    Added, Batch, Constrained, Error, Mapping, Row, Table, TruncateTable, Undecided, left_behind, row_id, writes_of,
};

/// Finds local tables by the names that origins use. A port: the daemon implements it with the catalogue.
pub trait Tables {
    /// The table that `relation` belongs to.
    fn find(&self, relation: &Relation) -> Option<Arc<Table>>;

    /// Whether the origin dropped the table, or a column of it that is missing here, after this transaction. Then
    /// nobody needs what the transaction wrote there, and a table that was created again under that name must not get
    /// it.
    fn gone(&self, _relation: &Relation, _column: Option<&str>, _origin: Origin, _txn: &Transaction) -> DroppedTable {
        DroppedTable::No
    }

    /// Whether the origin gave a column this new name after this transaction, as this node has.
    fn renamed(&self, _relation: &Relation, _old_and_new: (&str, &str), _origin: Origin, _txn: &Transaction) -> bool {
        false
    }

    /// The conflict policy that a change sets, if it sets one.
    fn policy(&self, _change: &Change<'_>) -> Option<PolicySet> {
        None
    }

    /// The transactions that `table` contained when it was copied from another node. `None` whenever that does not
    /// matter. Changes of these transactions are noted, and not written again.
    fn copied(&self, _table: &Table) -> Option<&VersionVector> {
        None
    }
}

/// Whether an origin has dropped the table or column that one of its transactions wrote to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DroppedTable {
    /// Not as far as this node knows.
    No,
    /// Yes: after the transaction, or in it.
    Yes,
    /// The table was dropped and created again here. The origin has not said yet whether the transaction wrote to the
    /// table before that.
    Unknown,
}

/// A change that sets a table's conflict policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicySet {
    /// The policy's number: it is in force from this epoch on.
    pub epoch: Epoch,
    /// The table.
    pub table: TableId,
    /// The rules.
    pub rules: Rules,
}

/// How to apply rows of tables in which rows may exclude each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Path {
    /// Like all other rows: in set-based statements, unless something is known that speaks against it.
    Set,
    /// One by one, each resolved together with the rows that it excludes. This follows when a statement has violated
    /// such a constraint. A legal swap of unique values leads here too: merged to net changes, its statements fail.
    Exact,
}

/// A conflict: an incoming write met a write that it had not seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The row.
    pub row: RowId,
    /// The incoming transaction.
    pub txn: TxnId,
    /// The incoming transaction's time.
    pub hlc: Hlc,
    /// The kind.
    pub kind: Kind,
    /// The write that it met, and the outcome.
    pub met: Met,
}

impl Conflict {
    fn of(stamp: &Stamp, row: RowId, op: &WriteOp, met: Met) -> Self {
        Conflict {
            row,
            txn: stamp.txn,
            hlc: stamp.hlc,
            kind: Kind::of(op, met.row_state),
            met,
        }
    }
}

/// Collects transactions into a batch.
#[derive(Debug)]
pub struct Builder<'a> {
    path: Path,
    /// Set for a re-check: the kernel has decided these transactions before, and does not decide them again.
    decided: bool,
    /// Keyed by the address of the block's relation; blocks outlive the builder.
    mappings: HashMap<usize, Mapping>,
    /// Rows of the open group in the order of their first change.
    group: Vec<(RowId, Arc<Table>, Row<'a>, Net<'a>)>,
    places: HashMap<RowId, usize>,
    keyless: HashMap<TableId, (Arc<Table>, Vec<Row<'a>>)>,
    contested: std::collections::HashSet<RowId>,
    /// Tables whose rows may come back when a delete is overruled.
    reviving: std::collections::HashSet<TableId>,
    /// For each inserted row with counters the transaction that inserted it. When this transaction also updates the
    /// counters, their new values are part of the inserted row.
    inserted: HashMap<RowId, TxnId>,
    batch: Batch<'a>,
}

impl<'a> Builder<'a> {
    /// An empty batch.
    #[must_use]
    pub fn new(path: Path) -> Self {
        Builder {
            path,
            decided: false,
            mappings: HashMap::new(),
            group: Vec::new(),
            places: HashMap::new(),
            keyless: HashMap::new(),
            contested: std::collections::HashSet::new(),
            reviving: std::collections::HashSet::new(),
            inserted: HashMap::new(),
            batch: Batch::default(),
        }
    }

    /// A builder for the re-check of a committed batch. It collects the rows that the batch wrote, with their values,
    /// and takes no verdicts: deciding the writes again would place them after what was written since.
    #[must_use]
    pub fn recheck() -> Self {
        Builder {
            decided: true,
            ..Builder::new(Path::Set)
        }
    }

    /// Adds the transaction at `at` of `block`, and decides each of its writes. After an error the batch is of no use:
    /// the kernel's transaction is given up. A transaction that resends values must be a batch of its own.
    pub fn add<O: Overflow>(
        &mut self,
        kernel: &mut Kernel<O>,
        tables: &impl Tables,
        block: &'a Block,
        at: usize,
    ) -> Result<(), Error> {
        let stamp = block.stamp(at);
        for change in block.changes_of(at) {
            let by = (stamp.txn.origin, &block.transactions[at]);
            let Some(mapping) = self.mapping(tables, change.relation(), by)? else {
                continue;
            };
            self.batch.changes += 1;
            if !mapping.lacking().is_empty() {
                let lacking = self.batch.lacking.entry(mapping.table().id).or_default();
                *lacking = lacking.union(mapping.lacking());
            }
            if let Some(set) = tables.policy(&change) {
                kernel.learn(set.epoch, set.table, set.rules.clone());
                self.batch.policies.push(set);
            }
            match tables.copied(mapping.table()).filter(|copy| copy.covers(stamp.txn)) {
                Some(copy) if !self.decided => self.copied(kernel, &stamp, &mapping, &change, copy),
                Some(_) | None => self.change(kernel, &stamp, &mapping, &change)?,
            }
        }
        if self.decided {
            return Ok(());
        }
        self.resent(kernel, tables, block, at)
    }

    /// Resent values get no verdict, and leave no trace in the registers. The exact path decides whether they are written.
    fn resent<O: Overflow>(
        &mut self,
        kernel: &Kernel<O>,
        tables: &impl Tables,
        block: &'a Block,
        at: usize,
    ) -> Result<(), Error> {
        for change in block.resent_by(at) {
            let mapping = self.mapping(tables, change.relation(), (block.origin, &block.transactions[at]))?;
            let (Some(mapping), Change::Update { new, .. }) = (mapping, change) else {
                continue;
            };
            // A copy that is ahead of the registers may have later values.
            let is_ahead = |copy: &VersionVector| kernel.lacks(copy).is_some();
            if !tables.copied(mapping.table()).is_some_and(is_ahead) {
                let row = row_id(&mapping, new);
                self.know(row, mapping.table(), &mapping.row(new));
                self.contested.insert(row);
                self.batch.resent = Some((row, block.stamp(at)));
            }
        }
        Ok(())
    }

    /// The batch.
    #[must_use]
    pub fn finish(mut self) -> Batch<'a> {
        self.close();
        let mut contested: Vec<RowId> = self.contested.into_iter().collect();
        contested.sort_unstable();
        self.batch.contested = contested;
        self.batch
    }

    /// Maps the relation's columns to the local table. `None` for a table that its origin has dropped since.
    fn mapping(
        &mut self,
        tables: &impl Tables,
        relation: &Arc<Relation>,
        (origin, txn): (Origin, &Transaction),
    ) -> Result<Option<Mapping>, Error> {
        if let Some(known) = self.mappings.get(&Arc::as_ptr(relation).addr()) {
            return Ok(Some(known.clone()));
        }
        let names = || (relation.schema.clone(), relation.name.clone(), origin.node.to_string());
        match tables.gone(relation, None, origin, txn) {
            DroppedTable::No => {}
            DroppedTable::Yes => return Ok(None),
            DroppedTable::Unknown => {
                let (schema, table, on) = names();
                return Err(Error::MadeAnew { schema, table, on });
            }
        }
        let Some(table) = tables.find(relation) else {
            let (schema, table, on) = names();
            return Err(Error::MissingTable { schema, table, on });
        };
        let is_outdated = Cell::new(false);
        let note = |has_changed: bool| {
            is_outdated.set(is_outdated.get() || has_changed);
            has_changed
        };
        let mapping = Mapping::without(
            relation,
            &table,
            |column| note(tables.gone(relation, Some(column), origin, txn) == DroppedTable::Yes),
            |old, new| note(tables.renamed(relation, (old, new), origin, txn)),
        )?;
        // A column that was dropped or renamed after this transaction may exist again in the next one, so this mapping
        // is not kept.
        if !is_outdated.get() {
            self.mappings.insert(Arc::as_ptr(relation).addr(), mapping.clone());
        }
        Ok(Some(mapping))
    }

    fn change<O: Overflow>(
        &mut self,
        kernel: &mut Kernel<O>,
        stamp: &Stamp,
        mapping: &Mapping,
        change: &Change<'a>,
    ) -> Result<(), Error> {
        match *change {
            Change::Truncate { .. } if self.decided => {}
            Change::Truncate { restart_identity, .. } => {
                Undecided::check_truncate(kernel.registers_mut(), mapping.table(), stamp)?;
                let survivors = kernel.decide_truncate(stamp, mapping.table().id);
                let met = self.truncate_met(kernel, stamp, mapping.table());
                if kernel.policies().may_revive(mapping.table().id) {
                    // A write that the TRUNCATE overrules may have beaten another write, which wins now.
                    self.contested.extend(&survivors);
                }
                self.truncate(
                    TruncateTable {
                        table: Arc::clone(mapping.table()),
                        survivors,
                        met,
                    },
                    restart_identity,
                );
            }
            Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } if !mapping.table().has_key() => {
                self.keyless(mapping, change);
            }
            Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } => {
                self.write(kernel, stamp, mapping, change)?;
            }
        }
        Ok(())
    }

    /// Notes the conflicts of a TRUNCATE, and returns their rows.
    fn truncate_met<O: Overflow>(&mut self, kernel: &mut Kernel<O>, stamp: &Stamp, table: &Table) -> Vec<RowId> {
        let met = kernel.registers_mut().met_by_truncate(stamp, table.id);
        let rows = met.iter().map(|(row, _)| *row).collect();
        let conflict = |(row, met)| Conflict::of(stamp, row, &WriteOp::Delete, met);
        self.batch.conflicts.extend(met.into_iter().map(conflict));
        rows
    }

    /// Takes in a change that the copy of its table already contains. The row stays as it was copied, unless this node
    /// knows a write to it that the copy does not contain: then neither write saw the other.
    fn copied<O: Overflow>(
        &mut self,
        kernel: &mut Kernel<O>,
        stamp: &Stamp,
        mapping: &Mapping,
        change: &Change<'a>,
        copy: &VersionVector,
    ) {
        let tuples = match *change {
            Change::Truncate { .. } => {
                kernel.decide_truncate(stamp, mapping.table().id);
                return;
            }
            Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } if !mapping.table().has_key() => {
                return;
            }
            Change::Insert { new, .. } => [None, Some(mapping.row(new))],
            Change::Update { old, new, .. } => {
                let was = old.map(|old| mapping.key_row(old.tuple()));
                [was, Some(mapping.row(new))]
            }
            Change::Delete { old, .. } => [Some(mapping.key_row(old.tuple())), None],
        };
        let rules = Arc::clone(kernel.policies().at(mapping.table().id, stamp.epoch));
        for write in writes_of(mapping, change, &rules).into_iter().flatten() {
            if !kernel.decide_copied(stamp, &write, copy) {
                continue;
            }
            self.contested.insert(write.row);
            // The old key comes first, and belongs to the row that is deleted.
            let values = match write.op {
                WriteOp::Delete => tuples.iter().flatten().next(),
                WriteOp::Insert { .. } | WriteOp::Update { .. } => tuples.iter().flatten().next_back(),
            };
            if let Some(values) = values {
                self.know(write.row, mapping.table(), values);
            }
        }
    }

    /// A change of a row with a key: one write, or two for a key change.
    fn write<O: Overflow>(
        &mut self,
        kernel: &mut Kernel<O>,
        stamp: &Stamp,
        mapping: &Mapping,
        change: &Change<'a>,
    ) -> Result<(), Error> {
        let rules = Arc::clone(kernel.policies().at(mapping.table().id, stamp.epoch));
        if kernel.policies().may_revive(mapping.table().id) {
            self.reviving.insert(mapping.table().id);
        }
        match (writes_of(mapping, change, &rules), *change) {
            (
                [Some(from), Some(to)],
                Change::Update {
                    old: Some(old), new, ..
                },
            ) => {
                let (was, values) = (mapping.key_row(old.tuple()), mapping.whole(Some(old), new));
                let toast_left_behind = left_behind(mapping, change).is_some();
                if toast_left_behind {
                    self.batch.note_left_behind((from.row, to.row), stamp);
                }
                let plain = self.decide(kernel, stamp, mapping, &from)? & self.decide(kernel, stamp, mapping, &to)?;
                if plain && toast_left_behind {
                    self.step_move(mapping, (from.row, was), (to.row, values));
                    return Ok(());
                }
                if toast_left_behind {
                    // Without the old row the new one lacks values, and only the exact path knows where to find them.
                    self.contested.insert(to.row);
                }
                self.inserted(&rules, stamp, to.row);
                self.net(from.row, mapping, was, Next::Delete);
                self.net(to.row, mapping, values.clone(), Next::Insert(values));
            }
            ([Some(write), _], Change::Update { old, new, .. }) => {
                self.old_row(stamp, mapping, &rules, (write.row, old, new))?;
                self.decide(kernel, stamp, mapping, &write)?;
                let values = mapping.set(old, new, &rules);
                let mut said = values.clone();
                if self.inserted.get(&write.row) != Some(&stamp.txn) {
                    // The new counter values are not kept as the row's values: `Batch::added` has what the update
                    // added.
                    rules
                        .counters
                        .iter()
                        .for_each(|id| said[usize::from(id.0)] = Value::Unchanged);
                }
                self.net(write.row, mapping, said, Next::Update(values));
            }
            ([Some(write), _], Change::Insert { new, .. }) => {
                self.decide(kernel, stamp, mapping, &write)?;
                let values = mapping.row(new);
                self.inserted(&rules, stamp, write.row);
                self.net(write.row, mapping, values.clone(), Next::Insert(values));
            }
            ([Some(write), _], Change::Delete { old, .. }) => {
                self.decide(kernel, stamp, mapping, &write)?;
                self.net(write.row, mapping, mapping.key_row(old.tuple()), Next::Delete);
            }
            ([_, _], _) => {}
        }
        Ok(())
    }

    fn inserted(&mut self, rules: &Rules, stamp: &Stamp, row: RowId) {
        if !rules.counters.is_empty() {
            self.inserted.insert(row, stamp.txn);
        }
    }

    /// Keeps the old row of an UPDATE, and what the UPDATE added to counters.
    fn old_row(
        &mut self,
        stamp: &Stamp,
        mapping: &Mapping,
        rules: &Rules,
        (row, old, new): (RowId, Option<Old<'a>>, Tuple<'a>),
    ) -> Result<(), Error> {
        let table = mapping.table();
        let Some(Old::Full(was)) = old else {
            if rules.policy.compares_old_rows() {
                return Err(Error::OldRowNeeded {
                    schema: table.schema.clone(),
                    table: table.name.clone(),
                    policy: rules.policy.to_string(),
                    on: stamp.txn.origin.node.to_string(),
                });
            }
            return Ok(());
        };
        let (was, is) = (mapping.row(was), mapping.whole(old, new));
        for column in rules.counters.iter().filter(|_| !self.decided) {
            let at = usize::from(column.0);
            let (Some(old), Some(new)) = (was.get(at).copied(), is.get(at).copied()) else {
                continue;
            };
            if old != new {
                let added = self.batch.added.entry(row).or_default();
                added.push((
                    column,
                    Added {
                        old,
                        new,
                        planned: false,
                    },
                ));
            }
        }
        self.batch.old.insert(row, was);
        Ok(())
    }

    /// Decides a write. Returns whether a step may write its row; if not, the row goes to the exact path.
    fn decide<O: Overflow>(
        &mut self,
        kernel: &mut Kernel<O>,
        stamp: &Stamp,
        mapping: &Mapping,
        write: &Write,
    ) -> Result<bool, Error> {
        if self.decided {
            kernel.remember(write.row);
            return Ok(true);
        }
        let met = match kernel.decide(stamp, write) {
            Verdict::Plain => {
                let table = mapping.table();
                let asks_first = match table.constrained {
                    Constrained::No => false,
                    Constrained::Enforced => self.path == Path::Exact || kernel.contended(table.id),
                    Constrained::Deferrable => true,
                };
                if asks_first {
                    self.contested.insert(write.row);
                }
                return Ok(!self.contested.contains(&write.row));
            }
            Verdict::Lost(met) | Verdict::Contested(met) => met,
        };
        if met.rules.policy == Policy::Error {
            Undecided::check(kernel.registers_mut(), mapping.table(), write.row)?;
        }
        let conflict = Conflict::of(stamp, write.row, &write.op, met);
        self.batch.conflicts.push(conflict);
        self.contested.insert(write.row);
        Ok(false)
    }
}

#[cfg(test)]
mod tests;
