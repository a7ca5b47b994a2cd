//! Gives the commit of `shard/span` the connections of a transaction. Nothing is decided here.

mod decider;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use ring::digest::{SHA256, digest};
use synapse_engine_identity::CellName;
use synapse_shard_gate::{Answer, NodeRequest, PartRequest};
use synapse_shard_relay::{CommitId, End, Problem, rolled_back};
use synapse_shard_span::{Branch, Id, Kind, Outcome, Part, Vote, commit};
use tokio::time::{sleep, timeout};

use super::Span;
use super::ask::{Asker, Failure};
use crate::borrow::RETRY_DELAY;
use crate::node_pools::NodePools;
use crate::session::{Checkout, Session};
use crate::{Endpoint, lock};

/// No restore point is made while a final part is prepared (`synapse.hold_for_point`).
const BARS_POINTS: &str = ", pg_catalog.pg_advisory_xact_lock_shared(1400456200, 9)";
/// Before the vote of a change of all cells: its turn need not ask to commit (`synapse.ask_to_commit`).
const EXPECTS_CARRIER: &str = "SELECT pg_catalog.set_config('synapse.ddl_carried', 'on', true); ";
/// It has to after all.
const HAS_NO_CARRIER: &str =
    "SELECT pg_catalog.set_config('synapse.ddl_carried', '', true); SELECT synapse.provisional(true)";
/// By this message capture knows to look for the carrier.
const HAS_CARRIER: &str = ", pg_catalog.pg_logical_emit_message(true, 'synapse-carried', '')";

/// What all branches of one commit share.
struct Commit<'a> {
    endpoint: &'a Endpoint,
    asker: Asker<'a>,
    /// The id is its digest.
    secret: u128,
    /// An expression for the role that will commit a part, and therefore has to prepare it.
    role: String,
    /// Whether a quorum has only to store a commit. It has stored a part already.
    is_quick: bool,
    warning: Mutex<Option<Problem>>,
    has_parts: AtomicBool,
    /// Whether any branch may have written.
    has_writer: bool,
    /// See [`Span`].
    batches: &'a [[u8; 32]],
    /// Whether the decider is known to have done what cannot be prepared.
    is_unpreparable: AtomicBool,
}

struct Connection<'a> {
    commit: &'a Commit<'a>,
    checkout: &'a mut Checkout,
    vote: String,
    /// Whether it has written, as far as the grammar can tell, and another branch would decide.
    may_prepare: bool,
    may_have_written: bool,
    commit_id: Option<CommitId>,
    /// The writer's stream of parts.
    stream: Option<Result<u64, Failure>>,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    Open,
    Prepared(Part),
    Ended,
}

impl Session {
    pub(super) async fn commit(&mut self, span: &mut Span, active: &mut Checkout) -> Result<(), Failure> {
        self.binding(active).park();
        if self.relay.broadcasts()
            && let Some(problem) = self.broadcast_rest(span, active).await?
        {
            return self.roll_back(span, active, End::Failed(problem)).await;
        }
        // Deferred triggers may read the settings.
        if !span.parked.is_empty() {
            self.read_home(span, active).await?;
        }
        span.activate(active, self.relay.home().ok_or(Failure::Lost)?);
        let (endpoint, client) = (Arc::clone(&self.endpoint), Arc::clone(&self.client));
        let shared = Commit {
            endpoint: &endpoint,
            asker: Asker::new(&client, &span.watch),
            secret: rand::random(),
            role: self.relay.session_role(),
            is_quick: self.opening.get("synchronous_commit") == Some(b"remote_write")
                && !self.relay.has_set("synchronous_commit"),
            warning: Mutex::default(),
            has_parts: AtomicBool::new(false),
            has_writer: std::iter::once(&*active)
                .chain(&span.parked)
                .any(|it| self.relay.wrote_in(it.node_pools.cell)),
            batches: &span.batches,
            is_unpreparable: AtomicBool::new(
                !span.batches.is_empty() && (self.was_unpreparable || self.relay.may_notify()),
            ),
        };
        let mut connections =
            self.connections(&shared, std::iter::once(&mut *active).chain(&mut span.parked).collect());
        let outcome = commit(shared.id(), &mut connections).await;
        drop(connections);
        self.was_unpreparable = shared.is_unpreparable.load(Relaxed) && !matches!(outcome, Outcome::Committed);
        let (has_parts, warning) = (shared.has_parts.load(Relaxed), lock(&shared.warning).take());
        shared.asker.finish(&mut self.relay);
        let end = match outcome {
            Outcome::Committed => {
                endpoint.metrics.distributed.add(has_parts.into());
                End::Committed
            }
            Outcome::Aborted(Failure::Refused(problem)) if !active.is_closed => End::Failed(problem),
            Outcome::Aborted(_) if self.binding(active).is_bound() && !active.is_closed => End::Failed(rolled_back(
                "The session has state that cannot move, so the endpoint cannot repeat it.",
            )),
            Outcome::Aborted(failure) => return Err(failure),
            Outcome::Unknown(Failure::Refused(problem)) if !active.is_closed => End::Unknown(problem),
            Outcome::Unknown(failure @ Failure::Refused(_)) => return Err(failure),
            Outcome::Unknown(Failure::Lost | Failure::GivenWay | Failure::Left) => {
                unreachable!("the decider says why it is in doubt")
            }
        };
        self.end_span(span, active, end, warning);
        Ok(())
    }

    fn connections<'a>(&mut self, shared: &'a Commit<'a>, all: Vec<&'a mut Checkout>) -> Vec<Connection<'a>> {
        let writers = Vec::from_iter(
            all.iter()
                .map(|it| it.node_pools.cell)
                .filter(|it| self.relay.wrote_in(*it)),
        );
        let (id, decider) = (shared.id(), writers.iter().min_by_key(|it| !it.is_main()));
        let before_vote = if shared.batches.is_empty() { "" } else { EXPECTS_CARRIER };
        let mut connections = Vec::new();
        for checkout in all {
            let cell = checkout.node_pools.cell;
            connections.push(Connection {
                vote: before_vote.to_owned() + &self.binding(checkout).vote((writers.len() > 1).then_some(id.0)),
                may_prepare: writers.contains(&cell) && decider != Some(&cell),
                may_have_written: writers.contains(&cell),
                commit: shared,
                commit_id: None,
                stream: None,
                state: State::Open,
                checkout,
            });
        }
        connections
    }
}

/// `None` if the writer has failed, or is gone.
async fn ask(node_pools: &NodePools, request: PartRequest) -> Option<Answer> {
    let asked = node_pools.contact.ask(NodeRequest::Part(request));
    node_pools.gone.run_until_cancelled(asked).await?.ok()
}

fn unfinished() -> Problem {
    Problem::new(
        "01000",
        "the transaction has committed, and one of its cells does not show that yet",
    )
    .hint("That cell's writer will complete it. `synapsectl status` says more.")
}

impl Commit<'_> {
    /// `synapse.note_commit` computes the same.
    fn id(&self) -> Id {
        let digest = digest(&SHA256, &self.secret.to_be_bytes());
        Id(digest.as_ref().first_chunk().copied().map_or(0, i64::from_be_bytes))
    }

    fn note(&self, cells: &[CellName], decides: bool) -> String {
        let cells = Vec::from_iter(cells.iter().map(|it| format!("'{it}'"))).join(", ");
        format!(
            "SELECT synapse.note_commit('{:032x}', ARRAY[{cells}], {decides})",
            self.secret
        )
    }
}

impl Connection<'_> {
    fn refused(&self, code: &str, why: &str) -> Problem {
        let what = format!(
            "cell {} cannot commit its part of a transaction in several cells",
            self.cell()
        );
        Problem::new(code, what).detail(why)
    }

    /// A final commit makes a failover wait for the lost node. Only a change of all cells is worth that.
    fn require_provisional(&self) -> Result<(), Failure> {
        let why = "The transaction has truncated a table there, or the cell's commits do not wait for a quorum.";
        let problem = || {
            self.refused("0A000", why)
                .hint("Give that cell's statements a transaction of their own.")
        };
        let is_allowed = self.commit_id.is_some_and(|it| it.provisional) || !self.commit.batches.is_empty();
        is_allowed.then_some(()).ok_or_else(|| Failure::Refused(problem()))
    }

    fn ask_writer(&self, request: PartRequest) -> impl Future<Output = Option<Answer>> + use<> {
        let node_pools = Arc::clone(&self.checkout.node_pools);
        async move { ask(&node_pools, request).await }
    }

    fn stream_of(&self, answer: Option<Answer>) -> Result<u64, Failure> {
        match answer {
            Some(Answer::Stream(number)) => Ok(number),
            Some(Answer::Refused(why)) => Err(Failure::Refused(
                self.refused("55000", &format!("Its writer says: {why}.")),
            )),
            Some(_) | None => Err(Failure::Lost),
        }
    }

    async fn send_prepare(&mut self, part: Part, note: &str) -> Result<(), Failure> {
        // The store waits for the quorum instead.
        let sql = format!(
            "{note}{}{}, pg_catalog.set_config('synchronous_commit', 'local', true), pg_catalog.set_config('role', {}, true)",
            if part.kind.is_final() { BARS_POINTS } else { "" },
            if part.kind == Kind::Carried { HAS_CARRIER } else { "" },
            self.commit.role
        );
        // The first error leaves a failed transaction, which PREPARE rolls back. It does so after an error of its own too.
        let queries = [&*sql, &format!("PREPARE TRANSACTION '{part}'")];
        self.state = State::Ended;
        self.commit.asker.ask(self.checkout, &queries).await?;
        self.state = State::Prepared(part);
        Ok(())
    }

    async fn commit_prepared(&mut self, part: Part, may_commit: bool) {
        let sql = format!("COMMIT PREPARED '{part}'");
        let queries = match self.commit.is_quick && part.kind != Kind::Final {
            true => &["SET synchronous_commit = local", &sql, "RESET synchronous_commit"][..],
            false => &[&*sql],
        };
        // Its writer may have been faster, or the session may have another role now.
        let is_done = may_commit && self.commit.asker.ask(self.checkout, queries).await.is_ok();
        if !is_done && !self.until_settled(part.id).await {
            *lock(&self.commit.warning) = Some(unfinished());
        }
    }

    async fn ask_outcome(&mut self, commit_id: CommitId) -> Outcome<Failure> {
        let node_pools = Arc::clone(&self.checkout.node_pools);
        match self.commit.endpoint.ask_outcome(&node_pools, commit_id).await {
            Ok(Some(late)) => {
                *lock(&self.commit.warning) = late;
                Outcome::Committed
            }
            Ok(None) => Outcome::Aborted(Failure::Lost),
            Err(problem) => Outcome::Unknown(Failure::Refused(problem)),
        }
    }

    /// The writer's answer, once that stream has read a part.
    async fn ask_until_read(&mut self, stream: u64, id: Id) -> Option<Answer> {
        loop {
            match self.ask_writer(PartRequest::Stored(stream, id)).await {
                Some(Answer::Whether(false)) => {}
                answer => return answer,
            }
        }
    }

    async fn until_stored(&mut self, stream: u64, id: Id) -> Result<(), Failure> {
        let limit = self.commit.endpoint.config().wait_timeout;
        let problem = match timeout(limit, self.ask_until_read(stream, id)).await {
            Ok(Some(Answer::Whether(true))) => return Ok(()),
            Ok(Some(Answer::Refused(why))) => self.refused("0A000", &format!("There {why}.")),
            Ok(_) => return Err(Failure::Lost),
            Err(_) => self.refused("40001", &format!("No quorum has got its rows within {limit:?}.")),
        };
        Err(Failure::Refused(problem))
    }

    /// Waits until the cell's present writer has ended a part. Returns whether it has.
    async fn until_settled(&mut self, id: Id) -> bool {
        let (endpoint, cell) = (self.commit.endpoint, self.cell());
        let settled = async {
            loop {
                let writer = endpoint.watch(|cells| cells.of(cell).writer.clone()).await;
                let asked = writer.contact.ask(NodeRequest::Part(PartRequest::Settle(id)));
                if let Some(Ok(Answer::Whether(true))) = writer.gone.run_until_cancelled(asked).await {
                    return;
                }
                sleep(RETRY_DELAY).await;
            }
        };
        timeout(endpoint.config().wait_timeout, settled).await.is_ok()
    }
}

impl Branch for Connection<'_> {
    type Error = Failure;

    fn cell(&self) -> CellName {
        self.checkout.node_pools.cell
    }

    /// A branch that has only read is asked too if another has written: its locks must have held until now.
    async fn vote(&mut self, _: Id) -> Result<Vote, Failure> {
        if !self.commit.has_writer {
            return Ok(Vote::Nothing);
        }
        let (node_pools, may_prepare) = (Arc::clone(&self.checkout.node_pools), self.may_prepare);
        let ready = async { Some(may_prepare.then(|| ask(&node_pools, PartRequest::Ready))?.await) };
        let queries = [&*self.vote];
        let (rows, ready) = tokio::join!(self.commit.asker.ask_or_cancel(self.checkout, &queries), ready);
        self.stream = ready.map(|answer| self.stream_of(answer));
        let last = rows?.pop().filter(|_| self.may_have_written);
        self.commit_id = last.and_then(|row| CommitId::read(row.iter().map(Option::as_deref)));
        Ok(match self.commit_id {
            None => Vote::Nothing,
            Some(it) if it.provisional => Vote::Provisional,
            Some(_) => Vote::Final,
        })
    }

    fn carries(&self) -> bool {
        self.checkout.node_pools.carries.load(Relaxed)
    }

    async fn prepare(&mut self, part: Part) -> Result<(), Failure> {
        let mut stream = self.stream.take().unwrap_or(Err(Failure::Lost))?;
        self.require_provisional()?;
        if part.kind.is_final() {
            let admitted = self.ask_writer(PartRequest::AdmitStored(self.commit.batches.to_vec()));
            admitted.await.ok_or(Failure::Lost)?;
        }
        match part.kind {
            Kind::Rows => {}
            Kind::Carried => {
                let ready = self.ask_writer(PartRequest::ReadyToCarry(part.id)).await;
                stream = self.stream_of(ready)?;
            }
            Kind::Final => self.go_without_carrier().await?,
        }
        self.send_prepare(part, &self.commit.note(&[part.decider], false))
            .await?;
        self.until_stored(stream, part.id).await
    }

    async fn decide(&mut self, parts: Part, others: &[CellName]) -> Outcome<Failure> {
        let note = self.commit.note(others, true);
        match self.make_ready(parts, others).await {
            Ok(Some(stream)) => return self.decide_with_carrier(parts, &note, stream).await,
            Ok(None) => {}
            Err(failure) => return Outcome::Aborted(failure),
        }
        let queries = if others.is_empty() {
            &["COMMIT"][..]
        } else {
            &[&*note, "COMMIT"]
        };
        self.state = State::Ended;
        match (self.commit.asker.ask(self.checkout, queries).await, self.commit_id) {
            (Ok(_), _) => Outcome::Committed,
            (Err(Failure::Lost), Some(commit_id)) => self.ask_outcome(commit_id).await,
            (Err(failure), _) => Outcome::Aborted(failure),
        }
    }

    async fn finish(&mut self, part: Part) {
        let may_commit = match part.kind {
            Kind::Carried => matches!(
                self.ask_writer(PartRequest::Carry(part)).await,
                Some(Answer::Whether(true))
            ),
            Kind::Rows | Kind::Final => true,
        };
        self.commit_prepared(part, may_commit).await;
    }

    async fn release(&mut self) {
        if let Some(failure) = self.commit.asker.end(self.checkout, "COMMIT").await {
            tracing::debug!(?failure, "a branch that has only read has not committed");
        }
    }

    async fn roll_back(&mut self) {
        match self.state {
            State::Open => drop(self.commit.asker.end(self.checkout, "ROLLBACK").await),
            State::Prepared(part) => {
                // It would wait for the quorum, which may be the reason. If it fails, the writer ends the part.
                let sql = format!("ROLLBACK PREPARED '{part}'");
                let queries = ["SET synchronous_commit = local", &sql, "RESET synchronous_commit"];
                let failure = self.commit.asker.ask(self.checkout, &queries).await.err();
                tracing::debug!(%part, ?failure, "a prepared part is rolled back");
                if !self.commit.is_quick {
                    self.checkout.close();
                }
            }
            State::Ended => {}
        }
    }
}
