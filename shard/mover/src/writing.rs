//! Runs a cell's moves on its writer, and answers the questions that are put to the writer.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use synapse_engine_identity::CellName;
use synapse_engine_local::error::Error;
use synapse_engine_local::messages::encode;
use synapse_engine_schema::Snapshot;
use synapse_engine_writer::Tenure;
use synapse_shard_map::{Error as MoveError, Mover, Request, ShardSet};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::ids::Inserts;
use crate::messages::OfWriter;
use crate::moves::RECOVER_EVERY;
use crate::node::Node;
use crate::parts::Parts;
use crate::plan::{SCAN_PATIENCE, in_cell, not_added};
use crate::points::Points;
use crate::rebalance::Balancer;
use crate::status::Progress;
use crate::tables::{self, Readiness};
use crate::term::Term;
use crate::{Moves, failure, members};

/// Fewer failures in a row are no problem: a question can meet a step of the other cell, or its failover.
const FAILURES_MAX: u32 = 3;
/// A move is undone when its shards have taken no writes for so long, and for `failover-after`: a cell may have lost its quorum.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// A move that an operator has asked for.
#[derive(Clone, Debug)]
struct Order {
    shards: ShardSet,
    target: CellName,
    cancelled: CancellationToken,
}

/// This node as its cell's writer.
#[derive(Debug)]
pub(crate) struct Writing {
    pub(crate) term: Term,
    pub(crate) parts: Parts,
    pub(crate) balancer: Balancer,
    pub(crate) points: Points,
    pub(crate) inserts: Inserts,
    /// Why this cell lacks a policy of `main`.
    pub(crate) policy_failure: Mutex<Option<String>>,
    /// Held while a cell is added or removed.
    pub(crate) changing_cells: tokio::sync::Mutex<()>,
    order: watch::Sender<Option<Order>>,
}

impl Writing {
    pub(crate) fn new(node: &Arc<Node>, tenure: Tenure) -> Self {
        Writing {
            parts: Parts::new(Arc::clone(node), tenure.clone()),
            term: Term::new(Arc::clone(node), tenure),
            order: watch::Sender::default(),
            balancer: Balancer::default(),
            points: Points::default(),
            inserts: Inserts::default(),
            policy_failure: Mutex::default(),
            changing_cells: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) async fn run(&self) {
        let (mut mover, mut ordered, mut failures) = (Mover::new(&self.term), self.order.subscribe(), 0_u32);
        loop {
            let problem = mover.recover().await.err().map(|error| error.to_string());
            if let Err(error) = self.forget_ended_cells().await {
                tracing::debug!(%error, "cannot remove a cell that has no member; retrying");
            }
            failures = problem.as_ref().map_or(0, |_| failures.saturating_add(1));
            if failures == FAILURES_MAX {
                tracing::warn!(problem, "cannot end or undo a move of shards; retrying");
            }
            let problem = problem.filter(|_| failures >= FAILURES_MAX);
            self.term.progress.send_modify(|it| it.problem = problem);
            let order = ordered.borrow_and_update().clone();
            match order {
                Some(order) => self.send(&mut mover, order).await,
                None => drop(tokio::time::timeout(RECOVER_EVERY, ordered.changed()).await),
            }
        }
    }

    async fn send(
        &self,
        mover: &mut Mover<'_, Term>,
        Order {
            shards,
            target,
            cancelled,
        }: Order,
    ) {
        tracing::info!(%shards, %target, "shards begin to move");
        self.term.closed.send_replace(None);
        let endpoint = self.term.node.shared.config.endpoint.as_ref();
        let limit = endpoint.map_or(PAUSE_MAX, |it| it.failover_after.max(PAUSE_MAX));
        let mut differs = false;
        let outcome = tokio::select! {
            sent = mover.send(shards, target) => {
                differs = matches!(sent, Err(MoveError::Differs(_)));
                sent.map_err(|error| error.to_string())
            }
            () = cancelled.cancelled() => Err("it was cancelled".to_owned()),
            () = self.until_paused_for(limit) => {
                Err(format!("the switch took more than {} s; hint: `synapsectl status` in both cells", limit.as_secs()))
            }
        };
        let pause = self.term.closed.borrow().filter(|_| outcome.is_ok());
        let pause_ms = pause.and_then(|since| u64::try_from(since.elapsed().as_millis()).ok());
        match &outcome {
            Ok(()) => tracing::info!(%shards, %target, pause_ms, "shards have moved"),
            Err(why) => {
                tracing::warn!(%shards, %target, why, "a move has failed; it is undone unless its shards were given")
            }
        }
        self.term.progress.send_modify(|it| {
            (it.doing, it.waits_for, it.pause_ms, it.failure) = (None, None, pause_ms, outcome.err());
            it.differs = differs;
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

    pub(crate) async fn answer(&self, moves: &Moves, asker: CellName, question: OfWriter) -> Result<Bytes, Error> {
        let (term, node) = (&self.term, &self.term.node);
        Ok(match question {
            OfWriter::Status => {
                // In this order, a move that has begun shows in one of the two.
                let sends = self.order.borrow().is_some();
                let placement = term.read_placement().await?;
                encode(&(
                    placement,
                    Progress {
                        sends,
                        ..term.progress.borrow().clone()
                    },
                ))
            }
            OfWriter::Sizes => encode(&synapse_shard_tables::sizes(&node.session().await?).await?),
            OfWriter::Readiness => encode(&self.readiness().await?),
            OfWriter::Send(shards, target) => encode(&self.take_order(shards, target).await?),
            OfWriter::Cancel => encode(&self.order.borrow().as_ref().map(|it| it.cancelled.cancel()).is_some()),
            OfWriter::Commits(question) => encode(&synapse_shard_span::answer(&self.parts, asker, question).await?),
            OfWriter::Waits => encode(&(
                node.writer.lock_waits.read(Vec::new()).await?,
                node.writer.lock_waits.deadlocks(),
            )),
            OfWriter::OpenParts => encode(&self.parts.open_parts().await?),
            OfWriter::Settle(id, decision) => encode(&self.parts.settle_by_hand(id, decision).await?),
            OfWriter::Added(for_good) => encode(&self.added(for_good).await?),
            OfWriter::Add(cell, capacity, confirm) => encode(&self.add(cell, capacity, confirm).await?),
            OfWriter::Rebalance(change, confirm) => encode(&moves.answer_rebalance(self, change, confirm).await?),
            OfWriter::Pause(paused) => encode(&self.change_balance(|it| it.paused = paused).await?),
            OfWriter::Rebalancing => encode(&self.rebalancing().await?),
            OfWriter::Policies => encode(&self.policies().await?),
            OfWriter::Audit => encode(&moves.answer_audit(self).await?),
            OfWriter::Contents(is_first) => encode(&self.contents(is_first).await?),
            OfWriter::Keys(index, question) => encode(&self.keys(&index, question).await?),
            OfWriter::Written(since) => encode(&self.written(since).await?),
            OfWriter::IdsMet(ahead) => encode(&self.ids_met(&ahead).await?),
            OfWriter::Point(name) => encode(&moves.make_point(self, name).await?),
            OfWriter::OfPoint(step) => self.step_of_point(step).await?,
            OfWriter::Remove(cell, confirm) => encode(&self.remove(cell, confirm).await?),
            OfWriter::Candidate(main, references) => encode(&self.candidate(main, &references).await?),
            OfWriter::Passwords => encode(&self.passwords().await?),
            OfWriter::Follow(batch) => encode(&self.follow(&batch).await?),
            OfWriter::Compare(theirs, filter) => encode(&theirs.compare(Snapshot::take(&node.shared, &filter).await?)),
            OfWriter::Step(request, definitions) => {
                if let Some(theirs) = definitions {
                    let ours = term.tables(ShardSet::ALL).await?.definitions();
                    let difference = tables::difference([(asker, &theirs), (node.shared.cell(), &ours)]);
                    difference.map_or(Ok(()), |it| Err(failure(it)))?;
                }
                if let Request::Begin(new) = request {
                    self.require_room(new.shards).await?;
                }
                let reply = synapse_shard_map::answer(term, request).await;
                encode(&reply.map_err(|error| {
                    if let MoveError::Host(_, why) = error {
                        failure(why)
                    } else {
                        failure(error)
                    }
                })?)
            }
        })
    }

    /// An undo would delete rows that are here already.
    async fn require_room(&self, shards: ShardSet) -> Result<(), Error> {
        let now = self.term.read_placement().await?;
        if now.moving.is_some() || self.order.borrow().is_some() {
            return Err(failure(MoveError::Busy(now.cell)));
        }
        if !now.cell.is_main() {
            let added = self
                .term
                .node
                .ask_writer(CellName::MAIN, OfWriter::Added(true), SCAN_PATIENCE)
                .await;
            let added: BTreeSet<CellName> = in_cell(CellName::MAIN, added)?;
            added.get(&now.cell).ok_or_else(|| failure(not_added(now.cell)))?;
        }
        for (name, table) in self.term.tables(shards - now.serves).await?.0 {
            if self.term.pages(&table).await?.is_some() {
                return Err(failure(format!(
                    "{name} has rows of these shards already; hint: save them, and delete them under SET session_replication_role = replica"
                )));
            }
        }
        Ok(())
    }

    /// What keeps this cell from being one of several.
    pub(crate) async fn unfitness(&self) -> Result<Vec<String>, Error> {
        let (term, session) = (&self.term, self.term.node.session().await?);
        let mut obstacles = tables::obstacles(&session).await?;
        term.node.keep(session);
        obstacles.extend(term.tenure.require_quorum_commit().err().map(|error| error.to_string()));
        if !term.node.shared.schema.replicates() {
            obstacles.push("schema changes are not replicated; hint: set [schema] changes = \"replicate\"".to_owned());
        }
        Ok(obstacles)
    }

    async fn readiness(&self) -> Result<Readiness, Error> {
        let (term, mut it) = (&self.term, Readiness::default());
        it.obstacles = self.unfitness().await?;
        let unsettled = members::unsettled(&term.node, &term.node.session().await?).await?;
        it.obstacles
            .extend(unsettled.map(|what| format!("it would wait for {what}")));
        match term.tables(ShardSet::ALL).await {
            Ok(tables) => it.definitions = tables.definitions(),
            Err(error) => it.obstacles.push(error.to_string()),
        }
        Ok(it)
    }

    async fn take_order(&self, shards: ShardSet, target: CellName) -> Result<(), Error> {
        let now = self.term.read_placement().await?;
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
        is_taken.then_some(()).ok_or_else(|| failure(MoveError::Busy(now.cell)))
    }
}
