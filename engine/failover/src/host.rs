//! What the protocol needs from the node that it runs on.
//!
//! Methods that return no future may be called while [`Memory`] is locked, and must not lock it.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_cluster::terms::{Certain, OwnTerm};
use synapse_engine_cluster::{Command, State};
use synapse_engine_identity::{CellName, NodeId, Origin, VersionVector};
use synapse_engine_replication::{Members, Monotonic};
use synapse_wal_types::Lsn;

use crate::quorum::Reached;
use crate::sequences::Reservation;
use crate::{Answer, Error, Memory, Request};

/// The longest pause between two renewals, two reports, or two looks at the server.
const TICK_MAX: Duration = Duration::from_millis(200);

/// A node.
pub trait Host: Clock + Network + Journal + Server {
    /// Who it is.
    fn me(&self) -> Origin;
    /// Its cell. Lease, terms, quorum and members are that cell's.
    fn cell(&self) -> CellName;
    /// Its configuration.
    fn settings(&self) -> Settings;
    /// The protocol's state. It is lost at a restart.
    fn memory(&self) -> &Memory<Self::Fence>;
}

/// The part of `[endpoint]` that the protocol reads.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// How long a renewal of the lease is valid.
    pub failover_after: Duration,
    /// The wanted size of a quorum; 0 for a majority.
    pub quorum_size: usize,
    /// Whether commits wait until a quorum has applied them, and not only stored them.
    pub awaits_applied: bool,
    /// After this time without a quorum, commits stop waiting.
    pub degrade_after: Option<Duration>,
    /// Of the nodes that are fit, one with the highest becomes the writer.
    pub priority: u16,
    /// The writer hands over to a node with a higher priority that has been fit for so long.
    pub return_after: Option<Duration>,
}

impl Settings {
    /// The pause between two renewals, two reports, or two looks at the server.
    #[must_use]
    pub fn tick(&self) -> Duration {
        (self.failover_after / 10).min(TICK_MAX)
    }
}

/// A monotonic clock.
pub trait Clock {
    /// The present moment.
    fn now(&self) -> Monotonic;
    /// Ends after this time.
    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;
}

/// The other nodes, and the metadata log.
pub trait Network {
    /// The members, as this node knows them.
    fn members(&self) -> Arc<Members>;
    /// How many of them wait for their initial copy.
    fn joining(&self) -> usize;
    /// How many of them are drained.
    fn drained(&self) -> usize;
    /// Whether the link to a member is up. A node is linked to itself.
    fn is_linked(&self, to: Origin) -> bool;
    /// Has [`witness::answer`](crate::witness::answer) run on a member, perhaps this one.
    fn send(&self, to: Origin, request: &Request, limit: Duration) -> impl Future<Output = Result<Answer, Error>>;
    /// This node's copy of the metadata log, once it is open.
    fn agreed(&self) -> Option<Arc<State>>;
    /// Ends when that has changed since this call.
    fn until_agreed(&self) -> impl Future<Output = ()>;
    /// The leader of the metadata log.
    fn leader(&self) -> Option<NodeId>;
    /// Proposes a command. After an error it may still take effect.
    fn agree(&self, command: Command) -> impl Future<Output = Result<(), Error>>;
    /// Makes this node's copy of the metadata log durable.
    fn remember(&self) -> impl Future<Output = Result<(), Error>>;
}

/// The transactions that this node stores and applies.
pub trait Journal {
    /// Whether the journal holds all that this node has shipped before its start.
    fn has_own_stream(&self) -> bool;
    /// The last transaction of each origin in the journal. A removed node counts until every member has all that it left.
    fn holds(&self) -> VersionVector;
    /// Up to where a member's transactions are applied by all, and gone from the journal.
    fn pruned(&self, origin: Origin) -> Result<Lsn, Error>;
    /// Brings into the journal what `from` holds. The transactions of `from` itself come over its link.
    fn fetch(&self, from: NodeId, wanted: &VersionVector) -> impl Future<Output = Result<(), Error>>;
    /// Waits a moment for a member's stream to reach `until`. Returns how far it is durable.
    fn make_durable(&self, origin: Origin, until: Lsn) -> impl Future<Output = Result<Lsn, Error>>;
    /// What a query here sees, with this node's own transactions as far as they are captured.
    fn applied(&self) -> VersionVector;
    /// Ends when these transactions are applied, or are lost with removed nodes.
    fn until_applied(&self, wanted: &VersionVector) -> impl Future<Output = ()>;
    /// The latest reservation that this node has stored.
    fn reservation(&self) -> impl Future<Output = Result<Arc<Reservation>, Error>>;
    /// Stores a reservation durably, unless a later one is stored.
    fn keep_reservation(&self, reservation: Arc<Reservation>) -> impl Future<Output = Result<(), Error>>;
    /// This node's last term, until its void commits are undone. It outlives a restart.
    fn own_term(&self) -> Option<OwnTerm>;
    /// Ends when there is none.
    fn until_undone(&self) -> impl Future<Output = ()>;
    /// Makes the commits of this term provisional, if the node is set up for that.
    fn mark_commits(&self, epoch: u64) -> impl Future<Output = Result<(), Error>>;
    /// Tells the applier of a new epoch.
    fn note_epoch(&self, epoch: u64);
}

/// This node's PostgreSQL, and its clients.
pub trait Server {
    /// What stands between clients and the server during one term.
    type Fence: Fence;

    /// Whether this node can write.
    fn fitness(&self) -> Fitness;
    /// Whether the server has given no sign of life for a while. It may be frozen.
    fn is_silent(&self) -> bool;
    /// Why it has failed for a while to apply a transaction or a setting. It is a successor only if no other node can be.
    fn lag(&self) -> Option<String>;
    /// A fence that no client knows yet.
    fn new_fence(&self) -> Self::Fence;
    /// Whether the server has run without a crash since the fence was made.
    fn has_run_since(&self, fence: &Self::Fence) -> bool;
    /// Tells the endpoints that a fence has changed.
    fn announce(&self);
    /// Ends the sessions of readers. New ones begin when the node has no void commits.
    fn end_reads(&self);
    /// Lets commits return up to these positions. Those up to `certain` can no longer become void.
    fn release(&self, told: Reached, durable: Lsn, certain: Option<Certain>);
    /// All that has committed here by now.
    fn position(&self) -> impl Future<Output = Result<VersionVector, Error>>;
    /// The transactions that can commit without a connection.
    fn unfinished(&self) -> impl Future<Output = Result<Unfinished, Error>>;
    /// Takes over from these nodes what is no transaction, as far as they answer: their passwords.
    fn take_over(&self, from: Vec<Origin>) -> impl Future<Output = ()>;
    /// Has the server's sequences go on above the stored reservation.
    fn take_sequences(&self, epoch: u64) -> impl Future<Output = Result<(), Error>>;
    /// What this server has, and a successor that has applied all would still lack. Each is a sentence with a way out.
    fn lacking_on(&self, to: Origin) -> impl Future<Output = Result<Vec<String>, Error>>;
    /// Copies to a successor what only this server has: unlogged rows. The fence is closed and empty. It is shut before
    /// the copy counts, because a write would outdate that.
    fn give_unlogged(&self, to: Origin, epoch: u64, fence: &Self::Fence) -> impl Future<Output = Result<(), Error>>;
    /// Discards unlogged rows, unless they are the copy from the writer of that epoch, who was the last.
    fn discard_outdated(&self, last_epoch: u64) -> impl Future<Output = Result<(), Error>>;
}

/// The way of the writer's clients to its server.
pub trait Fence: Clone {
    /// Statements pass until this moment, and wait after it.
    fn hold_until(&self, until: Monotonic);
    /// Whether statements pass now.
    fn is_held(&self) -> bool;
    /// Refuses new transactions, or takes them again.
    fn set_closing(&self, closing: bool);
    /// From now on nothing passes, in either direction.
    fn shut(&self);
    /// Ends when it is shut.
    fn until_shut(&self) -> impl Future<Output = ()>;
    /// How many connections go through it.
    fn connections(&self) -> usize;
    /// Ends when there are none.
    fn until_empty(&self) -> impl Future<Output = ()>;
}

/// Whether a node can write. Each has the reason, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fitness {
    /// It can.
    Fit,
    /// Writes fail or wait. The node is the writer only while no other is fit, because readers need a writer too.
    Impaired(String),
    /// It may stay the writer, and must not become it.
    Unfit(String),
    /// It cannot be the writer.
    Unable(String),
}

impl Fitness {
    /// Why the node is not fit.
    #[must_use]
    pub fn why(self) -> Option<String> {
        match self {
            Fitness::Fit => None,
            Fitness::Impaired(why) | Fitness::Unfit(why) | Fitness::Unable(why) => Some(why),
        }
    }
}

/// Transactions that outlive their client's connection.
#[derive(Clone, Debug, Default)]
pub struct Unfinished {
    /// The names given to `PREPARE TRANSACTION`.
    pub prepared: Vec<String>,
    /// Whether a provisional commit is under way.
    pub is_committing: bool,
}
