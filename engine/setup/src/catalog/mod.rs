//! The tables of a database, which of them are replicated, and what the daemon needs to know about each.

mod read;
mod table;

use serde::{Deserialize, Serialize};

pub use read::{Versions, catalog, catalog_of};
pub use table::{
    BaseType, Column, Exclusion, Generated, IdentityColumn, Key, Owner, ReplicaIdentity, RowSecurity, Table, TableKind,
    TypeKind, UniqueIndex,
};

/// The tables of one database at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The tables that are replicated, by schema and name.
    pub tables: Vec<Table>,
    /// The tables that are not replicated, by schema and name, each with the reason.
    pub why_not_replicated: Vec<LeftOut>,
}

/// A table that is not replicated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftOut {
    /// Its schema.
    pub schema: String,
    /// Its name.
    pub name: String,
    /// Why.
    pub reason: Reason,
}

/// Why a table is not replicated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The configuration leaves it out, by this pattern.
    #[display("left out by the pattern {_0}")]
    Excluded(String),
    /// It holds no rows itself: its partitions are replicated, each by its name.
    #[display("its partitions are replicated, each by its name")]
    Partitioned,
    /// Unlogged tables write no WAL.
    #[display("unlogged tables write no WAL")]
    Unlogged,
    /// It belongs to one session.
    #[display("temporary tables belong to one session")]
    Temporary,
    /// Its rows are elsewhere.
    #[display("foreign tables hold no rows here")]
    Foreign,
    /// Its rows are elsewhere, and the table that it is a partition of is replicated: the rows of this partition are
    /// missing.
    #[display("a foreign partition holds no rows here")]
    ForeignPartition,
}

/// 128 bits of BLAKE3 over a catalogue: equal when nothing has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Fingerprint(pub u128);

impl Catalog {
    /// The replicated table of that name.
    #[must_use]
    pub fn find(&self, schema: &str, name: &str) -> Option<&Table> {
        let at = self
            .tables
            .binary_search_by(|table| (table.schema.as_str(), table.name.as_str()).cmp(&(schema, name)))
            .ok()?;
        self.tables.get(at)
    }

    /// Changes whenever anything in this catalogue changes, object ids included. So fingerprints are comparable on one
    /// server only.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        let text = serde_json::to_vec(self).expect("a catalogue is plain data");
        let mut bytes = [0; 16];
        bytes.copy_from_slice(&blake3::hash(&text).as_bytes()[..16]);
        Fingerprint(u128::from_le_bytes(bytes))
    }
}
