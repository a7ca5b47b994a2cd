//! The statements that a session can run, and their answers.

use synapse_engine_replication::InProgress;
use synapse_wal_types::{Lsn, Xid};

use super::Roident;
use super::migration::Migrated;
use super::schema::{Datum, Row, Table};
use super::wal::Tag;

/// One row to be changed by its key.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) key: u64,
    pub(crate) set: Vec<(usize, Datum)>,
    /// What is added to a column: `n = n + 3`.
    pub(crate) add: Option<(usize, u64)>,
    /// Columns that are written again with their current values.
    pub(crate) again: Vec<usize>,
    /// The expected old values of these columns: `AND n IS NOT DISTINCT FROM 3`.
    pub(crate) found: Vec<(usize, Datum)>,
}

impl Target {
    pub(crate) const fn new(key: u64, set: Vec<(usize, Datum)>) -> Self {
        Target {
            key,
            set,
            add: None,
            again: Vec::new(),
            found: Vec::new(),
        }
    }

    /// The row after the update.
    pub(super) fn applied_to(&self, row: &Row) -> Row {
        let mut new = row.clone();
        for (column, value) in &self.set {
            new[*column] = *value;
        }
        if let Some((column, more)) = self.add {
            new[column] = new[column].map(|n| n + more);
        }
        new
    }
}

/// A condition on the last writer of the version that is replaced:
/// `xmin = pg_current_xact_id() OR roident = ANY(ours) OR age(xmin) > age(horizon)`.
#[derive(Clone, Debug)]
pub(crate) struct Guard {
    pub(crate) ours: Vec<Roident>,
    pub(crate) horizon: Option<Xid>,
    /// How far capture had read when the verdicts were taken. PostgreSQL does not use it; a law checks it.
    pub(crate) decided_at: Lsn,
}

/// What INSERT does when a unique value is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnConflict {
    Fail,
    Nothing,
}

/// When a commit is acknowledged and visible.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// `synchronous_commit = local`: after the flush.
    Flushed,
    /// `synchronous_commit = off`: at once; a crash may lose it.
    Asynchronous,
    /// `synchronous_commit = remote_write`: when the daemon says that a quorum has it. A crash makes it visible too.
    Quorum,
}

/// A statement. One on several rows processes them one by one, and other sessions run in between.
#[derive(Clone, Debug)]
pub(crate) enum Statement {
    Begin,
    Savepoint,
    RollbackToSavepoint,
    Rollback,
    Commit(Durability),
    Insert {
        table: Table,
        rows: Vec<Row>,
        on_conflict: OnConflict,
    },
    Update {
        table: Table,
        targets: Vec<Target>,
        guard: Option<Guard>,
    },
    Delete {
        table: Table,
        keys: Vec<u64>,
        guard: Option<Guard>,
    },
    /// Deletes one row of a table without a key that equals this one.
    DeleteEqual {
        table: Table,
        row: Row,
    },
    /// Replaces one row of a table without a key that equals `old`.
    UpdateEqual {
        table: Table,
        old: Row,
        new: Row,
    },
    Truncate {
        table: Table,
    },
    /// `LOCK TABLE … IN ACCESS EXCLUSIVE MODE`.
    LockTable {
        table: Table,
    },
    /// `SELECT … FOR UPDATE`.
    Lock {
        table: Table,
        keys: Vec<u64>,
    },
    /// `SELECT`: rows that have one of these values.
    Find {
        table: Table,
        values: Vec<(usize, u64)>,
    },
    /// `SELECT … FOR KEY SHARE`.
    Share {
        table: Table,
        key: u64,
    },
    /// A row of [`Table::Tree`] that refers to this one, FOR KEY SHARE.
    Referring {
        key: u64,
    },
    /// `DELETE` of rows of [`Table::Tree`] that refer to this one, `RETURNING *`.
    DeleteReferring {
        key: u64,
    },
    /// References of [`Table::Tree`] to missing rows, with the rows that have them. It looks at these references, or at
    /// all, and at those that these rows have.
    Orphaned {
        references: Option<Vec<u64>>,
        rows: Vec<u64>,
    },
    /// The statements that keep a row of [`Table::Tree`] as it is.
    Keep {
        key: u64,
    },
    /// Which transactions a new snapshot does not see, and `pg_xact_commit_timestamp` of each.
    InProgress,
    /// `pg_logical_emit_message(true, 'synapse', stem || pg_snapshot_xmin(pg_current_snapshot()))`.
    Message {
        stem: String,
    },
    /// The node's next migration, which creates or changes [`Table::Grown`].
    Migrate(Migrated),
    /// The state in which this transaction expects its tables. Its COMMIT fails if a table that it wrote to is in
    /// another.
    Expect(Migrated),
    Tag(Tag),
    /// `pg_replication_origin_session_setup` and `xact_setup`: commits carry the origin and this position.
    Origin {
        roident: Roident,
        remote: Lsn,
    },
}

/// The answer to a statement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Answer {
    /// Keys of the rows that were found, in order.
    pub(crate) keys: Vec<u64>,
    /// The rows, where the statement returns them.
    pub(crate) rows: Vec<Row>,
    /// Rows affected in a table without a key.
    pub(crate) count: usize,
    pub(crate) in_progress: Vec<InProgress>,
    /// The end of the commit record.
    pub(crate) committed: Option<Lsn>,
}

/// Why a statement failed; its transaction can only be rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SqlState {
    /// 23505.
    UniqueViolation,
    /// 23503.
    ForeignKeyViolation,
    /// 40P01.
    Deadlock,
    /// 55P03.
    LockTimeout,
    /// 40001.
    Serialization,
    /// 57014.
    Cancelled,
    /// 42P01.
    UndefinedTable,
    /// 42703.
    UndefinedColumn,
    /// 42501.
    InsufficientPrivilege,
    /// 428C9.
    GeneratedAlways,
    /// A table is not in the state that the transaction expects.
    Altered,
}

impl SqlState {
    /// Whether the cause is the table's definition. The statement fails again until the definition changes or is read
    /// again.
    pub(crate) const fn is_definite(self) -> bool {
        match self {
            SqlState::UndefinedTable
            | SqlState::UndefinedColumn
            | SqlState::InsufficientPrivilege
            | SqlState::GeneratedAlways
            | SqlState::Altered => true,
            SqlState::UniqueViolation
            | SqlState::ForeignKeyViolation
            | SqlState::Deadlock
            | SqlState::LockTimeout
            | SqlState::Serialization
            | SqlState::Cancelled => false,
        }
    }
}

/// The result of one step of a statement.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    /// It continues after this many microseconds.
    Again(u64),
    /// It waits for something; the server wakes the session.
    Blocked,
    /// It has ended.
    Done(Result<Answer, SqlState>),
}
