//! Conflicts: which write an incoming write met without having seen it, and how the conflict ended.

#![expect(missing_docs, reason = "strum does not document `into_str`")]

use std::sync::Arc;

use synapse_engine_identity::{Hlc, TxnId, WriteOp};

use crate::rules::Rules;

/// The kinds of conflicts over one row, by PostgreSQL 18's names where it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Kind {
    /// An insert met a row that another node had written, or that excludes it.
    InsertExists,
    /// An insert met a delete.
    InsertDeleted,
    /// An update met another node's value.
    UpdateOriginDiffers,
    /// An update met a delete.
    UpdateDeleted,
    /// A delete met another node's value.
    DeleteOriginDiffers,
    /// A delete met another delete.
    DeleteMissing,
    /// An update set a value that excludes another row.
    UpdateExists,
    /// A write set values that exclude several other rows.
    MultipleUniqueConflicts,
}

impl Kind {
    /// The kind of a conflict of `op` with a row in the state `stood`.
    #[must_use]
    pub const fn of(op: &WriteOp, stood: RowState) -> Kind {
        match (op, stood) {
            (WriteOp::Insert { .. }, RowState::Live) => Kind::InsertExists,
            (WriteOp::Insert { .. }, RowState::Dead) => Kind::InsertDeleted,
            (WriteOp::Update { .. }, RowState::Live) => Kind::UpdateOriginDiffers,
            (WriteOp::Update { .. }, RowState::Dead) => Kind::UpdateDeleted,
            (WriteOp::Delete, RowState::Live) => Kind::DeleteOriginDiffers,
            (WriteOp::Delete, RowState::Dead) => Kind::DeleteMissing,
        }
    }

    /// Its name in logs, metrics and tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// The state of a row when a write arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowState {
    /// The row existed.
    Live,
    /// The row was deleted.
    Dead,
}

/// What became of a row in conflict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Outcome {
    /// It is as the incoming write says.
    Remote,
    /// It stays as it was.
    Local,
    /// It combines both.
    Both,
}

impl Outcome {
    /// Its name in logs, metrics and tables.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.into_str()
    }
}

/// The conflict that an incoming write met.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Met {
    /// The state in which the write found the row.
    pub row_state: RowState,
    /// The transaction that decided this state.
    pub by: TxnId,
    /// The time of that transaction.
    pub hlc: Hlc,
    /// What becomes of the row.
    pub outcome: Outcome,
    /// The rules that decided it.
    pub rules: Arc<Rules>,
}
