//! Runs a cell's moves on its writer, one at a time: as the source, and as the target.

pub(crate) mod plan;
pub(crate) mod readiness;
mod stream;
mod term;
mod window;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_engine_writer::Tenure;
use synapse_shard_map::{Error as MoveError, Host, Mover, Placement, Reply, Request, ShardSet};
use synapse_wal_retry::Failures;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::adding::Roster;
use crate::error::Error;
use crate::homes::Holdings;
use crate::loans::borrower::CellBorrower;
use crate::messages::OfWriter;
use crate::moves::term::{StepError, Term};
use crate::node::Node;
use crate::placement;
use crate::service::RECOVER_INTERVAL;
use crate::status::Progress;
use crate::tables::Tables;
use crate::tables::changes::Rows;
use crate::writers::SCAN_TIMEOUT;

/// Fewer failures in a row are no problem: a question can meet a step of the other cell, or its failover.
const FAILURES_MAX: u32 = 3;
/// A move is undone when its shards have taken no writes for so long, and for `failover-after`: a cell may have lost its quorum.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// So many round trips between regions are added: those of the drain, and those of the steps around it.
const PAUSE_ROUND_TRIPS: u32 = 20;
/// A target takes so many pieces at once. Each needs a session, until a quorum has it.
const WRITING_MAX: usize = 8;

/// A move that an operator has asked for.
#[derive(Clone, Debug)]
struct Order {
    shards: ShardSet,
    target: CellName,
    cancelled: CancellationToken,
}

/// The moves of one term.
#[derive(Debug)]
pub(crate) struct MoveRunner {
    term: Term,
    order: watch::Sender<Option<Order>>,
    pub(crate) holdings: Holdings,
    writing: Semaphore,
}

impl MoveRunner {
    pub(crate) fn new(node: Arc<Node>, tenure: Tenure, borrower: Arc<CellBorrower>) -> Self {
        MoveRunner {
            holdings: Holdings::new(Arc::clone(&node)),
            term: Term::new(node, tenure, borrower),
            order: watch::Sender::default(),
            writing: Semaphore::new(WRITING_MAX),
        }
    }

    /// Why a move cannot end or be undone.
    pub(crate) fn problem(&self) -> Option<String> {
        self.term.progress.borrow().problem.clone()
    }

    pub(crate) async fn status(&self) -> Result<(Placement, Progress), Error> {
        // In this order, a move that has begun shows in one of the two.
        let sends = self.order.borrow().is_some();
        let placement = placement::read(&self.term.node).await?;
        let progress = self.term.progress.borrow().clone();
        Ok((placement, Progress { sends, ..progress }))
    }

    pub(crate) async fn take_order(&self, shards: ShardSet, target: CellName) -> Result<(), Error> {
        let now = placement::read(&self.term.node).await?;
        let order = Order {
            shards,
            target,
            cancelled: CancellationToken::new(),
        };
        let is_taken = self.order.send_if_modified(|present| {
            let is_free = present.is_none() && now.moving.is_none();
            if is_free {
                self.term.progress.send_replace(Progress::default());
                *present = Some(order);
            }
            is_free
        });
        is_taken.then_some(()).ok_or(Error::Move(MoveError::Busy(now.cell)))
    }

    /// Returns whether this cell was sending shards.
    pub(crate) fn cancel(&self) -> bool {
        self.order
            .borrow()
            .as_ref()
            .map(|order| order.cancelled.cancel())
            .is_some()
    }

    pub(crate) async fn run(&self, roster: &Roster) {
        let (mut mover, mut ordered, mut failures) = (Mover::new(&self.term), self.order.subscribe(), 0_u32);
        let mut removals = Failures::to("remove a cell that has no member").if_lasting();
        loop {
            let problem = mover.recover().await.err().map(|error| error.to_string());
            removals.note(roster.forget_ended_cells().await);
            failures = problem.as_ref().map_or(0, |_| failures.saturating_add(1));
            if failures == FAILURES_MAX {
                tracing::warn!(problem, "cannot end or undo a move of shards; retrying");
            }
            let problem = problem.filter(|_| failures >= FAILURES_MAX);
            self.term.progress.send_modify(|progress| progress.problem = problem);
            let order = ordered.borrow_and_update().clone();
            match order {
                Some(order) => self.send(&mut mover, order).await,
                None => drop(tokio::time::timeout(RECOVER_INTERVAL, ordered.changed()).await),
            }
        }
    }

    async fn send(&self, mover: &mut Mover<'_, Term>, order: Order) {
        let Order {
            shards,
            target,
            cancelled,
        } = order;
        tracing::info!(%shards, %target, "shards begin to move");
        self.term.closed.send_replace(None);
        let endpoint = self.term.node.shared.config.endpoint.as_ref();
        let limit = endpoint.map_or(PAUSE_MAX, |endpoint| endpoint.failover_after.max(PAUSE_MAX));
        let limit = limit + self.term.round_trip() * PAUSE_ROUND_TRIPS;

        let outcome = tokio::select! {
            sent = mover.send(shards, target) => sent.map_err(StepError::naming_cell),
            () = cancelled.cancelled() => Err(Error::Cancelled),
            () = self.until_paused_for(limit) => Err(Error::SwitchTooLong(limit)),
        };
        let pause = self.term.closed.borrow().filter(|_| outcome.is_ok());
        let pause_ms = pause.and_then(|since| u64::try_from(since.elapsed().as_millis()).ok());
        let differs = matches!(outcome, Err(Error::Move(MoveError::Differs(_))));
        let failure = outcome.err().map(|error| error.to_string());
        match &failure {
            None => tracing::info!(%shards, %target, pause_ms, "shards have moved"),
            Some(why) => {
                tracing::warn!(%shards, %target, why, "a move has failed; it is undone unless its shards were given")
            }
        }
        self.term.progress.send_modify(|progress| {
            (progress.doing, progress.waits_for, progress.pause_ms, progress.failure) = (None, None, pause_ms, failure);
            progress.differs = differs;
        });
        self.order.send_replace(None);
    }

    async fn until_paused_for(&self, limit: Duration) {
        let mut closed = self.term.closed.subscribe();
        loop {
            let since = *closed.borrow_and_update();
            tokio::select! {
                _ = closed.changed() => {}
                () = sleep_until(since.unwrap_or_else(Instant::now) + limit), if since.is_some() => return,
            }
        }
    }

    /// With the source's definitions, this cell first compares its own.
    pub(crate) async fn step_as_target(
        &self,
        source: CellName,
        request: Request<Rows>,
        definitions: Option<Vec<String>>,
    ) -> Result<Reply, Error> {
        let node = &self.term.node;
        if let Some(theirs) = definitions {
            let ours = Tables::of_cell(node, ShardSet::ALL).await?.definitions();
            if let Some(difference) = readiness::difference([(source, &theirs), (node.shared.cell(), &ours)]) {
                return Err(Error::Obstacle(difference));
            }
        }
        let mut coming = None;
        if let Request::Begin(new) = request {
            self.require_room(new.shards).await?;
            coming = Some(new.shards);
        }
        let _place = match request {
            Request::Write(..) => Some(self.writing.acquire().await.expect("it is never closed")),
            Request::Begin(_) | Request::Verify(..) | Request::Take(_) | Request::Stage(_) => None,
        };
        // The source adds the name of this cell.
        let reply = synapse_shard_map::answer(&self.term, request).await;
        let reply = reply.map_err(|error| match error {
            StepError::Refused(why) => Error::Move(why),
            StepError::InCell(_, error) => *error,
        })?;
        if let Some(shards) = coming {
            self.holdings.admit(shards).await?;
        }
        Ok(reply)
    }

    /// An undo would delete rows that are here already.
    async fn require_room(&self, shards: ShardSet) -> Result<(), Error> {
        let node = &self.term.node;
        let now = placement::read(node).await?;
        if now.moving.is_some() || self.order.borrow().is_some() {
            return Err(Error::Move(MoveError::Busy(now.cell)));
        }
        if !now.cell.is_main() {
            let added: BTreeSet<CellName> = node
                .ask_cell(CellName::MAIN, OfWriter::Added(true), SCAN_TIMEOUT)
                .await?;
            added.get(&now.cell).ok_or(Error::NotAdded(now.cell))?;
        }
        for (name, table) in Tables::of_cell(node, shards - now.serves).await?.0 {
            if table.pages(node).await?.is_some() {
                return Err(Error::HasRows(name));
            }
        }
        Ok(())
    }
}
