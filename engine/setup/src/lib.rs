//! Everything the daemon does to a PostgreSQL database before data flows, and how it is undone.
//!
//! *What it is.* [`check`] names what a server lacks, [`install`] puts schema, event trigger, identities, disjoint
//! sequences and publication in place, [`catalog`] reads what there is to replicate, [`detach`] takes it all away.
//!
//! *The picture.* `check -> install -> identity_check -> catalog -> (data flows) -> detach`, each given an ordinary
//! `tokio_postgres` session on the node's database. The SQL is in `sql/`; what is decided from its answers is in pure
//! files here.
//!
//! *The laws.* Each step can be repeated, and can be interrupted anywhere. After `detach` the schema of the database is
//! what it was before `install`. Sequences stay as their owner defined them, and each node draws from windows of its
//! own (`sql/sequence`). Our event trigger never makes the application's statement fail.
//!
//! *What it is not.* No replication connection and no slot creation (`wal/client`), no rows (`engine/statements`).
//!
//! *Where to start.* [`install`], then `sql/schema.sql`.

mod act;
mod advice;
mod catalog;
mod check;
mod detach;
mod dropped;
mod dump;
mod error;
mod fence;
mod finding;
mod identity;
mod import;
mod install;
mod oids;
mod options;
mod origin;
mod parts;
mod pattern;
mod renamed;
mod renew;
mod restored;
mod role;
mod sequences;
mod session;
mod slot;
mod sql;
mod sweep;

pub use act::{Act, act_on};
pub use advice::advice;
pub use catalog::{
    BaseType, Catalog, Column, Exclusion, Fingerprint, Generated, IdentityColumn, Key, LeftOut, Owner, Reason,
    ReplicaIdentity, RowSecurity, Table, TableKind, TypeKind, UniqueIndex, Versions, catalog, catalog_of,
};
pub use check::check;
pub use detach::{Detach, Detached, Discard, detach};
pub use dropped::{DroppedTable, dropped_tables};
pub use dump::without_psql;
pub use error::{Error, Result};
pub use fence::{lower_fence, raise_fence};
pub use finding::{Finding, Level, RestartNeeded};
pub use identity::{Recorded, Refusal, identity_check, recorded_node};
pub use import::is_importing;
pub use install::{Installed, admin_script, install};
pub use oids::{OidKind, TypeOids, reserve_oids};
pub use options::{InvalidShare, SetupOptions, Share};
pub use origin::{drop_origin, ensure_origin, origin_name, origins};
pub use parts::{make_way_for_script, parts_in_doubt, roll_back_parts};
pub use pattern::{InvalidPattern, Pattern, excluded, fits};
pub use renamed::{FormerNames, former_names};
pub use renew::renew_guards;
pub use restored::{
    POINT, Promoted, Restored, RestoredCell, Saved, release_restored, restore_cells, save_restored, take_restored,
};
pub use role::{backup_script, role_script};
pub use sequences::{
    Drawn, Looked, align_sequences, bring_back, drawn_sequences, guard_tables, has_writer_sequences, pass_sequences,
    shared_sequences, stray_sequences, stray_sequences_of,
};
pub use slot::{SlotState, WalStatus, drop_slot, slot_state};
pub use sql::{
    HAS_CHILDREN, HAS_KINDS, JOB_SETTINGS, WAITS_FOR_ALL_STANDBYS, all_facts, hashed_enums, plain_facts,
    unfit_extensions,
};
pub use sweep::{Change, Outcome};
pub use synapse_wal_types::ErrorClass;

/// The schema in which a node keeps its own state; never replicated.
pub const SCHEMA: &str = "synapse";
/// The table of conflict policies in it. It is replicated.
pub const POLICIES: &str = "policies";
/// The table of versioned migrations in it. It is replicated.
pub const VERSIONS: &str = "schema_versions";
/// The table that says which shards the cell serves, in [`SCHEMA`]. It is replicated.
pub const PLACEMENT: &str = "placement";
/// The table in it in which each branch of a transaction in several cells notes its commit.
pub const COMMITS: &str = "commits";
/// The table in it that has a cell's spare numbers of sequences. Version 0.2.0 lacks it.
pub const SPARES: &str = "spares";
/// The replicated tables in it that are empty without a second cell.
pub const OF_CELLS: [&str; 7] = [PLACEMENT, COMMITS, "past_commits", "parts", "cells", "balance", SPARES];
/// Those that are empty without a change feed.
pub const OF_FEEDS: [&str; 3] = ["feeds", "feed_rounds", "feed_publications"];
/// The table in it whose inserted rows carry schema changes to peers.
pub const OUTBOX: &str = "ddl_outbox";
/// The table of rows that are displaced, in [`SCHEMA`].
pub const DISPLACED: &str = "displaced";
/// The table of the rows that block displaced rows, in [`SCHEMA`].
pub const RIVALS: &str = "rivals";
/// The name of the publication.
pub const PUBLICATION: &str = "synapse";
/// The SQL expression for the version of a table's definition. `rel` is the table's row of `pg_class`.
pub const TABLE_VERSION: &str = sql::VERSION;

/// Whether a table of [`SCHEMA`] is one of [`OF_CELLS`] or [`OF_FEEDS`]. They are replicated and undone as any table is.
#[must_use]
pub fn is_protocol_table(name: &str) -> bool {
    OF_CELLS.contains(&name) || OF_FEEDS.contains(&name)
}
