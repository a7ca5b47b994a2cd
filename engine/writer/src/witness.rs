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
use crate::messages::{NodeStatus, PeerRequest, Response, SentReservation};
use crate::roles::alike;
use crate::sequences::drawn;
use crate::{health, migration, roles, term};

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
            let local = &*self.local;
            let request = match question {
                PeerRequest::NodeStatus => Request::Candidate,
                PeerRequest::Renew { epoch, valid } => Request::Renew { epoch, valid },
                PeerRequest::Resign => Request::Resign,
                PeerRequest::Seal { epoch } => Request::Seal(epoch),
                PeerRequest::Keep(txn) => Request::Keep(txn),
                PeerRequest::Hold { server_run, until } => {
                    self.vouchers.vouch(from, server_run, until);
                    Request::Hold(until)
                }
                PeerRequest::CatchUp(wanted) => {
                    // A failure shows in the next regular comparison.
                    self.roles.take_passwords(self, from).await.ok();
                    Request::CatchUp(wanted)
                }
                PeerRequest::Reserve(reservation) => Request::Reserve(reservation.received()),
                PeerRequest::Drawn(known) => return self.respond(drawn::own_unless(local, known).await),
                PeerRequest::LeaveSequences => return self.respond(drawn::leave_to_writers(local).await),
                PeerRequest::Job(after) => return self.respond(migration::job(self, &after).await),
                PeerRequest::Unlogged { epoch, copy, piece } => {
                    return self.respond(self.unlogged.receive(local, epoch, copy, piece).await);
                }
                PeerRequest::Certain(writer) => return self.respond(Ok(term::certain(local, writer))),
                PeerRequest::Applied(until, certain) => {
                    local.shared.hear_certain(from, certain);
                    let wanted = VersionVector::from_iter([(from, until)]);
                    self.positions.has_applied(&wanted, POLL_TIMEOUT).await;
                    return self.respond(Ok(self.positions.applied().get(from)));
                }
                PeerRequest::Move(wanted) => {
                    let wanted = migration::until_ended(self, wanted).await.map_err(failed)?;
                    return self.respond(Ok(hand_over(self, wanted).await?));
                }
                PeerRequest::DatedPasswords if health::is_silent(local) || !local.has_endpoint() => {
                    return Err(failed("it has no passwords to give"));
                }
                PeerRequest::DatedPasswords => return self.respond(roles::passwords(local).await),
                PeerRequest::Profile(known) => return self.respond(alike::own_unless(local, known).await),
                PeerRequest::Passwords(known) => return self.respond(roles::passwords_unless(self, known).await),
            };
            let Answer { epoch, reply } = witness::answer(self, from, request).await?;
            Ok(match reply {
                Reply::Candidate(candidate) => Response::of(&(epoch, self.standing(candidate))),
                Reply::Sealed(Sealed {
                    seal,
                    own_term,
                    reservation,
                }) => Response::of(&(
                    epoch,
                    (seal, Appended(own_term), Appended(SentReservation::of(reservation))),
                )),
                Reply::Held(until) => Response::of(&(epoch, until)),
                Reply::Done => Response::of(&(epoch, ())),
            })
        })
    }

    /// Puts this node's epoch before an answer.
    fn respond(&self, answer: Result<impl Serialize, crate::Error>) -> Result<Response, Error> {
        let answer = answer.map_err(failed)?;
        Ok(Response::of(&(self.local.gates.memory.lock().epoch(), answer)))
    }

    fn standing(&self, candidate: Candidate) -> NodeStatus {
        let gates = self.local.gates.all();
        let connections: usize = gates.iter().map(|gate| *gate.connections().borrow()).sum();
        NodeStatus {
            writes: candidate.writes,
            unfit: candidate.unfit,
            misses_writer: candidate.misses_writer,
            priority: Appended(Some(candidate.priority)),
            connections: connections.saturating_sub(self.own_port.connections()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            pg_version: self.local.shared.server.version.lock().expect(UNPOISONED).clone(),
        }
    }
}
