//! The recovery target, and the WAL record at which recovery has to stop for it.
//!
//! A [`Target`] is what the user asks for. A [`Search`] finds the last record that recovery has to replay, by the
//! same rules as PostgreSQL's `recoveryStopsBefore` and `recoveryStopsAfter` (`access/transam/xlogrecovery.c`). It
//! uses the notes of the archived WAL, and reads only the WAL of the frames that they point to. The server is then
//! told to stop *after* that record. For this it needs no later WAL. A target that was found here therefore cannot
//! fail in the server with "recovery ended before configured recovery target was reached".

use std::fmt;

use derive_more::Display;
use serde::Serialize;
use synapse_wal_types::{Lsn, PgTimestamp, Xid};

mod moment;
mod scan;
mod search;

pub use moment::{InvalidMoment, Moment};
pub use scan::ended;
pub use search::{Ask, Outcome, Search};

/// Where recovery is to stop: the settings `recovery_target_…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// At the last record of the archive.
    Latest,
    /// As soon as the backup is consistent.
    Immediate,
    /// At a position.
    Lsn(Lsn, Side),
    /// At a time, compared with the commit times in the WAL, which come from the server's clock.
    Time(PgTimestamp, Side),
    /// At the end of a transaction, given by its top-level number; for a prepared transaction,
    /// by that transaction's own number.
    Xid(Xid, Side),
    /// At a restore point of this name (`pg_create_restore_point`), in the server's encoding; if
    /// there are several, at the first.
    Name(Vec<u8>),
}

/// Whether the record that the target names is itself recovered (`recovery_target_inclusive`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Side {
    /// Stop after it.
    #[default]
    Inclusive,
    /// Stop before it.
    Exclusive,
}

/// Where a recovery stops.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stop {
    /// The start of the last record that is recovered: the `recovery_target_lsn` to set, with
    /// `recovery_target_inclusive = on`.
    pub last: Lsn,
    /// The end of that record: everything before this position is recovered, and nothing after it.
    pub end: Lsn,
    /// What stands at that position.
    pub landmark: Landmark,
}

/// What is in the WAL where a recovery stops. It is printed as in the server's log.
#[derive(Clone, Debug, PartialEq, Eq, Display)]
pub enum Landmark {
    /// The end of this transaction is the first record that is not recovered.
    #[display("before {_0}")]
    Before(Ended),
    /// The end of this transaction is the last record that is recovered.
    #[display("after {_0}")]
    After(Ended),
    /// A restore point that was made at this time.
    #[display("at the restore point of {}", Moment(*_0))]
    Point(PgTimestamp),
    /// A position that was asked for.
    #[display("at the position asked for")]
    Position,
    /// The last record of the archive.
    #[display("at the last record of the archive")]
    End,
}

/// The end of a transaction. It is printed as in the server's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display)]
#[display("{verdict} of transaction {xid}, time {}", Moment(*time))]
pub struct Ended {
    /// Its number; for a prepared transaction, that transaction's own number.
    pub xid: Xid,
    /// When it ended, by the clock of the server that ran it.
    pub time: PgTimestamp,
    /// Whether it was committed or aborted.
    pub verdict: Verdict,
}

/// How a transaction ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// It was committed.
    #[display("commit")]
    Commit,
    /// It was aborted.
    #[display("abort")]
    Abort,
}

/// The target in words: `time 2026-12-17 15:18:00+00`, `before transaction 745`.
impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let before = |side: &Side| match side {
            Side::Inclusive => "",
            Side::Exclusive => "before ",
        };
        match self {
            Target::Latest => f.write_str("the end of the archive"),
            Target::Immediate => f.write_str("the end of the backup"),
            Target::Lsn(lsn, side) => write!(f, "{}position {lsn}", before(side)),
            Target::Time(time, side) => write!(f, "{}time {}", before(side), Moment(*time)),
            Target::Xid(xid, side) => write!(f, "{}transaction {xid}", before(side)),
            Target::Name(name) => write!(f, "restore point \"{}\"", String::from_utf8_lossy(name)),
        }
    }
}
