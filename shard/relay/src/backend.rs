//! What one server connection has, and which answers it owes.

use std::collections::{HashMap, VecDeque};

use synapse_shard_buffers::remove;
use synapse_shard_classify::CustomNames;

use crate::inspect::Inspection;
use crate::kept::Kept;
use crate::names::{Description, Shape};
use crate::types::Rows;
use crate::wire::{FromClient, put};
use crate::{Problem, Settings, Vouch};

/// Knows the prepared transactions of the other nodes.
pub trait FindPrepared: std::fmt::Debug + Send + Sync {
    /// The server has said in this message that a prepared transaction does not exist. Returns the error to give instead.
    fn find(&self, message: &str) -> Option<Problem>;
}

/// The state of a server connection. It outlives its clients.
#[derive(Debug, Default)]
pub struct Backend {
    pub(crate) outgoing: Vec<u8>,
    /// How many of these bytes the server has taken.
    taken: usize,
    /// The server's latest `ParameterStatus` for each setting.
    pub reported: Settings,
    /// Whether its commits ask to be provisional.
    pub provisional: bool,
    /// Whether a trigger on the server does that for the present transaction.
    pub(crate) marks_commits: bool,
    /// Whether it may have a rule on a temporary table, which the catalogue leaves out if another table has that name.
    pub(crate) may_have_own_rule: bool,
    /// Whether its node is one of several.
    pub has_peers: bool,
    /// Whether its node reserves the numbers of sequences.
    pub reserves: bool,
    /// Where else a prepared transaction may be.
    pub other_nodes: Option<Box<dyn FindPrepared>>,
    /// `None` if its node takes no client's address.
    pub vouch: Option<Box<dyn Vouch>>,
    /// Whether it has been told that of its present client.
    pub(crate) is_vouched: bool,
    /// What it had reported when `settings` was last known to be complete.
    pub(crate) baseline: Settings,
    /// What was set since it was opened.
    pub(crate) settings: Settings,
    /// The custom settings that may exist on it. No statement cleans that.
    pub(crate) customs: CustomNames,
    pub(crate) prepared: HashMap<Box<[u8]>, Prepared>,
    pub(crate) kept: Kept,
    /// The prepared statements that only occupy a name of a client.
    pub(crate) stand_ins: Vec<Box<[u8]>>,
    /// Counts uses of statements.
    pub(crate) uses: u64,
    /// Whether the unnamed statement is that of the present client.
    pub(crate) has_unnamed: bool,
    /// Its calls that go to the schema `synapse`.
    pub(crate) unnamed_redirects: u64,
    pub(crate) expected: VecDeque<Expected>,
    /// Whether the server has been told to send all that it owes.
    pub(crate) flushed: bool,
    /// The beginning of a message.
    pub(crate) partial: Vec<u8>,
    /// How many bytes of a large message are still to be passed on.
    pub(crate) passing: usize,
    pub(crate) last_client: u64,
    /// Whether it had a turn before this one.
    pub(crate) was_used: bool,
    /// The last client that may have drawn from a sequence, and how often it had by then. `None` if `currval` has no value.
    pub(crate) last_draw: Option<(u64, u64)>,
    pub(crate) taint: Taint,
    /// The [`Relay::meaning`](crate::Relay::meaning) by which a function has looked its types up. No statement cleans that.
    pub(crate) types_for: Option<u64>,
    /// The version of the catalogue at its last answer.
    catalog: u64,
    pub(crate) inspection: Option<Box<Inspection>>,
    /// Whether this turn may have left what no inspection finds.
    pub(crate) has_run_opaque_code: bool,
    pub(crate) pin: Pin,
    pub(crate) migration: Migration,
    /// Whether [`Backend::abandon`] was called.
    pub is_abandoned: bool,
}

/// Migration tools take an advisory lock, and then change the schema.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Migration {
    #[default]
    None,
    Locked,
    Running,
}

#[derive(Debug)]
pub(crate) struct Prepared {
    /// `None` if the server may lack it, or has it in an outdated form.
    pub(crate) shape: Option<Shape>,
    pub(crate) used: u64,
}

/// What has to be cleaned before another client gets a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Taint {
    #[default]
    None,
    State,
    /// Its cached plans too.
    Plans,
}

/// Whether a connection holds something for its client that no other connection could.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pin {
    #[default]
    Free,
    /// Until the client gives it up.
    Held,
    /// Until the client leaves.
    Lasting,
}

#[derive(Debug)]
pub(crate) struct Expected {
    pub(crate) answer: Answer,
    /// The client's names go back to this mark if the message fails.
    pub(crate) mark: usize,
}

/// What to do with the answer to one message.
#[derive(Debug)]
pub(crate) enum Answer {
    /// The answer goes to the client.
    Passed,
    /// Only an error goes to the client.
    Hidden,
    /// The answer to `DISCARD SEQUENCES`. Only an error goes to the client.
    Discarded,
    /// The answer to the `Parse` of a statement that the connection keeps. Only an error goes to the client.
    Kept,
    /// An answer to the `BEGIN` that the relay has deferred.
    Begin,
    /// The description of a statement, with what has come so far.
    Shape(Shape, Box<Description>),
    /// The description of a statement whose parameters may need a translation.
    Parameters,
    /// The description of a portal whose rows may need one.
    Portal(Rows),
    /// The description of a `Query` that was sent in the extended form.
    Columns,
    /// Its rows. The command tag waits for the commit.
    Rows,
    /// The answer goes to [`Driver::take_answer`](crate::Driver::take_answer).
    ForDriver,
    /// The transaction's id.
    CommitId,
    /// An error that was provoked. The client gets this one in its place.
    Refusal(Box<Problem>),
    /// All up to `ReadyForQuery` goes to the client.
    Ready,
    /// All up to `ReadyForQuery` answers a query of ours.
    InternalQuery(InternalQuery),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InternalQuery {
    /// Puts the client's settings in force.
    Apply,
    /// Changes a setting that the client has not asked to change, or changes it back.
    Restore,
    /// Reads the sources that the catalogue may lack.
    NewCode,
    /// Reads the settings that code has changed.
    Inspect,
    /// Reads what a transaction has left.
    ReadBack,
    /// Waits for the quorum that a commit has not waited for.
    Confirm,
    /// Notes the roles before a statement that may change them.
    WatchRoles,
    /// Tells the other nodes what a transaction has done to roles or sequences.
    Tell,
    /// Fails if the next statement would read a setting that another client has left.
    Unset,
    /// Looks for a rule that answers a write with rows.
    Rules,
    /// May give the client a warning.
    Warn,
    /// Opens a failed transaction in place of one that was lost.
    Abort,
    /// Rolls back a transaction that belongs on another server.
    Leave,
}

impl Backend {
    /// The state of a new connection. A `login` event trigger may have run on it.
    #[must_use]
    pub fn opened() -> Self {
        Backend {
            taint: Taint::Plans,
            ..Backend::default()
        }
    }

    /// What is to be sent to the server.
    #[must_use]
    pub fn output(&self) -> &[u8] {
        &self.outgoing[self.taken..]
    }

    /// So many bytes of it have been sent. Moving the rest up after each piece would take quadratic time for a large message.
    pub fn sent(&mut self, count: usize) {
        self.taken += count;
        if 2 * self.taken >= self.outgoing.len() {
            remove(&mut self.outgoing, std::mem::take(&mut self.taken));
        }
    }

    /// Returns whether the catalogue has changed. What the older one has called clean may have run code that it lacked.
    pub fn follow_catalog(&mut self, version: u64) -> bool {
        let has_changed = std::mem::replace(&mut self.catalog, version) != version;
        if has_changed {
            self.taint = Taint::Plans;
        }
        has_changed
    }

    /// Whether only its present client can use it.
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.pin != Pin::Free
    }

    /// Whether its client is in the middle of a migration. A switchover waits for that as for a transaction.
    #[must_use]
    pub fn is_migrating(&self) -> bool {
        self.is_pinned() && self.migration == Migration::Running
    }

    /// Whether the connection only reads.
    #[must_use]
    pub fn is_reader(&self) -> bool {
        self.reported.get("in_hot_standby") == Some(b"on")
    }

    /// Whether the server owes an answer.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        !self.expected.is_empty() || !self.partial.is_empty()
    }

    /// Tells the server to send all that it owes.
    pub fn flush(&mut self) {
        if !std::mem::replace(&mut self.flushed, true) {
            put(&mut self.outgoing, FromClient::Flush, &[]);
        }
    }

    /// Each prepared statement is prepared again before its next use.
    pub fn outdate_statements(&mut self) {
        for prepared in self.prepared.values_mut() {
            prepared.shape = None;
        }
        self.kept.forget();
    }

    /// Whether all answers are in. If not, they are asked for.
    pub(crate) fn is_drained(&mut self) -> bool {
        if self.is_busy() {
            self.flush();
        }
        !self.is_busy()
    }

    pub(crate) fn internal_query(&mut self, internal_query: InternalQuery, sql: &str) {
        put(&mut self.outgoing, FromClient::Query, &[sql.as_bytes(), b"\0"]);
        self.expect(Answer::InternalQuery(internal_query));
        self.has_unnamed = false;
    }

    /// The server owes this answer to a message of ours, whose failure takes none of the client's names back.
    pub(crate) fn expect(&mut self, answer: Answer) {
        let mark = usize::MAX;
        self.expected.push_back(Expected { answer, mark });
    }
}
