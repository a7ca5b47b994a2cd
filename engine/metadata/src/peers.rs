//! What the nodes say to each other about the metadata log, and the trait that carries it.

use std::fmt::Debug;
use std::io::{self, Cursor};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use openraft::error::{Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse, SnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{EmptyNode, LogId, OptionalSend, Snapshot, SnapshotMeta, Vote};
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Command, Reply};
use synapse_engine_identity::Origin;

use crate::types::{Types, Voter};

/// Carries messages to other nodes.
pub trait Carrier: Debug + Send + Sync + 'static {
    /// Hands a message to [`Metadata::answer`](crate::Metadata::answer) on another node, and returns the answer. The
    /// error says why there is none.
    fn carry(&self, to: Origin, message: Vec<u8>) -> BoxFuture<'_, io::Result<Vec<u8>>>;
}

/// What one node asks of another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Take these entries of the log.
    Append(AppendEntriesRequest<Types>),
    /// Vote for me.
    Vote(VoteRequest<Voter>),
    /// Take this state in place of the log that has led to it.
    State {
        vote: Vote<Voter>,
        meta: SnapshotMeta<Voter, EmptyNode>,
        state: Vec<u8>,
    },
    /// Propose these commands. The leader is asked.
    Propose(Vec<Command>),
    /// Up to where must the log be read, so that the reader knows all that was agreed? The leader is asked.
    Read,
    /// How far does your log go?
    End,
}

/// What the other node answers.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    Appended(AppendEntriesResponse<Voter>),
    Voted(VoteResponse<Voter>),
    Taken(SnapshotResponse<Voter>),
    Proposed(Vec<Reply>),
    ReadUpTo(Option<u64>),
    End(Option<LogId<Voter>>),
    /// It is not the leader, and cannot say now.
    NotLeader,
    /// It cannot take part at present.
    Failed(String),
}

/// A message, and the incarnation that it is for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Letter {
    pub(crate) to: Voter,
    pub(crate) message: Message,
}

pub(crate) fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    postcard::to_stdvec(message).expect("names and numbers always encode")
}

/// The other nodes, as openraft reaches them.
#[derive(Clone, Debug)]
pub(crate) struct Peers(pub(crate) Arc<dyn Carrier>);

impl Peers {
    /// Asks another node. The error says why there is no answer.
    pub(crate) async fn ask(&self, to: Voter, message: Message) -> io::Result<Answer> {
        let answer = self.0.carry(to.0, encode(&Letter { to, message })).await?;
        postcard::from_bytes(&answer).map_err(|error| io::Error::other(format!("its answer cannot be read: {error}")))
    }
}

impl RaftNetworkFactory<Types> for Peers {
    type Network = Peer;

    async fn new_client(&mut self, target: Voter, _: &EmptyNode) -> Peer {
        let peers = self.clone();
        Peer { peers, target }
    }
}

/// One other node.
#[derive(Debug)]
pub(crate) struct Peer {
    peers: Peers,
    target: Voter,
}

type Asked<T, E> = Result<T, RPCError<Voter, EmptyNode, RaftError<Voter, E>>>;

impl Peer {
    async fn ask(&self, message: Message) -> Result<Answer, Unreachable> {
        match self.peers.ask(self.target, message).await {
            Ok(Answer::Failed(why)) => Err(Unreachable::new(&io::Error::other(why))),
            answer => answer.map_err(|error| Unreachable::new(&error)),
        }
    }
}

fn unexpected() -> Unreachable {
    Unreachable::new(&io::Error::other("it gave an unexpected answer"))
}

impl RaftNetwork<Types> for Peer {
    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Asked<AppendEntriesResponse<Voter>, openraft::error::Infallible> {
        let Answer::Appended(response) = self.ask(Message::Append(request)).await? else {
            return Err(unexpected().into());
        };
        Ok(response)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Voter>,
        _: RPCOption,
    ) -> Asked<VoteResponse<Voter>, openraft::error::Infallible> {
        let Answer::Voted(response) = self.ask(Message::Vote(request)).await? else {
            return Err(unexpected().into());
        };
        Ok(response)
    }

    /// States go out whole, by [`full_snapshot`](RaftNetwork::full_snapshot).
    async fn install_snapshot(
        &mut self,
        _: InstallSnapshotRequest<Types>,
        _: RPCOption,
    ) -> Asked<InstallSnapshotResponse<Voter>, openraft::error::InstallSnapshotError> {
        let error = io::Error::other("states are not sent in pieces");
        Err(RPCError::Network(NetworkError::new(&error)))
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote<Voter>,
        snapshot: Snapshot<Types>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Voter>, StreamingError<Types, Fatal<Voter>>> {
        let message = Message::State {
            vote,
            meta: snapshot.meta,
            state: Cursor::into_inner(*snapshot.snapshot),
        };
        let answer = tokio::select! {
            closed = cancel => return Err(closed.into()),
            answer = self.ask(message) => answer?,
        };
        let Answer::Taken(response) = answer else {
            return Err(unexpected().into());
        };
        Ok(response)
    }
}
