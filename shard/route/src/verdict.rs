//! What is known of a text.

use serde::{Deserialize, Serialize};

/// What a text does to data and to its transaction. The first four are ordered: each needs more care than the one before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Effect {
    /// It reads what every node has.
    Read,
    /// It writes no data, and belongs to its session or its node: `SET`, `SAVEPOINT`, a look at the catalogue.
    Local,
    /// One statement that may write. It commits only when the client's message says so.
    Write,
    /// It may write. Outside of a transaction block it may commit by itself: DDL, `CALL`, `COPY`, several statements.
    Utility,
    /// It opens a transaction block.
    Begin,
    /// `COMMIT`.
    Commit,
    /// `ROLLBACK`.
    Rollback,
    /// It may commit at any point.
    Unknown,
}

/// What a text may leave in its session, or needs from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trace {
    /// It changes this setting.
    Set(String),
    /// It changes the setting whose name is this parameter, counted from 0.
    SetByParameter(usize),
    /// `RESET` of this setting.
    Reset(String),
    /// `RESET ALL`.
    ResetAll,
    /// It may take what only its server connection can hold: a channel, a lock, a cursor, a temporary table.
    Takes,
    /// It may give up such a thing.
    Gives,
    /// `DEALLOCATE` of this statement.
    Deallocate(String),
    /// It drops all prepared statements.
    DeallocateAll,
    /// It reads `currval` or `lastval`.
    LastValue,
    /// It may tell the client the numbers of types.
    LooksUpTypes,
    /// This parameter, counted from 0, has the numbers of types.
    TypeByParameter(usize),
    /// `VACUUM`, `CLUSTER` or `REINDEX`: it changes no rows, and may lock the catalogue.
    Maintenance,
    /// It runs code that nobody has read. The connection is cleaned before another client gets it.
    Taint,
    /// It leaves what can be neither read nor cleaned.
    Lasting,
    /// It was not parsed. Only the server's command tags tell what it did.
    Unparsed,
}

/// What is known of a text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verdict {
    /// What it does to data and to its transaction.
    pub effect: Effect,
    /// What it does to its session, in order.
    pub traces: Vec<Trace>,
    /// Whether it has `$1` or the like.
    pub has_parameters: bool,
    /// Whether other literals might give another verdict.
    pub(crate) literals_matter: bool,
}

impl Verdict {
    pub(crate) fn unparsed() -> Self {
        Verdict {
            effect: Effect::Unknown,
            traces: vec![Trace::Unparsed, Trace::Taint, Trace::Takes],
            has_parameters: false,
            literals_matter: true,
        }
    }
}
