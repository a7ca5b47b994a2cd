//! Why the work of cells cannot go on, in words for an operator.

use std::time::Duration;

use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_membership::{Malformed, Unanswered};
use synapse_engine_policies::set::SetError;
use synapse_shard_control::Answer;
use synapse_shard_map::{Error as MoveError, ShardSet};
use synapse_shard_twophase::PreparedBranch;

use crate::points::archive::ArchiveError;

/// Why a step has failed. "It" is the node, the move or the transaction that the caller names.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each has its message")]
pub enum Error {
    /// This node's server, its journal or its term has failed.
    #[error(transparent)]
    Node(synapse_engine_writer::Error),
    #[error(transparent)]
    Move(MoveError),
    #[error(transparent)]
    Change(ChangeError),
    #[error(transparent)]
    Peer(Unanswered),
    #[error("cannot read a peer's message: {0}")]
    Malformed(Malformed),
    /// An operator has to change this first. Plans list such texts.
    #[error("{0}")]
    Obstacle(String),
    #[error("{0}")]
    Archive(ArchiveError),
    /// A number, a name or a text cannot be converted.
    #[error("{0}")]
    Value(Box<dyn std::error::Error + Send + Sync>),

    // Nodes and cells.
    #[error("in cell {0}: {1}")]
    InCell(CellName, Box<Error>),
    #[error("{0} does not write at the moment")]
    NotWriting(NodeId),
    #[error("no node writes; hint: `synapsectl writer show --via NODE` asks a node of that cell")]
    NoWriter,
    #[error("a process of its server does not answer")]
    Hung,
    #[error("it does not know {0}; hint: try again if its daemon has just started")]
    Stranger(Origin),
    #[error("{0} is in another cell")]
    OtherCell(Origin),
    #[error("a row is larger than 1 GB as text; hint: make it smaller")]
    RowTooLarge,
    #[error("its database has the placement of cell {found}; hint: copy this node from another one of cell {own}")]
    ForeignPlacement { found: CellName, own: CellName },
    #[error("cell {0} does not follow the schema of main; hint: synapsectl cell add {0}")]
    NotAdded(CellName),
    #[error("{schema}.{table}: {error}")]
    Policy {
        schema: String,
        table: String,
        error: Box<SetError>,
    },
    #[error("{0} has changed; hint: try again")]
    IndexChanged(String),

    // Loans.
    #[error("its spare numbers are being recalled")]
    SparesMoving,

    // Moves.
    #[error("it was cancelled")]
    Cancelled,
    #[error("the switch took more than {} s; hint: `synapsectl status` in both cells", .0.as_secs())]
    SwitchTooLong(Duration),
    #[error(
        "{0} has rows of these shards already; hint: save them, and delete them under SET session_replication_role = replica"
    )]
    HasRows(String),
    #[error("{0}: {1}; hint: a move needs every node of both cells")]
    OnMember(NodeId, Box<Error>),
    #[error("it has waited too long for {0}")]
    WaitedTooLong(String),
    #[error(
        "its writer has inherited a transaction in several cells that has not ended; \
            hint: `synapsectl cell settle` shows it"
    )]
    InheritedBranch,
    #[error("a transaction in several cells does not end there; hint: `synapsectl cell settle` shows it")]
    BranchOpen,
    #[error("the server exported no snapshot")]
    NoSnapshot,
    #[error("the server has ended the stream")]
    StreamEnded,
    #[error("a sharded table was changed during the move; hint: move again")]
    TableChanged,
    #[error("{0}; hint: move again")]
    Unmovable(ChangeError),

    // Tables.
    #[error("{0} is not replicated, or has no fit key; hint: `synapsectl table list` says why")]
    UnfitTable(String),
    #[error("{0} is not sharded here")]
    NotSharded(String),
    #[error("the copy of {0} lacks a row; hint: do not change shard keys with triggers disabled, and move again")]
    RowMissing(String),
    #[error(
        "{0}: {1}; hint: the server's log has the row. If two cells have one key, change it in one of them. If it breaks a \
         NOT VALID constraint, correct it or drop that"
    )]
    RowRefused(String, Box<synapse_engine_statements::Error>),

    // Rebalancing.
    #[error("synapse.balance cannot be read: {0}")]
    Balance(serde_json::Error),
    #[error("no cell serves the shards {0}; hint: try again when `synapsectl cell list` shows no move")]
    Unserved(ShardSet),
    #[error("the move of shards {shards} was undone: {why}")]
    Undone { shards: ShardSet, why: String },
    #[error("{0} runs an earlier version, which does not keep the homes of shards; hint: upgrade it")]
    WithoutHomes(NodeId),

    // Distributed transactions.
    #[error("cell {0} does not answer: {1}")]
    CellSilent(CellName, Box<Error>),
    #[error("{0} cannot be written: {1}")]
    NotWritten(PreparedBranch, Box<Error>),
    #[error("cell {0} has a writer, and decides this transaction itself")]
    DecidesItself(CellName),
    #[error("the last transactions of {0} have not arrived")]
    RemovedLags(NodeId),
    #[error("{0} has not applied the transactions of its cell yet")]
    NotApplied(NodeId),
    #[error("only {0} knows whether it has committed a change of the schema, so start it again or remove it ({1})")]
    OnlyNodeKnows(NodeId, Box<Error>),
    #[error("its outcome has not arrived")]
    OutcomeLate,
    #[error("its changes are still being read")]
    StillReading,
    #[error("only the writer of main evens digests")]
    NotMain,
    #[error("it has stopped reading parts")]
    NotReading,
    #[error("the stream has not described a table")]
    Undescribed,
    #[error("its schema synapse is of an earlier version")]
    OlderSchema,
    #[error("its carrier waits for the quorum")]
    CarrierInDoubt,
    #[error("it has lost its carrier")]
    CarrierLost,
    #[error("the peers may have {0} already, so it can only commit")]
    Carried(PreparedBranch),
    #[error("it has got no carrier")]
    NoCarrier,
    #[error("its changes cannot be read: {0:?}")]
    Unreadable(Box<Answer>),
    #[error("one of its tables is no longer sharded, or has another name")]
    TableGone,
    #[error("it has rows of shards that this cell does not serve")]
    ForeignRows,

    // Restore points.
    #[error("its writer has changed")]
    WriterChanged,
    #[error("a part does not commit; hint: `synapsectl cell settle` shows it")]
    BranchUncommitted,
    #[error("the point took more than {} s", .0.as_secs())]
    HeldTooLong(Duration),
    #[error("shards are between two cells")]
    InTransit,
    #[error("shards are between two cells; hint: `synapsectl cell list` shows them")]
    PointInTransit,
    #[error(
        "no node of cell {0} is up to date, archives and has a backup; hint: give one an [archive], and run `synapsectl backup take` there"
    )]
    NoArchive(CellName),
    #[error("the node is stopping")]
    Stopping,
    /// Each member of a cell has failed.
    #[error("{}", of_each(.0))]
    NoMember(Vec<(NodeId, Error)>),
}

/// Why a change of a logical stream cannot be written elsewhere.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each has its message")]
pub enum ChangeError {
    #[error("a sharded table was changed or truncated")]
    TableChanged,
    #[error("a row of {0} has got another shard key")]
    KeyChanged(String),
    #[error("a shard key of {0} cannot be read")]
    KeyUnreadable(String),
    #[error("the stream lacks the key of a row of {0}")]
    KeyMissing(String),
    #[error("one transaction has changed more than 64 MB of the rows of child tables")]
    TooManyChildren,
}

impl Error {
    pub(crate) fn value(error: impl std::error::Error + Send + Sync + 'static) -> Self {
        Error::Value(Box::new(error))
    }
}

impl<E: Into<synapse_engine_writer::Error>> From<E> for Error {
    fn from(error: E) -> Self {
        Error::Node(error.into())
    }
}

fn of_each(errors: &[(NodeId, Error)]) -> String {
    Vec::from_iter(errors.iter().map(|(node, error)| format!("{node}: {error}"))).join("; ")
}
