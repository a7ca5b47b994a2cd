//! What is known of a text.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synapse_shard_sql::Route;

use crate::CustomSettings;

/// What a text does to data and to its transaction. The first four are ordered: each needs more care than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Effect {
    /// The text reads what every node has.
    Read,
    /// The text writes no data, and belongs to its session or its node: `SET`, `SAVEPOINT`, a look at the catalogue.
    Local,
    /// One statement that may write. It commits only when the client's message says so.
    Write,
    /// The text may write. Outside of a transaction block it may commit by itself: DDL, `CALL`, `COPY`, several
    /// statements.
    Utility,
    /// The text opens a transaction block.
    Begin,
    /// `COMMIT`.
    Commit,
    /// `ROLLBACK`.
    Rollback,
    /// The text may commit at any point.
    Unknown,
}

/// What a text may leave in its session, or needs from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionEffect {
    /// The statement changes this setting.
    Set(String),
    /// The statement changes the setting whose name is this parameter, counted from 0.
    SetByParameter(usize),
    /// `RESET` of this setting.
    Reset(String),
    /// `RESET ALL`.
    ResetAll,
    /// The statement resets this setting, or any, where the relay cannot put the client's own default back before more
    /// code runs.
    ResetsMidway(Option<String>),
    /// The statement resets midway if this parameter, counted from 0, is NULL.
    ResetsIfNull(usize, Option<String>),
    /// The statement resets midway if a value that only the server knows is NULL.
    MayReset(Option<String>),
    /// The statement reads this custom setting, which no code of the database names.
    ReadsSetting(String),
    /// The statement may change how later statements of its transaction read their literals and names.
    Reinterprets,
    /// The statement may run a function whose variables keep the types of the first caller's `search_path`.
    BindsTypes,
    /// The statement may take what only its server connection can hold: a channel, a lock, a cursor, a temporary table.
    Pins,
    /// The statement may give up such a thing.
    Unpins,
    /// The statement takes an advisory lock for the session.
    Locks,
    /// The statement releases such a lock.
    Unlocks,
    /// The statement may take an advisory lock for its transaction.
    LocksUntilCommit,
    /// `PREPARE TRANSACTION`.
    Prepares,
    /// The statement may change roles, or the settings and grants of the database.
    ChangesRoles,
    /// The statement may move a sequence otherwise than by a column's default.
    MovesSequence,
    /// The statement may write a large object.
    WritesLargeObject,
    /// The statement exports or imports a snapshot. Both have to happen on one node.
    SharesSnapshot,
    /// The statement may create a logical replication slot.
    CreatesSlot,
    /// The statement does something that would stay on its server.
    Unreplicated(Unreplicated),
    /// `LISTEN`, `NOTIFY` or `pg_notify`.
    Signals,
    /// The statement uses what only the writer's server has up to date, like an unlogged table.
    ReadsUnlogged,
    /// It has dynamic SQL that could, or the name of a table that may be a new one.
    MayReadUnlogged,
    /// `DEALLOCATE` of this statement.
    Deallocate(String),
    /// The statement drops all prepared statements.
    DeallocateAll,
    /// The statement reads `pg_prepared_statements`.
    ListsStatements,
    /// The statement opens a transaction block.
    Begins,
    /// The statement may draw from a sequence.
    Draws,
    /// The statement may call `currval` or `lastval`. They must have no value of another client when it runs.
    LastValue,
    /// The statement draws among its client's own values, as after `LastValue`. No sequence has a cache, so that costs nothing.
    DrawsOwn,
    /// The statement may tell the client the numbers of types.
    LooksUpTypes,
    /// This parameter, counted from 0, has the numbers of types.
    TypeByParameter(usize),
    /// `VACUUM`, `CLUSTER` or `REINDEX`: it changes no rows, and may lock the catalogue.
    Maintenance,
    /// It may make an invalid index valid.
    Reindexes,
    /// It may mark an index as the one that its table is clustered on.
    MarksIndex,
    /// The statement's code may truncate a table, which cannot be undone.
    Truncates,
    /// The statement may run the application's code. The connection is cleaned before another client gets it.
    Taint,
    /// A cached plan may keep a value of this session.
    TaintsPlans,
    /// The server is asked for the session's state afterwards, and for these custom settings.
    Inspect(Suspicion, Arc<BTreeSet<String>>),
    /// The statement may run code that the catalogue lacks. The newest sources say which custom settings to ask for.
    NewCode,
    /// The statement calls this function, which may be such code.
    CallsNew(String),
    /// The statement changes which code other statements run, so the catalogue is outdated when it commits.
    DefinesCode,
    /// The statement leaves what can be neither read nor cleaned.
    PinsForGood,
    /// The statement was not parsed. Only the server's command tags tell what it did.
    Unparsed,
}

/// A statement that no replication sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreplicated {
    /// `CREATE SUBSCRIPTION`.
    Subscription,
    /// `CREATE TABLESPACE`.
    Tablespace,
    /// `EXPLAIN ANALYZE` of a statement that creates a table. No event trigger fires for it.
    ExplainedTable,
    /// `REINDEX (TABLESPACE …)`.
    MovedIndex,
    /// A write of a system catalogue.
    Catalogue,
}

/// What a statement does to its transaction that concerns all of its cells.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Control {
    /// `SAVEPOINT`.
    Savepoint(String),
    /// `RELEASE`.
    Release(String),
    /// `ROLLBACK TO`.
    RollbackTo(String),
    /// `SET CONSTRAINTS`, as SQL.
    Constraints(String),
    /// The transaction ends.
    Ends,
    /// The statement changes this setting, perhaps only for the transaction.
    Sets(String),
    /// The statement changes the setting whose name is this parameter, counted from 0.
    SetsByParameter(usize),
    /// The statement changes a setting whose name only the server knows.
    SetsUnknown,
    /// The statement's code may change these custom settings for the transaction, and any of the server's own.
    SetsByCode(Arc<BTreeSet<String>>),
    /// `DECLARE` of this cursor.
    Declares(String),
    /// `FETCH`, `MOVE` or `CLOSE` of this cursor.
    Fetches(String),
    /// `CLOSE ALL`.
    ClosesAll,
}

/// Why a session's state is inspected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspicion {
    /// Nothing hints at state, and nothing rules it out.
    Unproven,
    /// A source changes settings.
    Sets,
    /// Code runs that may do anything, also with the statement's literals and parameters.
    Opaque,
}

/// What is known of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// What it does to data and to its transaction.
    pub effect: Effect,
    /// What it does to its session, in order.
    pub session_effects: Vec<SessionEffect>,
    /// The custom settings that it may set or read.
    pub customs: CustomSettings,
    /// Whether it has `$1` or the like.
    pub has_parameters: bool,
    /// Which shards it needs. `None` in a cluster of one cell.
    pub route: Option<Arc<Route>>,
    /// In the order of its statements. Empty in a cluster of one cell.
    pub controls: Vec<Control>,
    /// Whether it may take an advisory lock, or locks a table against writers.
    pub takes_lock: bool,
    /// Whether it declares a cursor whose query may write. That happens only when the rows are fetched.
    pub writes_later: bool,
    /// Whether it may write rows, and commit them by itself if no transaction block is open.
    pub commits_rows: bool,
    /// Whether other literals might give another verdict.
    pub(crate) literals_matter: bool,
}
