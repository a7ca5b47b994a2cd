//! Runs a cell's moves on its writer, and answers other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_local::error::Error;
use synapse_engine_local::messages::{decode, encode};
use synapse_engine_local::shared::{Shared, UNPOISONED};
use synapse_engine_membership::{Membership, Respondent};
use synapse_engine_schema::Snapshot;
use synapse_engine_writer::{PartKeeper, Writer};
use synapse_shard_gate::{Answer, PartRequest};
use synapse_shard_map::{Error as MoveError, Mover, Request, Shard, ShardSet};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::messages::{OfWriter, Question};
use crate::node::Node;
use crate::parts::{self, Parts};
use crate::plan::{SCAN_PATIENCE, in_cell, not_added};
use crate::points::{Archiver, Points};
use crate::rebalance::Balancer;
use crate::status::{Cell, Overview, Progress};
use crate::tables::{self, Readiness};
use crate::term::Term;
use crate::{failure, members};

/// How often a writer looks for a move that nobody runs.
const RECOVER_EVERY: Duration = Duration::from_secs(1);
/// How often a node asks the writers of all cells, for its status.
const OVERVIEW_EVERY: Duration = Duration::from_secs(2);
/// Fewer failures in a row are no problem: a question can meet a step of the other cell, or its failover.
const FAILURES_MAX: u32 = 3;
/// A move is undone when its shards have taken no writes for so long, and for `failover-after`: a cell may have lost its quorum.
const PAUSE_MAX: Duration = Duration::from_secs(5);
/// A question in parts has a row of PostgreSQL's largest size at most, and little else.
const QUESTION_BYTES_MAX: usize = 5 << 28;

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
    /// Held while a cell is added or removed.
    pub(crate) changing_cells: tokio::sync::Mutex<()>,
    order: watch::Sender<Option<Order>>,
}

/// This node's part in the moves of shards.
#[derive(Debug)]
pub struct Moves {
    pub(crate) node: Arc<Node>,
    pub(crate) archiver: OnceLock<Weak<dyn Archiver>>,
    writing: Mutex<Option<Arc<Writing>>>,
    overview: Mutex<Option<Overview>>,
    /// The long question that each node is asking, with its number.
    parts: Mutex<BTreeMap<NodeId, (u64, Vec<u8>)>>,
}

impl Moves {
    /// From now on the questions of other nodes are answered.
    #[must_use]
    pub fn new(shared: Arc<Shared>, membership: Arc<Membership>, writer: Arc<Writer>) -> Arc<Self> {
        let moves = Arc::new(Moves {
            node: Arc::new(Node::new(shared, membership, writer)),
            archiver: OnceLock::new(),
            writing: Mutex::default(),
            overview: Mutex::default(),
            parts: Mutex::default(),
        });
        moves.node.membership.shards_answered_by(Arc::downgrade(&moves) as _);
        moves.node.writer.parts_kept_by(Arc::downgrade(&moves) as _);
        moves
    }

    /// From now on this node takes part in restore points.
    pub fn archived_by(&self, archiver: Weak<dyn Archiver>) {
        self.archiver.get_or_init(|| archiver);
    }

    /// Why the last restore point has failed. Only the writer of `main` knows.
    #[must_use]
    pub fn point_failure(&self) -> Option<String> {
        let why = self.writing().ok()?.point_failure()?;
        Some(format!("no restore point of all cells can be made: {why}"))
    }

    /// Whether the cluster has ever had a second cell, or was restored from one that had.
    #[must_use]
    pub fn has_cells(&self) -> bool {
        self.knows_cells() || self.node.writer.has_placement()
    }

    fn knows_cells(&self) -> bool {
        let agreed = self.node.membership.state();
        agreed.is_some_and(|agreed| agreed.cells().nth(1).is_some())
    }

    /// Why this cell's move, or a part of a transaction, does not end. Only its writer knows.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        let Ok(writing) = self.writing() else { return Vec::new() };
        let alone = self.overview().filter(|it| {
            !self.knows_cells()
                && it
                    .cells
                    .iter()
                    .filter_map(Cell::counts)
                    .any(|(served, _)| served < Shard::COUNT)
        });
        let alone =
            alone.map(|_| "a cell with shards has not joined this restored cluster; hint: start its node".to_owned());
        let why = writing.term.progress.borrow().problem.clone();
        let of_move =
            why.map(|why| format!("a move of shards cannot end: {why}; hint: `synapsectl cell list` shows it"));
        of_move
            .into_iter()
            .chain(writing.parts.problem())
            .chain(alone)
            .collect()
    }

    /// Why rebalancing does not go on. Only the writer of `main` knows.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        self.writing().ok()?.rebalancing_failure()?;
        Some("rebalancing has failed; hint: `synapsectl cell list` says why".to_owned())
    }

    /// It asks nobody. `None` in a cluster that has never had a second cell.
    #[must_use]
    pub fn overview(&self) -> Option<Overview> {
        self.overview.lock().expect(UNPOISONED).clone()
    }

    /// Runs until the daemon stops. Without a second cell it does not ask the server anything.
    ///
    /// # Errors
    /// None: failures are retried.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let sessions = async {
                loop {
                    sleep(RECOVER_EVERY).await;
                    self.node.close_idle_sessions();
                }
            };
            tokio::select! {
                () = self.node.shared.shutdown.cancelled() => {}
                () = sessions => {}
                () = self.keep_overview() => {}
                () = self.write() => {}
            }
            Ok(())
        })
    }

    async fn keep_overview(&self) {
        loop {
            sleep(OVERVIEW_EVERY).await;
            if self.has_cells() {
                let (cell, (cells, rebalancing)) =
                    (self.node.shared.cell(), tokio::join!(self.cells(), self.rebalancing()));
                let rebalancing = rebalancing.ok();
                *self.overview.lock().expect(UNPOISONED) = Some(Overview {
                    cell,
                    cells,
                    rebalancing,
                    point_failed: self.point_failure().is_some(),
                });
            }
        }
    }

    async fn write(&self) {
        loop {
            let tenure = self.node.writer.tenure().await;
            let writing = Arc::new(Writing {
                parts: Parts::new(Arc::clone(&self.node), tenure.clone()),
                term: Term::new(Arc::clone(&self.node), tenure),
                order: watch::Sender::default(),
                balancer: Balancer::default(),
                points: Points::default(),
                changing_cells: tokio::sync::Mutex::default(),
            });
            *self.writing.lock().expect(UNPOISONED) = Some(Arc::clone(&writing));
            // It answers other nodes from the moment that there is a second cell.
            let work = async {
                if !self.has_cells() {
                    writing.term.tenure.open();
                }
                while !self.has_cells() {
                    sleep(RECOVER_EVERY).await;
                }
                let even = async {
                    if self.node.shared.cell().is_main() {
                        tokio::join!(self.keep_even(&writing), self.keep_points(&writing));
                    }
                };
                tokio::join!(writing.run(), writing.parts.run(), even);
            };
            let ended = writing.term.tenure.during(work).await;
            tracing::debug!(?ended, "this node no longer runs the moves of its cell");
            *self.writing.lock().expect(UNPOISONED) = None;
        }
    }

    fn writing(&self) -> Result<Arc<Writing>, Error> {
        let writing = self.writing.lock().expect(UNPOISONED).clone();
        writing.ok_or_else(|| failure(format!("{} does not write at the moment", self.node.shared.me.node)))
    }

    /// Asks a cell's writer, which may be this node.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        cell: CellName,
        question: OfWriter,
        patience: Duration,
    ) -> Result<T, Error> {
        if self.node.writer_of(cell)? != self.node.shared.me {
            return self.node.ask_writer(cell, question, patience).await;
        }
        Ok(decode(&self.answer_as_writer(cell, question).await?)?)
    }

    async fn answer_node(&self, from: Origin, question: &[u8]) -> Result<Bytes, Error> {
        let agreed = self.node.membership.state().unwrap_or_default();
        let cell = agreed
            .cell_of(from.node)
            .filter(|cell| agreed.members(*cell).contains(from));
        let cell = cell.ok_or_else(|| failure(format!("{from} is no member")))?;
        let mut question = decode(question)?;
        loop {
            question = match question {
                Question::Round(round) => return Ok(encode(&members::answer(&self.node, &round).await?)),
                Question::Open(ids) => return Ok(encode(&parts::open_here(&self.node, &ids).await?)),
                Question::Admit(digests) if cell == self.node.shared.cell() => {
                    return Ok(encode(&parts::admit_here(&self.node, &digests, 0).await?));
                }
                Question::Admit(_) => return Err(failure(format!("{from} is in another cell"))),
                Question::OfPoint(step) => return self.step_as_member(step).await,
                Question::Writer(question) => return self.answer_as_writer(cell, question).await,
                Question::Part(number, part) => return self.collect(from.node, number, &part).map(|()| encode(&())),
                Question::LastPart(number, part) => {
                    self.collect(from.node, number, &part)?;
                    let whole = self.parts.lock().expect(UNPOISONED).remove(&from.node);
                    decode(&whole.unwrap_or_default().1)?
                }
            };
        }
    }

    fn collect(&self, from: NodeId, number: u64, part: &[u8]) -> Result<(), Error> {
        let mut parts = self.parts.lock().expect(UNPOISONED);
        let (known, bytes) = parts.entry(from).or_default();
        if std::mem::replace(known, number) != number {
            bytes.clear();
        }
        if bytes.len() + part.len() > QUESTION_BYTES_MAX {
            *bytes = Vec::new();
            return Err(failure("a row is larger than 1 GB as text; hint: make it smaller"));
        }
        bytes.extend_from_slice(part);
        Ok(())
    }

    async fn answer_as_writer(&self, asker: CellName, question: OfWriter) -> Result<Bytes, Error> {
        let writing = self.writing()?;
        writing
            .term
            .tenure
            .during(writing.answer(self, asker, question))
            .await?
    }
}

impl Respondent for Moves {
    fn answer(self: Arc<Self>, from: Origin, question: Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> {
        Box::pin(async move {
            let answer = self.answer_node(from, &question).await;
            answer.map(Vec::from).map_err(|error| error.to_string())
        })
    }
}

impl PartKeeper for Moves {
    fn answer(self: Arc<Self>, request: PartRequest) -> BoxFuture<'static, Result<Answer, Error>> {
        Box::pin(async move {
            let writing = self.writing()?;
            writing.term.tenure.during(writing.parts.answer(request)).await?
        })
    }
}

impl Writing {
    async fn run(&self) {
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

    async fn answer(&self, moves: &Moves, asker: CellName, question: OfWriter) -> Result<Bytes, Error> {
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
            OfWriter::Waits => encode(&(node.writer.waits(Vec::new()).await?, node.writer.deadlocks())),
            OfWriter::OpenParts => encode(&self.parts.open_parts().await?),
            OfWriter::Settle(id, decision) => encode(&self.parts.settle_by_hand(id, decision).await?),
            OfWriter::Added(for_good) => encode(&self.added(for_good).await?),
            OfWriter::Add(cell, capacity, confirm) => encode(&self.add(cell, capacity, confirm).await?),
            OfWriter::Rebalance(change, confirm) => encode(&moves.answer_rebalance(self, change, confirm).await?),
            OfWriter::Pause(paused) => encode(&self.change_balance(|it| it.paused = paused).await?),
            OfWriter::Rebalancing => encode(&self.rebalancing().await?),
            OfWriter::Audit => encode(&moves.answer_audit(self).await?),
            OfWriter::Contents(is_first) => encode(&self.contents(is_first).await?),
            OfWriter::Point(name) => encode(&moves.make_point(self, name).await?),
            OfWriter::OfPoint(step) => self.step_of_point(step).await?,
            OfWriter::Remove(cell, confirm) => encode(&self.remove(cell, confirm).await?),
            OfWriter::Candidate(main, references) => encode(&self.candidate(main, &references).await?),
            OfWriter::Follow(batch) => encode(&self.follow(&batch).await?),
            OfWriter::Compare(theirs, filter) => encode(&theirs.compare(Snapshot::take(&node.shared, &filter).await?)),
            OfWriter::Step(request, definitions) => {
                if let Some(theirs) = definitions {
                    let ours = term.tables(ShardSet::EMPTY).await?.definitions();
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
        match term.tables(ShardSet::EMPTY).await {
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
