//! What the nodes say to each other about the metadata log, and the trait that carries it.
//!
//! Nodes of earlier releases read these messages, and postcard goes by position. So a type of openraft is in a message
//! only while it has the layout of openraft 0.9.

use std::fmt::Debug;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse};
use openraft::{EmptyNode, OptionalSend};
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::{Command, Reply};
use synapse_engine_identity::Origin;

use crate::types::{LogId, Snapshot, SnapshotMeta, Types, Vote, Voter};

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
    Vote { vote: Vote, last: Option<LogId> },
    /// Take this state in place of the log that has led to it.
    State {
        vote: Vote,
        meta: SnapshotMeta,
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
    Appended(Appended),
    Voted(VoteResponse<Types>),
    Taken(SnapshotResponse<Types>),
    Proposed(Vec<Reply>),
    ReadUpTo(Option<u64>),
    End(Option<LogId>),
    /// It is not the leader, and cannot say now.
    NotLeader,
    /// It cannot take part at present.
    Failed(String),
}

/// What became of entries.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Appended {
    All,
    /// No node says this. It keeps the numbers of the others.
    UpTo(Option<LogId>),
    /// The log lacks the entry before them.
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<Types>> for Appended {
    fn from(result: AppendResult<Types>) -> Self {
        match result {
            Ok(_) => Appended::All,
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        }
    }
}

/// A message, and the incarnation that it is for.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Letter {
    pub(crate) to: Voter,
    pub(crate) message: Message,
}

pub(crate) fn encode<T: Serialize>(message: &T) -> Vec<u8> {
    postcard::to_vec(message).expect("names and numbers always encode")
}

/// The other nodes, as openraft reaches them.
#[derive(Clone, Debug)]
pub(crate) struct Peers(pub(crate) Arc<dyn Carrier>);

impl Peers {
    /// Asks another node. The error says why there is no answer.
    pub(crate) async fn ask(&self, to: Voter, message: Message) -> io::Result<Answer> {
        let answer = self.0.carry(to.0, encode(&Letter { to, message })).await?;
        postcard::from_bytes(&answer).map_err(|error| io::Error::other(format!("its answer cannot be read: {error:?}")))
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

impl Peer {
    /// openraft leaves the time limits to us, and sends no heartbeat while the one before is unanswered.
    async fn ask(&self, message: Message, option: &RPCOption) -> Result<Answer, RPCError<Types>> {
        match tokio::time::timeout(option.hard_ttl(), self.peers.ask(self.target, message)).await {
            Ok(Ok(Answer::Failed(why))) => Err(Unreachable::from_string(why).into()),
            Ok(answer) => answer.map_err(|error| Unreachable::new(&error).into()),
            // This error is not followed by a pause.
            Err(late) => Err(NetworkError::new(&late).into()),
        }
    }
}

fn unexpected() -> Unreachable<Types> {
    Unreachable::from_string("it gave an unexpected answer")
}

impl RaftNetworkV2<Types> for Peer {
    type SnapshotData = Vec<u8>;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let (before, last) = (request.prev_log_id, request.last_log_id());
        let Answer::Appended(appended) = self.ask(Message::Append(request), &option).await? else {
            return Err(unexpected().into());
        };
        Ok(match appended {
            Appended::All => Ok(last),
            Appended::UpTo(matched) => Ok(matched),
            Appended::Conflict => Err(AppendError::Conflict {
                log_id: before.ok_or_else(unexpected)?,
                hint: None,
            }),
            Appended::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let (vote, last) = (request.vote, request.last_log_id);
        let Answer::Voted(response) = self.ask(Message::Vote { vote, last }, &option).await? else {
            return Err(unexpected().into());
        };
        Ok(response)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let message = Message::State {
            vote,
            meta: snapshot.meta,
            state: snapshot.snapshot,
        };
        let answer = tokio::select! {
            closed = cancel => return Err(closed.into()),
            answer = self.ask(message, &option) => answer?,
        };
        let Answer::Taken(response) = answer else {
            return Err(unexpected().into());
        };
        Ok(response)
    }
}

#[cfg(test)]
mod tests;
