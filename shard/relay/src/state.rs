//! Where a session's transaction and its exchange stand.

use std::collections::BTreeMap;
use std::sync::Arc;

use synapse_shard_classify::{Effect, SessionEffect, Verdict};
use synapse_shard_sql::Redirected;

use crate::Problem;
use crate::begin::Deferred;
use crate::commit::Commit;
use crate::names::Shape;
use crate::one_node::RoleWatch;
use crate::rules::AnsweringRules;
use crate::settle::Change;
use crate::spliced::Spliced;
use crate::types::Rows;

/// What `ReadyForQuery` says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum Status {
    /// No transaction block is open.
    #[default]
    Idle = b'I',
    /// A transaction block is open.
    InBlock = b'T',
    /// The open transaction block has failed.
    Failed = b'E',
}

impl Status {
    pub(crate) fn of(ready_for_query: &[u8]) -> Self {
        match ready_for_query {
            b"I" => Status::Idle,
            b"T" => Status::InBlock,
            _ => Status::Failed,
        }
    }
}

/// What a session has ended. Each includes the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ended {
    /// Nothing.
    #[default]
    Nothing,
    /// An exchange.
    Exchange,
    /// An attempt at a transaction, which is repeated.
    Attempt,
    /// A transaction.
    Transaction,
}

/// One attempt at a client's transaction.
#[derive(Debug, Default)]
pub struct Transaction {
    /// The status before its first message.
    pub(crate) from: Status,
    pub(crate) begin: Option<Deferred>,
    pub(crate) repeats: u8,
    /// Whether it may have written on the present connection.
    pub wrote: bool,
    /// Whether it has run a statement that may be a `TRUNCATE`, or a change of the schema.
    pub utility: bool,
    pub(crate) commit: Commit,
    /// Whether it runs on a node that only reads, although the client has asked for the writer. No type of a user passes there.
    pub is_on_replica: bool,
    /// Whether it has to run on the writer's node, although the client has asked for a reader.
    pub reads_on_writer: bool,
    /// Whether another of its connections has state that cannot move.
    pub is_bound_elsewhere: bool,
    pub(crate) roles: RoleWatch,
    pub(crate) rules: AnsweringRules,
    pub(crate) advisory_lock: AdvisoryLock,
    /// Whether it may have moved a sequence otherwise than by a column's default.
    pub(crate) moves_sequences: bool,
    /// Whether it may have changed how literals and names are read. It then shares no statement with other clients.
    pub(crate) reinterprets: bool,
    /// Whether a part of it was rolled back.
    pub(crate) undone: bool,
    pub(crate) changes: BTreeMap<String, Change>,
    /// Whether the server has to be asked what the connection holds.
    pub(crate) pin_in_doubt: bool,
    pub(crate) unnamed_portal: Option<Arc<Verdict>>,
    pub(crate) portals: BTreeMap<Box<[u8]>, Arc<Verdict>>,
}

/// An advisory lock that lasts until the transaction ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AdvisoryLock {
    #[default]
    None,
    Asked,
    /// The client may act on it outside of the database. No answer would show that another one has had it meanwhile.
    Told,
}

impl Transaction {
    /// The verdict on a portal's statement.
    #[must_use]
    pub fn portal(&self, name: &[u8]) -> Option<&Arc<Verdict>> {
        match name.is_empty() {
            true => self.unnamed_portal.as_ref(),
            false => self.portals.get(name),
        }
    }
}

/// What a client sends up to `Sync` or `Query`, and the answers up to `ReadyForQuery`.
#[derive(Clone, Debug, Default)]
pub struct Exchange {
    /// How far it has come.
    pub phase: Phase,
    /// The status that its statements lead to if none fails.
    pub block: Status,
    /// Whether that block is ours. The driver has opened it for a client that has opened none, and ends it with the exchange.
    pub is_implicit: bool,
    /// The endpoint has cancelled its statement. The client gets this error instead.
    pub cancelled_for: Option<Box<Problem>>,
    /// A statement of ours that runs before the server parses anything for the message at the cursor.
    pub before_parse: Option<&'static str>,
    /// The effect of the last statement that it has executed.
    pub last: Option<Effect>,
    pub(crate) session_effects: Vec<SessionEffect>,
    /// The client knows of the changes of its names up to this mark.
    pub(crate) mark: usize,
    pub(crate) query: SimpleQuery,
    /// How often the message at the cursor has had to wait for something that it has asked for itself.
    pub detours: u16,
    /// The shape of a statement that was prepared for the message at the cursor.
    pub(crate) fresh: Option<Shape>,
    /// The types of the parameters of the `Bind` at the cursor, once the server has been asked for them.
    pub(crate) parameters: Option<Vec<u32>>,
    /// What the rows of its `Query` are.
    pub(crate) rows: Rows,
    pub(crate) spliced: Option<Box<Spliced>>,
    /// The text of its `Query`, if that has other calls than the client has sent.
    pub(crate) redirected: Option<Arc<Redirected>>,
    /// When the client gets its answers.
    pub flow: Flow,
    pub(crate) outcome: Outcome,
    pub(crate) quorum: QuorumWait,
    /// Another attempt may go better.
    pub(crate) again: bool,
    /// The command tag that the client gets if the commit succeeds.
    pub owed: Option<Vec<u8>>,
}

impl Exchange {
    /// Whether the next statement would be the first of a transaction, outside of a block.
    #[must_use]
    pub fn is_outside_transaction(&self) -> bool {
        self.block == Status::Idle && self.last.is_none()
    }

    /// Whether the message at the cursor is a `Query` that has begun.
    #[must_use]
    pub fn is_in_query(&self) -> bool {
        self.query == SimpleQuery::Begun
    }

    /// Whether nothing of ours may go before the next statement in its transaction. It may commit by itself, or it is a simple
    /// query, after which PostgreSQL 18 would leave that transaction open.
    pub(crate) fn must_come_first(&self, effect: Effect) -> bool {
        let stays_simple = self.is_in_query() && effect != Effect::Write;
        (effect >= Effect::Utility || stays_simple) && self.is_outside_transaction()
    }
}

/// How far an exchange has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// The client has begun none.
    #[default]
    None,
    /// More messages of the client belong to it.
    Open,
    /// The exchange has failed. Messages are dropped up to its end.
    Skipping,
    /// The exchange's last message is sent.
    Closed,
    /// The transaction is over, and the session's state is being read.
    Settling,
}

/// When the client gets the answers of an exchange.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flow {
    /// At its end, so that it can be repeated unseen.
    #[default]
    Held,
    /// At once: it waits for them before its `Sync`.
    Eager,
    /// At once, and the server reads `CopyData`.
    Copying,
}

/// How far the `Query` at the cursor has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SimpleQuery {
    /// An error now is that of an earlier message, after which a server skips a `Query` too.
    #[default]
    NotBegun,
    /// An error now is its own.
    Begun,
    /// The query has been sent in the extended form, and lacks only its `Sync`.
    Converted,
}

/// What stays of an exchange's statements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// An error would undo all.
    #[default]
    Open,
    /// The exchange has passed a commit or a savepoint.
    PartKept,
    /// The exchange has failed before that.
    Undone,
    /// The exchange has failed after that.
    PartUndone,
}

impl Outcome {
    pub(crate) fn has_failed(self) -> bool {
        matches!(self, Outcome::Undone | Outcome::PartUndone)
    }

    pub(crate) fn after_error(self) -> Self {
        match self {
            Outcome::Open | Outcome::Undone => Outcome::Undone,
            Outcome::PartKept | Outcome::PartUndone => Outcome::PartUndone,
        }
    }
}

/// How the commits of an exchange wait for a quorum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QuorumWait {
    #[default]
    Usual,
    /// The client has asked to cancel. A wait that ends early is not begun again.
    Cancelled,
    /// They do not: it is `VACUUM` or the like.
    Off,
    /// One has returned without a quorum. The client sees no more of the exchange until a quorum has it.
    Missed,
}
