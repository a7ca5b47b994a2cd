//! Asks the members of this node's cell. A request to this node itself is answered without a link.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::DeserializeOwned;
use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_failover::{Answer, Candidate, Error, Reply, Request, Sealed, gather, witness};
use synapse_engine_identity::{NodeId, Origin};
use synapse_shard_control::Appended;
use tokio::time::timeout;

use crate::host::{FailoverHost, failed};
use crate::messages::{NodeStatus, PeerRequest, Response, SentReservation};

impl FailoverHost {
    /// Sends a request of the protocol.
    pub(crate) async fn request(&self, to: Origin, request: &Request, limit: Duration) -> Result<Answer, Error> {
        let question = match request.clone() {
            Request::Candidate => PeerRequest::NodeStatus,
            Request::Renew { epoch, valid } => PeerRequest::Renew { epoch, valid },
            Request::Resign => PeerRequest::Resign,
            Request::Seal(epoch) => PeerRequest::Seal { epoch },
            Request::Hold(until) => PeerRequest::Hold {
                server_run: self.local.server_run(),
                until,
            },
            Request::Keep(txn) => PeerRequest::Keep(txn),
            Request::Reserve(reservation) => PeerRequest::Reserve(SentReservation::of(reservation)),
            Request::CatchUp(wanted) => PeerRequest::CatchUp(wanted),
        };
        let response = self.exchange(to, &question, limit).await?;
        let (epoch, ()) = read(to, &response)?;
        let reply = match request {
            Request::Candidate => {
                let (_, status): (_, NodeStatus) = read(to, &response)?;
                Reply::Candidate(Candidate {
                    writes: status.writes,
                    unfit: status.unfit,
                    misses_writer: status.misses_writer,
                    priority: status.priority.0.unwrap_or(EndpointSection::PRIORITY),
                })
            }
            Request::Seal(_) => {
                let (_, (seal, Appended(own_term), Appended(reservation))) = read(to, &response)?;
                Reply::Sealed(Sealed {
                    seal,
                    own_term,
                    reservation: SentReservation::received(reservation),
                })
            }
            Request::Hold(_) => Reply::Held(read(to, &response)?.1),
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
        question: &PeerRequest,
        limit: Duration,
    ) -> Result<T, Error> {
        let (epoch, answer) = read(to, &self.exchange(to, question, limit).await?)?;
        witness::learn(self, epoch);
        Ok(answer)
    }

    /// Asks all members at once. Returns the answers that have come in time.
    pub(crate) async fn ask_all<T: DeserializeOwned>(
        &self,
        question: &PeerRequest,
        limit: Duration,
    ) -> BTreeMap<NodeId, T> {
        gather(
            &self.local.shared.members(),
            |to| self.ask(to, question, limit),
            |_| false,
        )
        .await
    }

    async fn exchange(&self, to: Origin, question: &PeerRequest, limit: Duration) -> Result<Response, Error> {
        if to == self.local.shared.me {
            let answer = timeout(limit, self.witness(to, question.clone())).await;
            return answer.map_err(|_| Error::NoAnswer(to.node))?;
        }
        let answer = self.local.membership.request(to, question, limit);
        answer.await.map_err(failed)
    }
}

fn read<T: DeserializeOwned>(from: Origin, response: &Response) -> Result<(u64, T), Error> {
    response
        .read()
        .map_err(|error| Error::Host(format!("cannot read the answer of {}: {error}", from.node)))
}
