//! One transaction of the applier: its content and its progress.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::rc::Rc;

use synapse_engine_change::{Block, Value};
use synapse_engine_identity::{ColumnId, ColumnSet, Epoch, Hlc, Origin, RowId, Stamp, TableId};
use synapse_engine_plan::{Added, Batch, ExactWrite, Row, Text, Unsent};
use synapse_engine_replication::{Decided, ExactPath, InProgress, Marker, MarkerKind};
use synapse_wal_types::{Lsn, Xid};

use super::ask::Asked;
use super::exclusion::Search;
use crate::catalog::datum;
use crate::postgres::{self, Datum, Migrated, Statement, Table};

/// What the applier is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stage {
    /// The locks on tables to truncate. They are taken before anything is decided.
    LockingTables,
    /// The barrier after these locks.
    TablesBarrier(u64),
    Executing,
    LockingRows,
    Barrier(u64),
    /// Answers from peers, for values of rows that are restored as a whole.
    Asking,
    Writing,
    /// Transactions that had committed before rows were locked, and that are not visible yet.
    AwaitingLate,
    /// The search for rows that have lost the row they refer to.
    LookingForOrphans,
    Committing,
    RollingBack,
}

/// One statement and the rows it is for.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) statement: Statement,
    /// The rows by key. They drop out when the statement does not find the key.
    pub(crate) rows: Vec<(u64, Vec<RowId>)>,
}

/// A value that the job stores while its statements run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    Null,
    Unchanged,
    Text(Vec<u8>),
}

/// What a locked row should become.
#[derive(Clone, Debug)]
pub(crate) struct Resolved {
    pub(crate) row: RowId,
    pub(crate) write: ExactWrite,
    /// Whether columns that other transactions won are written too.
    pub(crate) every: bool,
    /// Values computed from several writes.
    pub(crate) given: BTreeMap<ColumnId, Text>,
    /// The columns whose values this node has to send, because no node has.
    pub(crate) unsent: Vec<ColumnId>,
}

/// How one update of a batch changed a counter.
#[derive(Clone, Debug)]
pub(crate) struct Addition {
    column: ColumnId,
    old: Kept,
    new: Kept,
    /// Whether a statement of the batch already writes it.
    planned: bool,
}

/// One transaction of the applier.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) kind: MarkerKind,
    pub(crate) origin: Origin,
    pub(crate) first: Lsn,
    pub(crate) last: Lsn,
    pub(crate) hlc: Hlc,
    pub(crate) stamps: Vec<Stamp>,
    pub(crate) blocks: Vec<Rc<Block>>,
    pub(crate) decided: Option<Decided>,
    /// The state of the tables that the verdicts were based on.
    pub(crate) migrated: Migrated,
    pub(crate) stage: Stage,
    pub(crate) script: VecDeque<Piece>,
    pub(crate) running: Option<Piece>,
    pub(crate) exact_path: ExactPath,
    pub(crate) dropped: Vec<RowId>,
    pub(crate) moves: Vec<(RowId, RowId)>,
    /// All rows that dropped out of the batch's statements.
    pub(crate) dropped_out: BTreeSet<RowId>,
    /// The changes of the batch's transactions to counters.
    pub(crate) added: BTreeMap<RowId, Vec<Addition>>,
    pub(crate) rows: BTreeMap<RowId, Vec<Kept>>,
    /// Columns that the tables of the batch's origin did not have.
    pub(crate) lacking: HashMap<TableId, ColumnSet>,
    /// Rows that a key change brought without all of their values.
    pub(crate) left_behind: BTreeMap<RowId, Stamp>,
    /// As [`Batch::old_keys`].
    pub(crate) old_keys: HashMap<RowId, Vec<(RowId, Stamp)>>,
    /// Rows of which this node has to send values that no node has sent.
    pub(crate) unsent: Vec<Unsent>,
    /// As [`Batch::resent`].
    pub(crate) resent: Option<(RowId, Stamp)>,
    /// Rows of [`Table::Tree`] that the job deletes.
    pub(crate) gone: BTreeSet<u64>,
    /// Rows of that table that may combine several writes. No node may have checked the resulting reference.
    pub(crate) came: BTreeSet<u64>,
    /// Whether the job truncates that table.
    pub(crate) emptied: bool,
    /// Rows that existed when they were locked.
    pub(crate) present: BTreeMap<RowId, postgres::Row>,
    /// Rows that were displaced when they were locked.
    pub(crate) displaced: BTreeMap<RowId, postgres::Row>,
    /// The rows to be written that may exclude others, and the rows that they exclude.
    pub(crate) search: Option<Search>,
    /// Rows that exclude each other and are being written. Either all of them are written, or none.
    pub(crate) settling: Vec<RowId>,
    pub(crate) again: Vec<RowId>,
    /// Rows to delete that did not exist when they were locked.
    pub(crate) absent: Vec<RowId>,
    /// Transactions that were not visible when rows were first locked.
    pub(crate) in_progress: Option<Vec<InProgress>>,
    /// Those of them that had committed.
    pub(crate) late: Vec<Xid>,
    pub(crate) looks: u32,
    /// What the locked rows should become.
    pub(crate) resolved: Vec<Resolved>,
    /// Rows that a peer was asked for, by the number of the question.
    pub(crate) asked: BTreeMap<u64, Asked>,
    /// Whether a node that may have the only copy of a row has not answered.
    pub(crate) is_unanswered: bool,
    /// The answers; `None` when no peer has the row.
    pub(crate) told: BTreeMap<RowId, Option<postgres::Row>>,
}

impl Piece {
    pub(crate) const fn plain(statement: Statement) -> Self {
        Piece {
            statement,
            rows: Vec::new(),
        }
    }
}

/// A value in the form that journals store.
pub(crate) fn text(datum: Datum) -> Text {
    datum.map(|number| number.to_string().into_bytes())
}

impl Kept {
    fn of(value: Value<'_>) -> Self {
        match value {
            Value::Null => Kept::Null,
            Value::Unchanged => Kept::Unchanged,
            Value::Text(text) | Value::Binary(text) => Kept::Text(text.to_vec()),
        }
    }

    pub(crate) fn value(&self) -> Value<'_> {
        match self {
            Kept::Null => Value::Null,
            Kept::Unchanged => Value::Unchanged,
            Kept::Text(text) => Value::Text(text),
        }
    }
}

impl Job {
    pub(crate) fn marker(&self, decided: Decided) -> Marker {
        Marker {
            kind: self.kind,
            origin: self.origin,
            first: self.first,
            last: self.last,
            hlc: self.hlc,
            decided_at: decided.at,
            epoch: self.epoch(decided),
            xmin: Xid(0),
        }
    }

    /// The latest policy epoch of its transactions. What this node writes from here on falls under it too.
    fn epoch(&self, decided: Decided) -> Epoch {
        let of_transactions = self.stamps.iter().map(|stamp| stamp.epoch).max();
        decided.epoch.max(of_transactions.unwrap_or_default())
    }

    /// Copies the rows of a batch, so that they outlive its blocks.
    pub(crate) fn keep_rows(&mut self, batch: &Batch<'_>) {
        let kept = |row: &Row<'_>| row.iter().map(|value| Kept::of(*value)).collect::<Vec<_>>();
        self.rows = batch.rows.iter().map(|(id, (_, row))| (*id, kept(row))).collect();
        self.lacking.clone_from(&batch.lacking);
        self.old_keys.clone_from(&batch.old_keys);
        self.moves = batch.moves().collect();
        self.resent.clone_from(&batch.resent);
        self.left_behind = batch
            .left_behind
            .iter()
            .map(|(row, stamp)| (*row, stamp.clone()))
            .collect();
        let addition = |(column, added): &(ColumnId, Added<'_>)| Addition {
            column: *column,
            old: Kept::of(added.old),
            new: Kept::of(added.new),
            planned: added.planned,
        };
        let additions = batch.added.iter();
        self.added = additions
            .map(|(row, added)| (*row, added.iter().map(addition).collect()))
            .collect();
    }

    /// What the batch adds to a counter of an existing row, beyond what its statements have written.
    pub(crate) fn added(&self, row: RowId, column: ColumnId) -> Vec<Added<'_>> {
        let dropped = self.dropped_out.contains(&row);
        let additions = self.added.get(&row).into_iter().flatten();
        let open = additions.filter(|a| a.column == column && (dropped || !a.planned));
        open.map(|a| Added {
            old: a.old.value(),
            new: a.new.value(),
            planned: a.planned,
        })
        .collect()
    }

    /// Records the content of a locked row, if the row existed.
    pub(crate) fn locked(&mut self, piece: &Piece, row: Option<&postgres::Row>) {
        let Statement::Lock { table, .. } = &piece.statement else {
            return;
        };
        let place = match *table == Table::Displaced {
            true => &mut self.displaced,
            false => &mut self.present,
        };
        let ids = piece.rows.iter().flat_map(|(_, ids)| ids);
        place.extend(ids.copied().zip(row.cloned()));
    }

    /// The row when it was locked, from its table or from the displaced rows.
    pub(crate) fn stood(&self, row: RowId) -> Option<&postgres::Row> {
        self.present.get(&row).or_else(|| self.displaced.get(&row))
    }

    /// Registers a row of which only the key is known.
    pub(crate) fn keep_key(&mut self, row: RowId, columns: usize, key: u64) {
        let mut kept = vec![Kept::Unchanged; columns];
        kept[0] = Kept::Text(key.to_string().into_bytes());
        self.rows.insert(row, kept);
    }

    /// The key of one of its rows.
    pub(crate) fn key(&self, row: RowId) -> u64 {
        let kept = self
            .rows
            .get(&row)
            .and_then(|row| row.first())
            .expect("a batch knows the keys of its rows");
        datum(kept.value()).flatten().expect("a key is carried and not null")
    }
}
