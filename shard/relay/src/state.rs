//! Where a session's transaction and its exchange stand.

use std::collections::BTreeMap;
use std::sync::Arc;

use synapse_shard_classify::{Effect, SessionEffect, Verdict};

use crate::Problem;
use crate::across::Stage;
use crate::aside::Room;
use crate::broadcast::Framing;
use crate::checks::Spliced;
use crate::commit::Commit;
use crate::names::Shape;
use crate::one_node::RoleWatch;
use crate::routing::Routing;
use crate::settle::Change;
use crate::split::{Copying, Splitting};
use crate::types::Rows;

/// What `ReadyForQuery` says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Status {
    #[default]
    Idle = b'I',
    InBlock = b'T',
    Failed = b'E',
}

#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The status before its first message.
    pub(crate) from: Status,
    pub(crate) repeats: u8,
    pub(crate) wrote: bool,
    /// Whether it has run a statement that may be a `TRUNCATE`, or a change of the schema.
    pub(crate) utility: bool,
    pub(crate) commit: Commit,
    /// Whether it runs on a node that only reads, although the client has asked for the writer.
    pub(crate) split: bool,
    /// Whether it has to run on the writer's node, although the client has asked for a reader.
    pub(crate) reads_on_writer: bool,
    pub(crate) routing: Option<Box<Routing>>,
    pub(crate) roles: RoleWatch,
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

impl Transaction {
    /// The verdict on a portal's statement.
    pub(crate) fn portal(&self, name: &[u8]) -> Option<&Arc<Verdict>> {
        match name.is_empty() {
            true => self.unnamed_portal.as_ref(),
            false => self.portals.get(name),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Exchange {
    pub(crate) phase: Phase,
    /// The status that its statements lead to if none fails.
    pub(crate) block: Status,
    /// Whether that block is ours. It joins several cells for a client that has opened none, and ends with the exchange.
    pub(crate) is_implicit: bool,
    /// The endpoint has cancelled its statement. The client gets this error instead.
    pub(crate) cancelled_for: Option<Box<Problem>>,
    /// The statement at the cursor, if its rows go to several cells.
    pub(crate) splitting: Option<Box<Splitting>>,
    /// The same if it needs several cells otherwise.
    pub(crate) across: Option<Box<Stage>>,
    /// What the rows of its last such statement take, until the server has them.
    pub(crate) room: Option<Arc<Room>>,
    pub(crate) copying: Option<Box<Copying>>,
    pub(crate) framing: Framing,
    /// The effect of the last statement that it has executed.
    pub(crate) last: Option<Effect>,
    pub(crate) session_effects: Vec<SessionEffect>,
    /// The client knows of the changes of its names up to this mark.
    pub(crate) mark: usize,
    pub(crate) query: SimpleQuery,
    /// How often the message at the cursor has had to wait for something that it has asked for itself.
    pub(crate) detours: u16,
    /// The shape of a statement that was prepared for the message at the cursor.
    pub(crate) fresh: Option<Shape>,
    /// The types of the parameters of the `Bind` at the cursor, once the server has been asked for them.
    pub(crate) parameters: Option<Vec<u32>>,
    /// What the rows of its `Query` are.
    pub(crate) rows: Rows,
    pub(crate) spliced: Option<Box<Spliced>>,
    pub(crate) flow: Flow,
    pub(crate) outcome: Outcome,
    pub(crate) quorum: QuorumWait,
    /// Another attempt may go better.
    pub(crate) again: bool,
    /// The command tag that the client gets if the commit succeeds.
    pub(crate) owed: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The client has begun none.
    #[default]
    None,
    /// More messages of the client belong to it.
    Open,
    /// It has failed. Messages are dropped up to its end.
    Skipping,
    /// Its last message is sent.
    Closed,
    /// The transaction is over, and the session's state is being read.
    Settling,
}

/// When the client gets the answers of an exchange.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Flow {
    /// At its end, so that it can be repeated unseen.
    #[default]
    Held,
    /// At once: it waits for them before its `Sync`.
    Eager,
    /// The same, and the server reads `CopyData`.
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
    /// It has been sent in the extended form, and lacks only its `Sync`.
    Converted,
}

/// What stays of an exchange's statements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// An error would undo all.
    #[default]
    Open,
    /// It has passed a commit or a savepoint.
    PartKept,
    /// It has failed before that.
    Undone,
    /// It has failed after that.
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
