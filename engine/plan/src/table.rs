use std::sync::Arc;

use synapse_engine_identity::{ColumnId, TableId};

use crate::key::KeyClass;

/// A local table that takes part.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// This process's number for it.
    pub id: TableId,
    /// Schema, unquoted.
    pub schema: String,
    /// Name, unquoted.
    pub name: String,
    /// Columns; a column's place is its [`ColumnId`]. A dropped column keeps its place.
    pub columns: Vec<TableColumn>,
    /// The columns of the replica identity; empty for a table without a key.
    pub key: Vec<ColumnId>,
    /// Whether the table has constraints besides the key that two of its rows can violate together.
    pub constrained: Constrained,
    /// The table's owner, if writing its rows runs functions that are not PostgreSQL's own.
    pub owner: Option<Owner>,
    /// The version of the table's definition, as the server reports it. It changes whenever columns or indexes change.
    /// `None` where the definition cannot change.
    pub version: Option<Arc<str>>,
}

/// The owner of a table. Functions of applications run as this role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The owner's search path: the functions may use names without a schema.
    pub path: Arc<str>,
    /// The owner's name, if the engine may act as this role.
    pub role: Option<Arc<str>>,
}

/// Whether a table has constraints besides its key that two rows can violate together: unique indexes and exclusion
/// constraints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Constrained {
    /// It has none.
    No,
    /// It has some, and the server enforces all of them on every write.
    Enforced,
    /// Some of them are deferrable: the server does not enforce these on what the applier writes.
    Deferrable,
}

/// A column of a local table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableColumn {
    /// Its name, unquoted.
    pub name: String,
    /// Its type as SQL for a cast, schema-qualified.
    pub type_sql: String,
    /// If the type is a domain, the type below it. If it may have a domain within, the type itself. A stored value may break a
    /// constraint that a cast would check: one that is `NOT VALID`, or that depends on the time.
    pub base_type_sql: Option<String>,
    /// How two of its values are compared.
    pub class: KeyClass,
    /// Whether it is GENERATED ALWAYS AS IDENTITY, so that an insert must override it.
    pub identity_always: bool,
    /// Whether it can be written: not generated, not dropped.
    pub writable: bool,
    /// Whether the column was dropped. The values of a generated column are computed here; those of a dropped column
    /// have nowhere to go.
    pub dropped: bool,
    /// The names that it had before it was renamed on this node alone.
    pub formerly: Vec<String>,
}

impl Table {
    /// Whether the table has a key that tells its rows apart.
    #[must_use]
    pub fn has_key(&self) -> bool {
        !self.key.is_empty()
    }

    /// The number of known columns, dropped ones included.
    ///
    /// # Panics
    /// When there are more columns than PostgreSQL allows.
    #[must_use]
    pub fn width(&self) -> u16 {
        u16::try_from(self.columns.len()).expect("a table has at most 1,600 columns")
    }

    /// The column of that name.
    #[must_use]
    pub fn column(&self, name: &str) -> Option<ColumnId> {
        let at = self.columns.iter().position(|c| c.name == name)?;
        u16::try_from(at).ok().map(ColumnId)
    }

    /// The column that had this name.
    pub(crate) fn formerly(&self, name: &str) -> Option<ColumnId> {
        let had_it = |column: &TableColumn| column.formerly.iter().any(|it| it == name);
        let mut found = (0..).zip(&self.columns).filter(|(_, column)| had_it(column));
        // Of two, nobody knows which one a row means.
        found
            .next()
            .filter(|_| found.next().is_none())
            .map(|(at, _)| ColumnId(at))
    }

    /// The column with that number.
    ///
    /// # Panics
    /// When the table has no such column.
    #[must_use]
    pub fn at(&self, column: ColumnId) -> &TableColumn {
        &self.columns[usize::from(column.0)]
    }
}
