//! What nodes ask each other about the writer. Later versions only append.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use synapse_engine_cluster::terms::Certain;
use synapse_engine_failover::sequences::Reservation;
use synapse_engine_failover::{Answer, Candidate, Error, Reply, Request, Sealed, gather, witness};
use synapse_engine_identity::{NodeId, Origin, TxnId, VersionVector};
use synapse_engine_local::config::endpoint::EndpointSection;
use synapse_engine_local::messages::{decode, encode};
use synapse_shard_gate::Appended;
use synapse_wal_types::Lsn;
use tokio::time::timeout;

use crate::{Move, Writer};

/// Each names the type of its answer. An answer begins with the latest epoch that its sender knows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum WriterRequest {
    /// [`NodeStatus`].
    NodeStatus,
    /// `()`. The asker holds the lease, and needs it for longer.
    Renew { epoch: u64, valid: Duration },
    /// `()`. The asker has shut its gate.
    Resign,
    /// `(Promise, Appended<Option<OwnTerm>>, Appended<Reservation>)`.
    Seal { epoch: u64 },
    /// `Lsn`: how far the asker's stream is durable, once that is `until`. All of that was read in this run of the server or before.
    Hold { server_run: u64, until: Lsn },
    /// `Lsn`: how far the asker's stream is applied, once that is this far.
    Applied(Lsn, Certain),
    /// [`Certain`]: the latest word of this writer.
    Certain(Origin),
    /// `()`, once this transaction is durable. The asker has it.
    Keep(TxnId),
    /// `()`, once these transactions are applied. The asker has them.
    CatchUp(VersionVector),
    /// `NodeId`: the new writer.
    Move(Move),
    /// `Option<Passwords>` of the writer, unless they have this digest.
    Passwords(u64),
    /// `(Passwords, Changed)`, for a successor.
    DatedPasswords,
    /// `Option<Profile>`, unless it has this digest.
    Profile(u64),
    /// `()`, once it is stored.
    Reserve(Reservation),
    /// `Option<Drawn>` of the node's own windows, unless it has this digest.
    Drawn(u64),
    /// `Drawn`, once the node draws none of the writers' numbers.
    LeaveSequences,
    /// `Option<Job>`: what it has yet to build or refresh, after a short wait for these transactions.
    Job(VersionVector),
}

/// What a node says of itself.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Standing")]
pub struct NodeStatus {
    /// Whether it is the writer, and takes transactions.
    pub writes: bool,
    /// Why it cannot become the writer; null if it can.
    pub unfit: Option<String>,
    /// Whether it has heard nothing of the writer for too long.
    pub misses_writer: bool,
    /// Connections of all endpoints to its server.
    pub connections: usize,
    /// The version of its daemon.
    pub version: String,
    /// The version of its server.
    pub pg_version: String,
    /// Its `[endpoint] priority`; null for version 0.1.0.
    #[schemars(with = "Option<u16>")]
    pub priority: Appended<Option<u16>>,
}

impl Writer {
    /// Sends a request of the protocol.
    pub(crate) async fn request(&self, to: Origin, request: &Request, limit: Duration) -> Result<Answer, Error> {
        let question = match request.clone() {
            Request::Candidate => WriterRequest::NodeStatus,
            Request::Renew { epoch, valid } => WriterRequest::Renew { epoch, valid },
            Request::Resign => WriterRequest::Resign,
            Request::Seal(epoch) => WriterRequest::Seal { epoch },
            Request::Hold(until) => WriterRequest::Hold {
                server_run: self.server_run(),
                until,
            },
            Request::Keep(txn) => WriterRequest::Keep(txn),
            Request::Reserve(reservation) => WriterRequest::Reserve(Arc::unwrap_or_clone(reservation)),
            Request::CatchUp(wanted) => WriterRequest::CatchUp(wanted),
        };
        let bytes = self.exchange(to, &question, limit).await?;
        let (epoch, ()) = read(to, &bytes)?;
        let reply = match request {
            Request::Candidate => {
                let (_, it): (_, NodeStatus) = read(to, &bytes)?;
                Reply::Candidate(Candidate {
                    writes: it.writes,
                    unfit: it.unfit,
                    misses_writer: it.misses_writer,
                    priority: it.priority.0.unwrap_or(EndpointSection::PRIORITY),
                })
            }
            Request::Seal(_) => {
                let (_, (seal, Appended(own_term), Appended(reservation))) = read(to, &bytes)?;
                Reply::Sealed(Sealed {
                    seal,
                    own_term,
                    reservation: Arc::new(reservation),
                })
            }
            Request::Hold(_) => Reply::Held(read(to, &bytes)?.1),
            Request::Renew { .. } | Request::Resign | Request::Keep(_) | Request::CatchUp(_) | Request::Reserve(_) => {
                Reply::Done
            }
        };
        Ok(Answer { epoch, reply })
    }

    /// Asks a node, perhaps this one. A newer epoch in the answer has shut the gate by the time that this returns.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        to: Origin,
        question: &WriterRequest,
        limit: Duration,
    ) -> Result<T, Error> {
        let (epoch, answer) = read(to, &self.exchange(to, question, limit).await?)?;
        witness::learn(self, epoch);
        Ok(answer)
    }

    /// Asks all members at once. Returns the answers that have come in time.
    pub(crate) async fn ask_all<T: DeserializeOwned>(
        &self,
        question: &WriterRequest,
        limit: Duration,
    ) -> BTreeMap<NodeId, T> {
        gather(&self.shared.members(), |to| self.ask(to, question, limit), |_| false).await
    }

    async fn exchange(&self, to: Origin, question: &WriterRequest, limit: Duration) -> Result<Vec<u8>, Error> {
        if to == self.shared.me {
            let answer = timeout(limit, self.witness(to, question.clone())).await;
            return answer.map_err(|_| Error::NoAnswer(to.node))?;
        }
        let answer = self.membership.ask_about_writer(to, encode(question).into(), limit);
        answer.await.map_err(Error::Host)
    }
}

fn read<T: DeserializeOwned>(from: Origin, answer: &[u8]) -> Result<(u64, T), Error> {
    decode(answer).map_err(|error| Error::Host(format!("cannot read the answer of {}: {error}", from.node)))
}
