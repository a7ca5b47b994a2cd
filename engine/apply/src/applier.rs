//! deliver -> resolve -> apply: chooses which transactions are applied next.

mod drops;
mod explain;
mod failed;
mod known;
mod past;
mod queue;
mod sessions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_change::{Change, Part, Relation};
use synapse_engine_context::clock;
use synapse_engine_context::error::Error;
use synapse_engine_context::peer::Again;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_identity::{Origin, RowId};
use synapse_engine_plan::{Path, Unsent};
use synapse_engine_replication::Delivery;
use synapse_engine_setup::{COMMITS, SCHEMA};
use synapse_engine_statements::{BarrierSession, Session, our_roidents};
use synapse_wal_retry::Schedule;
use synapse_wal_types::{Lsn, Oid};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::applying::Applying;
use crate::batch::{Displacement, Failure, Kept, Reported, Work, changes_schema, has_rows};
use crate::feed::{Feed, Next};
pub use drops::Drops;
pub(crate) use known::{Fitting, Known};
use queue::{OriginQueue, TRANSACTIONS_MAX};
use sessions::session;
pub use sessions::take_origins;

/// The most changes in one transaction of the applier. This bounds memory, and how long rows stay locked.
const CHANGES_MAX: usize = 8_000;
/// How often the applier looks again at what only time, or a change of the catalogue, can mend.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// So long it waits for the end of joining, once in the interval. Another session may hold that up.
const JOIN_END_MAX: Duration = Duration::from_secs(5);
const JOIN_END_INTERVAL: Duration = Duration::from_secs(30);

/// Applies what peers sent, one transaction at a time.
pub struct Applier {
    /// The node.
    pub shared: Arc<Shared>,
    /// What it shares with the tasks beside it.
    pub applying: Arc<Applying>,
    /// The kernel, which takes the decisions.
    pub kernel: Arc<Mutex<NodeKernel>>,
    /// One session for each origin.
    pub sessions: BTreeMap<Origin, Session>,
    pub(crate) barriers: BarrierSession,
    pub(crate) next_barrier: u64,
    pub(crate) roidents: Vec<Oid>,
    /// Rows that the exact path deletes in the current batch.
    pub deleted: Vec<RowId>,
    /// Rows that the exact path makes from writes of several nodes, or brings back, in the current batch.
    pub came: Vec<RowId>,
    /// Rows that the exact path displaces in the current batch.
    pub(crate) displaced: Vec<Displacement>,
    /// Rows with values that no node has sent. This node has to send them once the current transaction is committed.
    pub(crate) unsent: Vec<Unsent>,
    /// The rows over which recent batches found conflicts.
    pub(crate) reported: Reported,
    /// Rows of which the next attempt keeps a copy, because rows of this node refer to them.
    pub(crate) kept: BTreeMap<Origin, Vec<Kept>>,
    /// The foreign keys that the open transaction has left as they were, once it has changed the schema.
    pub(crate) unchanged_keys: Option<Arc<crate::orphans::Keys>>,
    /// Whether the next schema change locks its fenced tables before its first statement.
    pub(crate) locks_first: bool,
    /// A session that reads the catalogue.
    pub catalog: tokio_postgres::Client,
    /// When a re-check that cannot be done is tried again.
    rests: Option<Again>,
    /// When it last began to wait for the end of joining.
    let_join_end: Option<Instant>,
    /// Tables and columns that are missing here and that their origins have dropped.
    pub drops: Arc<Drops>,
    queues: BTreeMap<Origin, OriginQueue>,
    stop: CancellationToken,
}

impl Applier {
    /// Connects.
    pub fn new(
        applying: Arc<Applying>,
        kernel: Arc<Mutex<NodeKernel>>,
        sessions: BTreeMap<Origin, Session>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        Box::pin(async move {
            let shared = Arc::clone(&applying.shared);
            let sql::Server { config, tls } = sql::Server::of(&shared.config.postgres.dsn)?;
            let barriers = BarrierSession::connect(&config, tls, "synapsed barrier", &shared.prefix).await?;
            let catalog = sql::connect(&shared, "catalogue").await?;
            let roidents = our_roidents(&catalog).await?;
            // Capture may read barriers of an earlier run again. The numbers of this run are greater.
            let next_barrier = clock::now_hlc().0;
            Ok(Applier {
                shared,
                applying,
                kernel,
                sessions,
                barriers,
                next_barrier,
                roidents,
                deleted: Vec::new(),
                came: Vec::new(),
                displaced: Vec::new(),
                unsent: Vec::new(),
                reported: Reported::since(Lsn::ZERO),
                kept: BTreeMap::new(),
                unchanged_keys: None,
                locks_first: false,
                catalog,
                rests: None,
                let_join_end: None,
                drops: Arc::default(),
                queues: BTreeMap::new(),
                stop,
            })
        })
    }

    /// Waits until capture has caught up with this node's own stream, then applies until something breaks or the
    /// registers have to be rebuilt.
    pub fn run(mut self) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let id = self.next_barrier;
            self.next_barrier += 1;
            self.barriers.commit(id).await?;
            let mut read = self.shared.stream.barrier.subscribe();
            if read.wait_for(|last| *last >= id).await.is_err() {
                return Ok(());
            }
            for (origin, ahead, applied) in lock(&self.kernel).correct_frontier() {
                tracing::warn!(%origin, %ahead, %applied, "the replication origin had passed a transaction that never committed; applying that transaction now");
            }
            // An earlier run took all its verdicts before this position.
            self.reported = Reported::since(lock(&self.kernel).stamper().state().captured);
            let last = lock(&self.kernel).stamper().state().last_txn;
            self.shared.fates.send_modify(|fates| fates.resumed = Some(last));
            let behind_copies = self.shared.joining.copied().is_some();
            *self.shared.server.trouble.lock().expect(UNPOISONED) = None;
            self.shared.server.enter(if behind_copies {
                Phase::Copying
            } else {
                Phase::Streaming
            });
            self.shared.wake_applier();
            // An earlier generation may have committed orphans without learning that the commit succeeded.
            self.applying.orphans.noted();
            tracing::info!("streaming");
            let mut applier_wakeup = self.shared.applier_wakeup.subscribe();
            let mut looked = Instant::now();
            loop {
                applier_wakeup.borrow_and_update();
                if self.shared.is_in_doubt() {
                    self.open_lines().await?;
                    if self.leave_doubt().await? {
                        return Ok(());
                    }
                }
                // This is not left to idle moments: other links are busy while one waits for its table.
                if looked.elapsed() >= POLL_INTERVAL {
                    self.look_again().await?;
                    self.drop_past().await?;
                    self.pass_fetched()?;
                    looked = Instant::now();
                }
                if self.turn().await? {
                    continue;
                }
                tokio::select! {
                    () = self.stop.cancelled() => return Ok(()),
                    _ = applier_wakeup.changed() => {}
                    () = self.applying.blocks_ready.notified() => {}
                    () = tokio::time::sleep_until(self.waits_until().unwrap_or(looked + POLL_INTERVAL)) => {}
                }
            }
        })
    }

    /// Does one piece of work, if there is any.
    async fn turn(&mut self) -> Result<bool, Error> {
        let recheck = lock(&self.kernel).next_recheck();
        if let Some(recheck) = recheck {
            if self.rests.is_some_and(|again| !again.is_due(std::time::Instant::now())) {
                return Ok(false);
            }
            self.follow_schema().await?;
            return match self.recheck(recheck).await {
                Ok(()) => {
                    self.rests = None;
                    *self.applying.rechecking.lock().expect(UNPOISONED) = None;
                    Ok(true)
                }
                Err(Failure::Broken(error)) => Err(error),
                Err(failure) => self.recheck_failed(&recheck, &failure).await,
            };
        }
        self.open_lines().await?;
        let origins: Vec<Origin> = self.queues.keys().copied().collect();
        let mut worked = false;
        for origin in origins {
            self.let_join_end().await;
            worked |= self.skip_if_asked(origin).await?;
            if self.gather(origin)? && !self.shared.schema.holds_rows_back() {
                if self.queues[&origin].waiting.front().is_some_and(has_rows) {
                    self.follow_schema().await?;
                }
                worked |= self.apply(origin).await?;
            }
        }
        Ok(worked)
    }

    /// The end of joining locks each table, and a large transaction that began first would hold it up for minutes.
    async fn let_join_end(&mut self) {
        let Some(copied) = self.shared.joining.copied() else {
            return;
        };
        let has_waited = self.let_join_end.is_some_and(|at| at.elapsed() < JOIN_END_INTERVAL);
        if has_waited || lock(&self.kernel).lacks(&copied.target).is_some() {
            return;
        }
        self.let_join_end = Some(Instant::now());
        self.shared.wake_applier();
        let mut schedule = Schedule::every(Duration::from_millis(10)).within(JOIN_END_MAX);
        while self.shared.joining.copied().is_some() && schedule.wait().await {}
    }

    /// Reads the catalogue if a schema change has outdated it. A run of changes without rows costs one reading.
    async fn follow_schema(&mut self) -> Result<(), Error> {
        if self.shared.schema.changed.swap(false, Ordering::AcqRel) {
            self.applying.refresh(&mut self.catalog).await?;
            self.sessions.values_mut().for_each(Session::forget_tables);
        }
        Ok(())
    }

    /// Opens a queue for every origin that has a log.
    async fn open_lines(&mut self) -> Result<(), Error> {
        for origin in self.shared.logs.journal.origins() {
            if origin == self.shared.me || self.queues.contains_key(&origin) || self.is_spent(origin) {
                continue;
            }
            if !self.sessions.contains_key(&origin) {
                let session = session(&self.shared, origin).await?;
                self.roidents = our_roidents(&self.catalog).await?;
                self.sessions.insert(origin, session);
            }
            let after = lock(&self.kernel).frontier().get(origin);
            let feed = Feed::start(&self.applying, origin, after, self.stop.child_token());
            let queue = OriginQueue {
                feed,
                waiting: VecDeque::new(),
                at_most: TRANSACTIONS_MAX,
                path: Path::Set,
                gave_way: 0,
                merges_until: None,
                rests_until: Instant::now(),
                tried: self.shared.directory().fingerprint,
            };
            self.queues.insert(origin, queue);
        }
        Ok(())
    }

    /// Moves the transactions that may be applied now into the origin's queue. Returns whether the queue is to be
    /// applied now.
    fn gather(&mut self, origin: Origin) -> Result<bool, Error> {
        let queue = self
            .queues
            .get_mut(&origin)
            .expect("a line is opened before it is gathered");
        let mut peers = self.shared.peers();
        let peer = peers.entry(origin.node).or_default();
        if peer
            .stop
            .as_ref()
            .is_some_and(|stop| !stop.again.is_due(std::time::Instant::now()))
        {
            return Ok(false);
        }
        let mut kernel = lock(&self.kernel);
        let now = self.shared.stream.clock.monotonic();
        // This node's own clock counts too: peers may not have been heard from yet.
        kernel.own_clock(clock::now_hlc(), now);
        (peer.waits_for, peer.clock_ahead) = (None, None);
        if queue.waiting.front().is_some_and(alone) {
            return Ok(true);
        }
        let mut changes: usize = queue.waiting.iter().map(Next::changes).sum();
        let mut ran_dry = false;
        while queue.waiting.len() < queue.at_most && changes < CHANGES_MAX {
            let Some(next) = queue.feed.peek()? else {
                ran_dry = true;
                break;
            };
            match kernel.delivery(&next.stamp(), now) {
                Delivery::Duplicate => {
                    queue.feed.pass();
                    continue;
                }
                Delivery::WaitsFor(other, lsn) => {
                    peer.waits_for = Some((other, lsn));
                    break;
                }
                Delivery::Held { hlc } => {
                    peer.clock_ahead = Some(hlc);
                    break;
                }
                Delivery::Lost => {
                    if kernel.lost(origin) {
                        tracing::warn!(%origin, lost = %next.stamp().txn, "dropped a transaction that depends on lost transactions of a removed node");
                    }
                    break;
                }
                Delivery::Now => {}
            }
            let alone = alone(&next);
            if alone && !queue.waiting.is_empty() {
                break;
            }
            changes += next.changes();
            queue.feed.pass();
            queue.waiting.push_back(next);
            if alone {
                break;
            }
        }
        let merges = ran_dry && queue.merges();
        Ok(!queue.waiting.is_empty() && !merges)
    }

    /// When the first of the queues that wait for more transactions to merge continues.
    fn waits_until(&self) -> Option<Instant> {
        self.queues.values().filter_map(OriginQueue::waits_until).min()
    }

    async fn apply(&mut self, origin: Origin) -> Result<bool, Error> {
        let fingerprint = self.shared.directory().fingerprint;
        let queue = self.queue(origin);
        let count = queue.waiting.len().min(queue.at_most);
        let path = queue.path;
        queue.tried = fingerprint;
        let txns: Vec<Next> = queue.waiting.iter().take(count).cloned().collect();
        let large = txns.len() == 1 && (txns[0].part() != Part::Whole || changes_schema(&txns[0]));
        let work = if large {
            Work::Large(txns[0].clone())
        } else {
            Work::Batch(txns.clone())
        };
        let began = Instant::now();
        let done = self.attempt(origin, &work, path).await;
        let queue = self.queue(origin);
        match done {
            Ok(()) => {
                queue.waiting.drain(..count);
                queue.at_most = (queue.at_most * 2).min(TRANSACTIONS_MAX);
                queue.path = Path::Set;
                queue.applied(began.elapsed());
                queue.gave_way = 0;
                if let Some(peer) = self.shared.peers().get_mut(&origin.node) {
                    (peer.stop, peer.trying) = (None, None);
                }
                let name = origin.node.to_string();
                self.shared.counters.applied(&name, count as u64);
                self.shared.wake_applier();
                if std::mem::take(&mut self.feed(origin).had_huge_row) {
                    self.sessions.remove(&origin);
                    self.sessions.insert(origin, session(&self.shared, origin).await?);
                }
                Ok(true)
            }
            Err(Failure::Broken(error)) => Err(error),
            Err(failure) => self.failed(origin, &txns, path, failure).await,
        }
    }

    /// The feed that has the further parts of a large transaction.
    pub(crate) fn feed(&mut self, origin: Origin) -> &mut Feed {
        &mut self.queue(origin).feed
    }

    fn queue(&mut self, origin: Origin) -> &mut OriginQueue {
        self.queues
            .get_mut(&origin)
            .expect("a queue is opened before it is used")
    }
}

/// Whether a transaction is a batch of its own: one too large for a block, one that changes the schema, one that
/// truncates tables, or one that resends values. So is one that deletes notes of commits in several cells: merged with
/// those that have made them, it would leave no trace in this server's WAL, where a restore looks for them (decision 47).
fn alone(next: &Next) -> bool {
    let is_notes = |relation: &Relation| relation.name == COMMITS && relation.schema == SCHEMA;
    next.part() != Part::Whole
        || next.block.transactions[next.at].resends()
        || changes_schema(next)
        || next.block.changes_of(next.at).any(|change| match change {
            Change::Truncate { .. } => true,
            Change::Delete { relation, .. } => is_notes(relation),
            Change::Insert { .. } | Change::Update { .. } => false,
        })
}
