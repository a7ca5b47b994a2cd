//! Why a task or a request of this crate has failed.

use std::sync::Arc;

use synapse_engine_context::error::Error as LocalError;
use synapse_engine_identity::{InvalidCellName, NodeId, Origin};
use tokio::task::JoinError;
use tokio::time::error::Elapsed;

use crate::health::FROZEN;

/// Why a task or a request has failed. "It" is this node: the asker puts its name before the text.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each has its message")]
pub enum Error {
    /// The server, the journal or a link has failed.
    #[error(transparent)]
    Local(LocalError),
    #[error(transparent)]
    Protocol(synapse_engine_failover::Error),
    /// All that have waited for one reading of the catalogue share its failure.
    #[error(transparent)]
    Catalog(Arc<Error>),
    /// The [`BranchKeeper`](crate::BranchKeeper) or the [`Lender`](crate::Lender) has failed.
    #[error("{0}")]
    Keeper(Box<dyn std::error::Error + Send + Sync>),
    #[error(transparent)]
    Task(JoinError),
    #[error(transparent)]
    TimedOut(Elapsed),
    #[error(transparent)]
    CellName(InvalidCellName),
    #[error("stopping")]
    Stopping,

    /// The daemon says why applications should not use this node.
    #[error("{0}")]
    Unusable(String),
    #[error("refused: the daemon's role lacks pg_monitor")]
    NoMonitor,
    #[error("{}", FROZEN)]
    Frozen,
    #[error("its server does not answer")]
    Silent,
    #[error("capture starts again")]
    CaptureRestarts,
    #[error("{0} waits for its first copy")]
    NotCopied(NodeId),
    #[error("it fetches transactions of {of} from {from}")]
    Fetching { of: NodeId, from: NodeId },
    #[error("{from} no longer has all that is missing of {of}")]
    Pruned { of: Origin, from: NodeId },

    #[error("it is not the writer")]
    NotWriter,
    #[error("roles may have new names that have not arrived yet; hint: `synapsectl status` shows what is behind")]
    NamesOnTheirWay,
    #[error("{0} is no longer the writer")]
    TermOver(NodeId),
    #[error("it could not renew the writer lease")]
    LeaseLapsed,
    #[error(
        "commits on {0} do not wait for a quorum; hint: [endpoint] needs writes = \"one\" and a quorum, and no quorum-degrade-after"
    )]
    NoQuorumCommit(NodeId),
    #[error(
        "refused: {node} is still running `{summary}`; hint: run `synapsectl wait` first, raise --timeout, or use --force"
    )]
    BuildsIndex { node: NodeId, summary: String },
    #[error(
        "its database was set up by an older version, or for another data directory; hint: synapsed --admin-script"
    )]
    OlderSchema,
    #[error("the copy was overtaken by another, or by a failover")]
    CopyOvertaken,
    #[error("transactions were cut off")]
    CutOff,
    #[error("a trigger of {0} would fire for the copied rows")]
    TriggerFires(String),
    #[error("some of its sequences are locked")]
    SequencesLocked,
}

impl<E: Into<LocalError>> From<E> for Error {
    fn from(error: E) -> Self {
        Error::Local(error.into())
    }
}
