//! One node: a server, a disk, and the thin shell that runs the kernel between them.

mod again;
mod apply;
mod ask;
mod capture;
mod decide;
mod deliver;
mod exact;
pub(crate) mod exclusion;
mod job;
mod late;
mod live;
mod made;
pub(crate) mod mender;
mod orphans;
mod parts;
mod ship;
pub(crate) mod steps;
mod tell;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use synapse_engine_change::Block;
use synapse_engine_cluster::State;
use synapse_engine_identity::Origin;
use synapse_engine_plan::Path;
use synapse_engine_replication::{Kernel, Members, MemoryOverflow};
use synapse_wal_types::Lsn;

use crate::app::App;
use crate::disk::Disk;
use crate::joined::{DownUntil, Process, Terms};
use crate::postgres::{Answer, Migrated, Server, SessionId, SqlState};
use crate::schedule::Micros;
pub(crate) use again::Again;
pub(crate) use ask::Told;
pub(crate) use job::Job;
pub(crate) use mender::{Mending, Rule};
pub(crate) use parts::Cursor;
pub(crate) use tell::Question;

/// The owner of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    App(usize),
    Apply,
    Barrier,
    Mender,
    /// A task of the joined world, which waits for the answer.
    Task,
    /// Its client has died, and the server has not noticed yet.
    Gone,
}

/// One node.
pub(crate) struct Node {
    pub(crate) origin: Origin,
    pub(crate) server: Server,
    pub(crate) server_up: bool,
    /// Counts the starts of the server.
    pub(crate) life: u32,
    /// Counts the engine's runs and its losses of the server.
    pub(crate) run: u32,
    pub(crate) daemon: Option<Daemon>,
    pub(crate) disk: Disk,
    pub(crate) owners: BTreeMap<SessionId, Owner>,
    /// Apply sessions of an earlier run that the server has not ended yet.
    pub(crate) orphans: Vec<SessionId>,
    pub(crate) statements: u64,
    /// Own transactions whose stamps must be durable before they leave.
    pub(crate) unsafe_to_send: BTreeSet<Lsn>,
    /// Statements that the side session still has to run.
    pub(crate) barrier_script: std::collections::VecDeque<crate::postgres::Statement>,
    pub(crate) capture_lag: u64,
    /// How long an apply session's statement typically takes to reach the server.
    pub(crate) apply_typical: u64,
    pub(crate) apps: Vec<App>,
    /// Values that this node sent to peers that asked for rows.
    pub(crate) told: BTreeSet<u64>,
    /// The members of the cluster, as far as the node has learned.
    pub(crate) members: Arc<Members>,
    /// The agreed state, as far as the node has learned.
    pub(crate) agreed: State,
    /// Its share of each sequence.
    pub(crate) place: Option<u16>,
    /// How many commands of the metadata log it has learned.
    pub(crate) learned: usize,
    /// Whether it left in an orderly way.
    pub(crate) drained: bool,
    /// Whether it was removed. It does nothing any more then.
    pub(crate) gone: bool,
    /// Answers that tasks have not taken yet.
    pub(crate) answers: BTreeMap<SessionId, Result<Answer, SqlState>>,
    pub(crate) terms: Terms,
    pub(crate) process: Process,
    pub(crate) down_until: DownUntil,
}

/// The state that is lost with the engine's process.
pub(crate) struct Daemon {
    pub(crate) phase: Phase,
    pub(crate) kernel: Kernel<MemoryOverflow>,
    /// The state of [`Table::Grown`](crate::postgres::Table::Grown) when the engine last read the catalogue.
    pub(crate) migrated: Migrated,
    /// When to try again after a definite stop.
    pub(crate) again_at: Micros,
    /// How far the walsender has sent.
    pub(crate) sent: Lsn,
    /// The walsender hangs here, unnoticed, until its server crashes.
    pub(crate) read_until: Lsn,
    pub(crate) apply: SessionId,
    pub(crate) barrier: SessionId,
    pub(crate) mender: SessionId,
    pub(crate) mending: Option<Mending>,
    /// Values to send again. The mender's session does this between two entries.
    pub(crate) again: Again,
    pub(crate) job: Option<Job>,
    /// Rows that others refer to. The next batch of the origin keeps their content before it deletes them.
    pub(crate) kept: BTreeMap<Origin, BTreeSet<u64>>,
    pub(crate) next_barrier: u64,
    pub(crate) next_ask: u64,
    pub(crate) syncing: bool,
    /// Whether the journal has reached its limit. Transactions are then stamped and noted, and read again later.
    pub(crate) full: bool,
    /// Transactions of which only some parts have arrived. A start of the engine drops these parts.
    pub(crate) unfinished: BTreeMap<Origin, parts::Unfinished>,
    /// A local transaction whose stamp depends on more than the stream. Capture waits until it is durable.
    pub(crate) stamped: Option<Rc<Block>>,
    /// Re-checks that are committed and whose marker has not been read.
    pub(crate) rechecked: Vec<Lsn>,
    /// How many transactions of one origin are merged at most. After a failure it is one.
    pub(crate) merge_max: usize,
    /// How the next batch applies rows that may exclude each other.
    pub(crate) path: Path,
    /// A barrier that timed out. It has to be read before the next verdict.
    pub(crate) read_first: Option<u64>,
}

/// The state of the start sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// A crash took from the journal transactions that are applied here. The node captures and ships until peers have
    /// sent them again.
    Lacking,
    /// A barrier was emitted; nothing is applied before it is read.
    Reading(u64),
    Running,
}
