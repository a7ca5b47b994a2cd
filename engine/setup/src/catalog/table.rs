use serde::{Deserialize, Serialize};
use synapse_wal_types::Oid;

/// A replicated table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Table {
    /// Its id on this server.
    pub oid: Oid,
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// The version of its definition ([`crate::TABLE_VERSION`]).
    pub version: String,
    /// Whether it is part of a partitioned table.
    pub kind: TableKind,
    /// What the WAL carries of its old rows.
    pub replica_identity: ReplicaIdentity,
    /// Its columns, in order; dropped ones are left out.
    pub columns: Vec<Column>,
    /// Its primary key. A key of generated columns does not count, because streams do not carry them before PostgreSQL
    /// 18.
    pub primary_key: Option<Key>,
    /// The index of REPLICA IDENTITY USING INDEX.
    pub identity_index: Option<Key>,
    /// The unique index that identifies rows if there is no other key. All of its columns are NOT NULL.
    pub unique_key: Option<Key>,
    /// Valid unique indexes other than the primary key, by name; `unique_key` among them.
    pub unique_indexes: Vec<UniqueIndex>,
    /// Exclusion constraints, by name.
    pub exclusions: Vec<Exclusion>,
    /// Whether it refers to other tables.
    pub foreign_keys: bool,
    /// Whether other tables refer to it.
    pub referenced: bool,
    /// Triggers marked ENABLE ALWAYS or REPLICA, which fire in apply sessions too.
    pub apply_triggers: Vec<String>,
    /// Its owner, if writing its rows runs functions that are not PostgreSQL's.
    #[serde(default)]
    pub owner: Option<Owner>,
    /// Row level security; matters to apply sessions when forced.
    pub row_security: RowSecurity,
}

/// The owner of a table. Functions of applications run with its role and search path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Owner {
    /// Its search path.
    pub path: String,
    /// Its name, if the session's role may act as it, and it has the privileges on the table that the daemon needs.
    pub role: Option<String>,
}

impl Table {
    /// The columns that identify a row: the primary key, else the replica identity's index, else a unique index without
    /// nulls. `None` for a table without a key. A deferrable primary key does not count: it is not enforced in apply
    /// sessions, and PostgreSQL does not log it.
    #[must_use]
    pub fn key(&self) -> Option<&Key> {
        let primary_key = self.primary_key.as_ref().filter(|key| !key.deferrable);
        primary_key
            .or(self.identity_index.as_ref())
            .or(self.unique_key.as_ref())
    }

    /// The column of that name.
    #[must_use]
    pub fn column(&self, name: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.name == name)
    }
}

/// The kinds of tables that hold rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableKind {
    /// A table by itself.
    Ordinary,
    /// A leaf of a partitioned table.
    Partition,
}

/// What WAL carries of a row that was changed or deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaIdentity {
    /// The primary key.
    Default,
    /// All columns.
    Full,
    /// The columns of an index.
    Index,
    /// Nothing.
    Nothing,
}

/// Row level security of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RowSecurity {
    /// None.
    Off,
    /// For all but the owner and those who bypass it.
    On,
    /// For the owner too.
    Forced,
}

/// A column.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Its number in the table, from 1, with gaps where columns were dropped.
    pub attnum: i16,
    /// Its type with its modifier, fit for a cast whatever the search path: `numeric(10,2)`, `app."Mood"[]`.
    pub type_name: String,
    /// Its type's id on this server.
    pub type_oid: Oid,
    /// Its type's kind.
    pub type_kind: TypeKind,
    /// Its type's category letter (`typcategory`).
    pub type_category: char,
    /// Its type without domains.
    pub base: BaseType,
    /// NOT NULL.
    pub not_null: bool,
    /// Whether it is computed.
    pub generated: Generated,
    /// Whether it is an identity column.
    pub identity: IdentityColumn,
    /// Whether the column's collation treats values as equal only if they are the same bytes.
    pub deterministic: bool,
    /// Whether its values may be stored out of line, so that an update may leave them unsent.
    pub toastable: bool,
}

/// The type below all domains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BaseType {
    /// Its name without a modifier, fit for a cast whatever the search path.
    pub name: String,
    /// Its id on this server.
    pub oid: Oid,
    /// Its kind; never a domain.
    pub kind: TypeKind,
    /// Its category letter (`typcategory`).
    pub category: char,
    /// For an array: its elements' type.
    pub element_oid: Option<Oid>,
    /// For an array: the name of its elements' type, fit for a cast.
    pub element_name: Option<String>,
}

impl BaseType {
    /// Whether it is an array.
    #[must_use]
    pub fn is_array(&self) -> bool {
        self.element_oid.is_some()
    }
}

/// The kinds of types (`typtype`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TypeKind {
    /// A base type or an array.
    Base,
    /// A row type.
    Composite,
    /// A domain.
    Domain,
    /// An enum.
    Enum,
    /// A range.
    Range,
    /// A multirange.
    Multirange,
    /// A pseudo-type; no column has one.
    Pseudo,
}

/// Whether a column is computed from others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Generated {
    /// It is not.
    No,
    /// When it is written.
    Stored,
    /// When it is read (PostgreSQL 18).
    Virtual,
}

/// Whether a column draws from a sequence of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IdentityColumn {
    /// It does not.
    No,
    /// GENERATED ALWAYS AS IDENTITY: writing it needs OVERRIDING SYSTEM VALUE.
    Always,
    /// GENERATED BY DEFAULT AS IDENTITY.
    ByDefault,
}

/// A unique index over plain columns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Key {
    /// The index's name.
    pub name: String,
    /// Its columns, in index order.
    pub columns: Vec<String>,
    /// Whether it belongs to a deferrable constraint, which is not enforced in apply sessions.
    pub deferrable: bool,
}

/// A unique index.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueIndex {
    /// Its name.
    pub name: String,
    /// Its plain columns, in index order.
    pub columns: Vec<String>,
    /// Whether it belongs to a deferrable constraint, which is not enforced in apply sessions.
    pub deferrable: bool,
    /// Whether it holds expressions besides `columns`.
    pub expressions: bool,
    /// Whether two nulls differ. They do not with NULLS NOT DISTINCT (PostgreSQL 15).
    pub nulls_distinct: bool,
}

/// An exclusion constraint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exclusion {
    /// Its name.
    pub name: String,
    /// Its plain columns, in index order.
    pub columns: Vec<String>,
    /// Whether it is deferrable, and so not enforced in apply sessions.
    pub deferrable: bool,
}
