//! A table that migrations create and change, on each node at its own time.

use super::execute::{RowStep, lock_of};
use super::schema::{Row, Table};
use super::server::Server;
use super::session::{Kind, SessionId};
use super::statement::{SqlState, Statement};
use super::wal::Item;

/// The state of a node's migrations of [`Table::Grown`]. Each migration leads to the next state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Migrated {
    /// The table does not exist.
    #[default]
    Absent,
    /// `id, a, sum`, where `sum` is GENERATED ALWAYS AS (a + 1) STORED. The engine's role has no right on it.
    Made,
    /// The engine's role has its rights.
    Granted,
    /// After ADD COLUMN `late`.
    Grown,
    /// After ALTER COLUMN `sum` DROP EXPRESSION.
    Plain,
}

impl Migrated {
    pub(crate) const ALL: [Migrated; 5] = [
        Migrated::Absent,
        Migrated::Made,
        Migrated::Granted,
        Migrated::Grown,
        Migrated::Plain,
    ];
    pub(crate) const LAST: Migrated = Migrated::Plain;

    /// The state after the next migration.
    pub(crate) fn next(self) -> Option<Migrated> {
        Migrated::ALL.into_iter().find(|later| *later > self)
    }

    /// How many columns the table has.
    pub(crate) fn width(self, table: Table) -> usize {
        table.columns().len() - usize::from(table == Table::Grown && self < Migrated::Grown)
    }

    /// Whether the server computes the column's values itself.
    pub(crate) fn computes(self, table: Table, column: usize) -> bool {
        (table, column) == (Table::Grown, Table::SUM) && self < Migrated::Plain
    }

    /// The row with the values that the server computes.
    pub(super) fn computed(self, table: Table, mut row: Row) -> Row {
        if table == Table::Grown {
            row.resize(table.columns().len(), None);
        }
        if self.computes(table, Table::SUM) {
            row[Table::SUM] = Table::sum(row[1]);
        }
        row
    }
}

impl Server {
    pub(super) fn migrate(&mut self, id: SessionId, to: Migrated) -> RowStep {
        self.xid(id);
        self.wal.advance(9);
        let txn = self.txn(id);
        txn.migrates = Some(to);
        txn.items.push(Item::Migrated(to));
        RowStep::Next
    }

    /// Whether everything that the statement names exists, and the session has the right to it. The check runs under
    /// the table's lock. For a column that the server computes, applications write DEFAULT.
    pub(super) fn admits(&self, kind: Kind, statement: &Statement) -> Result<(), SqlState> {
        let migrates = matches!(statement, Statement::Migrate(_));
        if migrates || lock_of(statement).is_none_or(|(table, _)| table != Table::Grown) {
            return Ok(());
        }
        let ours = kind != Kind::Application;
        let gives = |column: usize| {
            if let Statement::Insert { rows, .. } = statement {
                rows.iter().any(|row| row.get(column).copied().flatten().is_some())
            } else if let Statement::Update { targets, .. } = statement {
                targets.iter().any(|t| t.set.iter().any(|(at, _)| *at == column))
            } else {
                false
            }
        };
        if self.migrated == Migrated::Absent {
            Err(SqlState::UndefinedTable)
        } else if !ours && self.migrated < self.fenced_until {
            Err(SqlState::Cancelled)
        } else if ours && self.migrated < Migrated::Granted {
            Err(SqlState::InsufficientPrivilege)
        } else if self.migrated < Migrated::Grown && gives(Table::LATE) {
            Err(SqlState::UndefinedColumn)
        } else if ours && self.migrated < Migrated::Plain && gives(Table::SUM) {
            Err(SqlState::GeneratedAlways)
        } else {
            Ok(())
        }
    }
}
