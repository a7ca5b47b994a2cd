//! What code may leave in its session, or need from it.

use std::ops::{BitOr, BitOrAssign};

use serde::{Deserialize, Serialize};

/// The functions that write large objects. Their OIDs are the same in all versions.
pub(crate) const LARGE_OBJECT_WRITERS: [(&str, u32); 10] = [
    ("lo_creat", 957),
    ("lo_create", 715),
    ("lo_from_bytea", 3457),
    ("lo_import", 764),
    ("lo_import", 767),
    ("lo_put", 3460),
    ("lo_truncate", 1004),
    ("lo_truncate64", 3172),
    ("lo_unlink", 964),
    ("lowrite", 955),
];

/// The settings by which the server reads literals and names when it prepares a statement. `SET` has other words for some.
pub(crate) const INTERPRETING: [&str; 12] = [
    "array_nulls",
    "backslash_quote",
    "client_encoding",
    "datestyle",
    "intervalstyle",
    "lc_monetary",
    "search_path",
    "standard_conforming_strings",
    "timezone",
    "timezone_abbreviations",
    "transform_null_equals",
    "xmloption",
];

/// A set of things that code may do to its session. The empty set means that only PostgreSQL's own code runs, and leaves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leaves(u32);

impl Leaves {
    /// The empty set.
    pub const NOTHING: Self = Leaves(0);
    /// The code is the application's. Its connection is cleaned, whatever its source says.
    pub const USER_CODE: Self = Leaves(1);
    /// The code may change a setting.
    pub(crate) const SETS: Self = Leaves(1 << 1);
    /// The code may take or release what only its connection can hold.
    pub(crate) const HOLDS: Self = Leaves(1 << 2);
    /// The code leaves state that the server cannot list.
    pub(crate) const PINS: Self = Leaves(1 << 3);
    /// The code may draw from a sequence.
    pub(crate) const DRAWS: Self = Leaves(1 << 4);
    /// The code may read `currval` or `lastval`.
    pub(crate) const READS_LAST_VALUE: Self = Leaves(1 << 5);
    /// The code's result may depend on a setting or on the role.
    pub(crate) const READS_SESSION: Self = Leaves(1 << 6);
    /// The code is marked `IMMUTABLE`, so a plan may keep its result.
    pub const IMMUTABLE: Self = Leaves(1 << 7);
    /// What only [`Leaves::OPAQUE`] has.
    pub(crate) const UNREAD: Self = Leaves(1 << 8);
    /// No source shows what it does: dynamic SQL, or another language.
    pub const OPAQUE: Self = Leaves(
        Self::UNREAD.0 | Self::USER_CODE.0 | Self::SETS.0 | Self::HOLDS.0 | Self::DRAWS.0 | Self::READS_SESSION.0,
    );
    /// The statement is of a kind whose code is not looked up, as DDL is.
    pub(crate) const UNEXAMINED: Self = Leaves(1 << 9 | Self::USER_CODE.0);
    /// The code may be newer than the catalogue.
    pub(crate) const UNKNOWN: Self = Leaves(1 << 10 | Self::UNEXAMINED.0 | Self::IMMUTABLE.0 | Self::READS_SESSION.0);
    /// The code may change roles, or the settings and grants of the database.
    pub(crate) const CHANGES_ROLES: Self = Leaves(1 << 11);
    /// The code may write a large object.
    pub(crate) const WRITES_LARGE_OBJECT: Self = Leaves(1 << 12);
    /// The code may move a sequence otherwise than by a column's default.
    pub const MOVES_SEQUENCE: Self = Leaves(1 << 13);
    /// The code may change one of [`INTERPRETING`], also for its transaction only.
    pub(crate) const REINTERPRETS: Self = Leaves(1 << 14);
    /// The code may take a setting back to its default.
    pub(crate) const RESETS: Self = Leaves(1 << 15);
    /// The code declares a variable of a type that differs between schemas. PL/pgSQL looks that up once for each
    /// connection.
    pub const BINDS_TYPES: Self = Leaves(1 << 16);
    /// The code gives `set_config` a value that may be NULL, which resets the setting.
    pub(crate) const MAY_RESET: Self = Leaves(1 << 17);
    /// The code may change a setting for its transaction.
    pub(crate) const SETS_LOCALLY: Self = Leaves(1 << 18);
    /// The code may change a setting whose name is computed, for its transaction.
    pub(crate) const SETS_UNNAMED: Self = Leaves(1 << 19 | Self::SETS_LOCALLY.0);
    /// It uses what only the writer has up to date: an unlogged table, a materialized view, a sequence, a large object.
    pub const UNLOGGED: Self = Leaves(1 << 20);
    /// It creates a replication slot.
    pub(crate) const CREATES_SLOT: Self = Leaves(1 << 21);
    /// The name is that of a system catalogue.
    pub const CATALOGUE: Self = Leaves(1 << 22);
    /// The code may write rows, even if it is called by what cannot: a `STABLE` function, an operator, a policy.
    pub const WRITES: Self = Leaves(1 << 23);
    /// The code may truncate a table.
    pub(crate) const TRUNCATES: Self = Leaves(1 << 24);
    /// The code may run `CLUSTER … USING`.
    pub(crate) const MARKS_INDEX: Self = Leaves(1 << 25);
    /// The code may create a table by `EXPLAIN ANALYZE`.
    pub(crate) const EXPLAINS_TABLE: Self = Leaves(1 << 26);
    /// The code may take an advisory lock for its transaction.
    pub(crate) const LOCKS: Self = Leaves(1 << 27);

    /// Whether it has all of these.
    pub(crate) fn has(self, these: Self) -> bool {
        self.0 & these.0 == these.0
    }

    pub(crate) fn without(self, these: Self) -> Self {
        Leaves(self.0 & !these.0)
    }

    /// Whether its source shows that it belongs to its session, and so to its node.
    pub(crate) fn is_stateful(self) -> bool {
        self != self.without(Self::SETS | Self::HOLDS | Self::PINS | Self::READS_LAST_VALUE)
    }

    /// What a function of PostgreSQL, of its `contrib` or of SynapseDB does. `set_config` depends on its arguments.
    pub(crate) fn of_built_in(name: &str) -> Self {
        match name {
            "nextval" | "setval" => Self::DRAWS,
            "currval" | "lastval" => Self::READS_LAST_VALUE,
            "current_setting" => Self::READS_SESSION,
            "pg_create_logical_replication_slot" | "pg_copy_logical_replication_slot" => Self::CREATES_SLOT,
            "setseed" | "dblink_connect" | "dblink_connect_u" => Self::PINS,
            "execute_with_quorum" | "query_to_xml" | "query_to_xml_and_xmlschema" | "ts_stat" => Self::OPAQUE,
            _ if name.starts_with("pg_") && name.contains("_advisory_xact_") => Self::LOCKS,
            _ if name.starts_with("pg_") && name.contains("_advisory_") => Self::HOLDS,
            _ if LARGE_OBJECT_WRITERS.iter().any(|(writer, _)| *writer == name) => Self::WRITES_LARGE_OBJECT,
            _ => Self::NOTHING,
        }
    }
}

impl BitOr for Leaves {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Leaves(self.0 | other.0)
    }
}

impl BitOrAssign for Leaves {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}
