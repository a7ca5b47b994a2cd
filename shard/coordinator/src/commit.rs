//! Commits a distributed transaction. `shard/twophase` has the steps, and `participant` takes them on the branches.

mod carrier;
mod participant;

use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use ring::digest::{SHA256, digest};
use synapse_engine_identity::CellName;
use synapse_shard_relay::settings::literal;
use synapse_shard_relay::{End, InternalSql, Problem, Stalled, rolled_back};
use synapse_shard_twophase::{Id, Outcome};

use crate::branches::ask::{Asker, Failure, refusal};
use crate::branches::{Branches, turn_on};
use crate::broadcast::follow;
use crate::commit::participant::Participant;
use crate::coordinator::Task;
use crate::dispatcher::Turn;
use crate::distributed::sync;
use crate::distributed::sync::Begin;
use crate::port::{Cells, Connection, Counted, Host, Node};
use crate::{claims, lock};

/// Before the vote of a change of all cells: the holder of the DDL lock need not ask to commit (`synapse.ask_to_commit`).
const EXPECTS_CARRIER: &str = "SELECT pg_catalog.set_config('synapse.ddl_carried', 'on', true)";

/// What all branches of one commit share.
struct Commit<'a, H> {
    host: &'a H,
    asker: Asker<'a, H>,
    /// The id is its digest.
    secret: u128,
    /// An expression for the role that will commit a prepared branch, and therefore has to prepare it. `None` for that of the login.
    role: Option<String>,
    /// Whether a quorum has only to store a commit. It has stored the rows of a prepared branch already.
    is_quick: bool,
    warning: Mutex<Option<Problem>>,
    has_two_phases: AtomicBool,
    /// The cells whose branches may have written, as far as the grammar can tell.
    writers: Vec<CellName>,
    /// The digests of the transaction's broadcasts.
    batches: Vec<[u8; 32]>,
    /// Whether the deciding branch is known to have done what cannot be prepared.
    is_unpreparable: AtomicBool,
}

/// The client's transaction is to commit, unless it is a repeat that has not given all answers again.
pub(crate) fn begin(turn: &mut Turn<'_>) -> Stalled {
    if turn.binding.clear_for_commit() {
        turn.pause(Task::Commit)
    } else {
        Stalled
    }
}

/// [`Task::Commit`].
pub(crate) async fn run(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    branches.park();
    let followed = async {
        if branches.distributed().broadcasting.has_begun() {
            follow::before_commit(branches).await?;
        }
        if branches.distributed().claiming.is_due() {
            Box::pin(claims::check(branches)).await?;
        }
        Ok(())
    };
    if let Some(problem) = refusal(followed.await)? {
        return branches.roll_back(End::Failed(problem)).await;
    }
    // Deferred triggers may read the settings.
    if !branches.connections.parked.is_empty() {
        branches.read_first(Begin::Plain).await?;
    }
    let first = branches.state().first_branch().ok_or(Failure::Lost)?;
    branches.connections.activate(first);
    let (shared, mut participants) = (Commit::of(branches), Vec::new());
    for branch in branches.connections.all_mut() {
        let mut vote = sync::vote(
            &mut turn_on(branches.cells, branch),
            (shared.writers.len() > 1).then(|| shared.id()),
        );
        if !shared.batches.is_empty() {
            vote.insert(0, InternalSql::kept(EXPECTS_CARRIER));
        }
        participants.push(Participant::new(&shared, branch, vote));
    }
    let outcome = synapse_shard_twophase::commit(shared.id(), &mut participants).await;
    drop(participants);
    branches.attempts.was_unpreparable = shared.is_unpreparable.load(Relaxed) && !matches!(outcome, Outcome::Committed);
    let (has_two_phases, warning) = (shared.has_two_phases.load(Relaxed), lock(&shared.warning).take());
    let counted = match outcome {
        Outcome::Committed => has_two_phases.then_some(Counted::TwoPhaseCommit),
        Outcome::Aborted(_) => (has_two_phases || shared.writers.len() > 1).then_some(Counted::CommitRolledBack),
        Outcome::Unknown(_) => has_two_phases.then_some(Counted::CommitInDoubt),
    };
    counted.into_iter().for_each(|event| branches.host.count(event));
    shared.asker.finish(branches.relay());
    let is_open = !branches.connections.active.backend().is_abandoned;
    let end = match outcome {
        Outcome::Committed => End::Committed,
        Outcome::Aborted(Failure::Refused(problem)) if is_open => End::Failed(problem),
        Outcome::Aborted(_) if is_open && branches.turn().binding.is_bound() => End::Failed(rolled_back(
            "The session has state that cannot move, so the endpoint cannot repeat it.",
        )),
        Outcome::Unknown(Failure::Refused(problem)) if is_open => End::Unknown(problem),
        Outcome::Aborted(failure) | Outcome::Unknown(failure @ Failure::Refused(_)) => return Err(failure),
        Outcome::Unknown(Failure::Lost | Failure::ReleasedForRetry | Failure::Left) => {
            unreachable!("the deciding branch says why it is in doubt")
        }
    };
    branches.end(end, warning);
    Ok(())
}

impl<'a, H: Host> Commit<'a, H> {
    fn of(branches: &mut Branches<'a, impl Cells<Host = H>>) -> Self {
        let mut writers = Vec::from_iter(branches.connections.all().map(|branch| branch.node().cell()));
        writers.retain(|cell| branches.distributed().wrote_in(*cell));
        let has_own_level = branches.relay().settings().get("synchronous_commit").is_some()
            || branches.distributed().has_named("synchronous_commit");
        let batches = branches.ledger.batches.clone();
        let is_unpreparable =
            !batches.is_empty() && (branches.attempts.was_unpreparable || branches.relay().may_notify());
        Commit {
            host: branches.host,
            asker: branches.asker(),
            secret: branches.host.random(),
            role: branches.relay().settings().get("role").map(literal),
            is_quick: branches.cells.startup().get("synchronous_commit") == Some(b"remote_write") && !has_own_level,
            warning: Mutex::default(),
            has_two_phases: AtomicBool::new(false),
            writers,
            batches,
            is_unpreparable: AtomicBool::new(is_unpreparable),
        }
    }

    /// `synapse.note_commit` computes the same.
    fn id(&self) -> Id {
        let digest = digest(&SHA256, &self.secret.to_be_bytes());
        Id(digest.as_ref().first_chunk().copied().map_or(0, i64::from_be_bytes))
    }

    fn note(&self, cells: &[CellName], decides: bool) -> InternalSql {
        let cells = Vec::from_iter(cells.iter().map(|cell| format!("\"{cell}\""))).join(",");
        let values = [
            format!("{:032x}", self.secret),
            format!("{{{cells}}}"),
            decides.to_string(),
        ];
        InternalSql::Kept("SELECT synapse.note_commit($1, $2, $3)".to_owned(), values.into())
    }
}
