//! Answers the questions of other nodes.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::Serialize;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::handover::hand_over;
use synapse_engine_failover::{Answer, Candidate, Error, POLL_TIMEOUT, Reply, Request, Sealed, witness};
use synapse_engine_identity::{Origin, VersionVector};
use synapse_engine_membership::{Malformed, Respondent};
use synapse_shard_control::Appended;

use crate::host::{FailoverHost, failed};
use crate::messages::{NodeStatus, PeerRequest, Response};

impl Respondent for FailoverHost {
    type Request = PeerRequest;
    type Error = Error;

    fn answer(
        self: Arc<Self>,
        from: Origin,
        request: Result<PeerRequest, Malformed>,
    ) -> BoxFuture<'static, Result<Response, Error>> {
        Box::pin(async move {
            let request = request.map_err(|_| failed("it runs an older program"))?;
            self.witness(from, request).await
        })
    }
}

impl FailoverHost {
    /// The future is boxed because some answers ask other nodes.
    pub(crate) fn witness(&self, from: Origin, question: PeerRequest) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(async move {
            witness::admit(self, from)?;
            let request = match question {
                PeerRequest::NodeStatus => Request::Candidate,
                PeerRequest::Renew { epoch, valid } => Request::Renew { epoch, valid },
                PeerRequest::Resign => Request::Resign,
                PeerRequest::Seal { epoch } => Request::Seal(epoch),
                PeerRequest::Keep(txn) => Request::Keep(txn),
                PeerRequest::Hold { server_run, until } => {
                    self.outcomes.vouch(from, server_run, until);
                    Request::Hold(until)
                }
                PeerRequest::CatchUp(wanted) => {
                    // A failure shows in the next regular comparison.
                    self.roles.take_passwords(self.peers(), from).await.ok();
                    Request::CatchUp(wanted)
                }
                PeerRequest::Reserve(reservation) => Request::Reserve(Arc::new(reservation)),
                PeerRequest::Drawn(known) => {
                    return Ok(self.with_epoch(self.sequences.draws.own_unless(known).await.map_err(failed)?));
                }
                PeerRequest::LeaveSequences => {
                    return Ok(self.with_epoch(self.sequences.draws.leave_to_writers().await.map_err(failed)?));
                }
                PeerRequest::Job(after) => {
                    return Ok(self.with_epoch(self.migrations().job(&after).await.map_err(failed)?));
                }
                PeerRequest::Certain(writer) => return Ok(self.with_epoch(self.terms.certain(writer))),
                PeerRequest::Applied(until, certain) => {
                    self.local.shared.hear_certain(from, certain);
                    self.positions
                        .has_applied(&VersionVector::from_iter([(from, until)]), POLL_TIMEOUT)
                        .await;
                    return Ok(self.with_epoch(self.positions.applied().get(from)));
                }
                PeerRequest::Move(wanted) => {
                    let wanted = self
                        .migrations()
                        .until_ended(self.peers(), wanted)
                        .await
                        .map_err(failed)?;
                    return Ok(self.with_epoch(hand_over(self, wanted).await?));
                }
                PeerRequest::DatedPasswords if self.health.is_silent() || !self.local.has_endpoint() => {
                    return Err(failed("it has no passwords to give"));
                }
                PeerRequest::DatedPasswords => {
                    return Ok(self.with_epoch(self.roles.passwords().await.map_err(failed)?));
                }
                PeerRequest::Profile(known) => {
                    return Ok(self.with_epoch(self.profiles.own_unless(known).await.map_err(failed)?));
                }
                PeerRequest::Passwords(known) => {
                    return Ok(self.with_epoch(self.roles.passwords_unless(known).await.map_err(failed)?));
                }
            };
            let Answer { epoch, reply } = witness::answer(self, from, request).await?;
            Ok(match reply {
                Reply::Candidate(candidate) => Response::of(&(epoch, self.standing(candidate))),
                Reply::Sealed(Sealed {
                    seal,
                    own_term,
                    reservation,
                }) => Response::of(&(epoch, (seal, Appended(own_term), Appended(&*reservation)))),
                Reply::Held(until) => Response::of(&(epoch, until)),
                Reply::Done => Response::of(&(epoch, ())),
            })
        })
    }

    fn with_epoch(&self, answer: impl Serialize) -> Response {
        Response::of(&(self.gates.memory.lock().epoch(), answer))
    }

    fn standing(&self, candidate: Candidate) -> NodeStatus {
        NodeStatus {
            writes: candidate.writes,
            unfit: candidate.unfit,
            misses_writer: candidate.misses_writer,
            priority: Appended(Some(candidate.priority)),
            connections: self.gates.all().iter().map(|gate| *gate.connections().borrow()).sum(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pg_version: self.local.shared.server.version.lock().expect(UNPOISONED).clone(),
        }
    }
}
