//! Why a step of the protocol has failed. Operators read these in `status` and `writer move`.

use std::time::Duration;

use humantime::format_duration;
use synapse_engine_identity::NodeId;

/// Why a step has failed. All are transient: the lease retries, and an operator can repeat a switchover.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each has its message")]
pub enum Error {
    /// A peer, the disk or the server has failed. The host has put that into words.
    #[error("{0}")]
    Host(String),
    #[error("{0} is no member")]
    NoMember(NodeId),
    #[error("{0} does not answer")]
    NoAnswer(NodeId),
    #[error("its metadata log is not open")]
    LogClosed,
    #[error("its metadata log is behind")]
    LogBehind,
    #[error("it has not read its own stream yet")]
    StreamUnread,
    #[error("it lacks transactions of {0}")]
    Lacks(NodeId),
    #[error("{0} is too far behind")]
    Behind(NodeId),

    #[error("it waits for a majority to leave the last writer")]
    NotSealed,
    #[error(
        "a node has just joined or was removed, so the members that answer may lack acknowledged commits; \
         hint: start the members that are down, or remove them"
    )]
    MembersChange,
    #[error(
        "the last commits of {0} could not be undone after another failure, because too few nodes are free of void commits; \
         hint: start the server and the daemon of {0}, or of a writer before it"
    )]
    TooFewIntact(NodeId),
    #[error("too few nodes have the last commits of {0}")]
    NotKept(NodeId),
    #[error("it is undoing the void commits of its last term")]
    Undoing,
    #[error("it has not applied all that the others hold")]
    NotApplied,
    #[error("too few nodes have stored how far its sequences may count")]
    NotReserved,

    #[error("{0} does not write at the moment; `synapsectl writer show` says why")]
    NotWriting(NodeId),
    #[error("no other node can write")]
    NoSuccessor,
    #[error("{node} cannot write: {why}")]
    Unfit { node: NodeId, why: String },
    #[error("capture on {0} is too far behind, so the next writer would miss commits; see `synapsectl status` there")]
    CaptureBehind(NodeId),
    #[error(
        "transactions are still open on {node} after {} ({count}), so it stays the writer; see its pg_stat_activity, and add \
         --force or a longer --timeout",
        format_duration(*.waited)
    )]
    StillOpen {
        node: NodeId,
        waited: Duration,
        count: usize,
    },
    #[error(
        "prepared transactions are still open on {node} after {} ({names}), so it stays the writer; finish them with COMMIT \
         PREPARED or ROLLBACK PREPARED, or add --force and finish them on the server of {node}",
        format_duration(*.waited)
    )]
    StillPrepared {
        node: NodeId,
        waited: Duration,
        names: String,
    },
    #[error(
        "the writer stays, because it cannot copy its unlogged tables to {to}: {why}; hint: empty them or SET LOGGED, give a \
         longer --timeout, or add --force to lose their rows"
    )]
    UnloggedStay { to: NodeId, why: String },
    #[error("refused without --force, because the next writer would lack something: {0}")]
    WouldLack(String),
    #[error("{0} has the lease, and does not write yet")]
    NotWritingYet(NodeId),
}
