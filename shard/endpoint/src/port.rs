//! The endpoint as the coordinator sees it: a session's pools and sockets, the clock, and the nodes.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use derive_more::Deref;
use synapse_engine_identity::CellName;
use synapse_shard_classify::Catalog;
use synapse_shard_control::{Answer, NodeRequest, WriterRequest};
use synapse_shard_coordinator::{
    Cells, Connection, Counted, Dispatcher, Freshness, Host, LastLook, Limits, Lost, Node, Plans, WriterAnswer,
};
use synapse_shard_relay::{Backend, CommitId, InternalExchange, Problem, Relay, Settings, cancelled};
use synapse_shard_socket::now;
use synapse_wal_retry::Schedule;
use tokio::io::empty;
use tokio::time::{Instant, sleep};

use crate::clients::{Activity, Client};
use crate::deadlocks::Watch;
use crate::node_pools::{Access, NodePools};
use crate::pool::Server;
use crate::pump::{read, write};
use crate::session::{Checkout, NextConnection, Session};
use crate::{Endpoint, lock};

/// A wait for a place in a pool that takes longer may be a part of a circle.
const PLACE_MAX: Duration = Duration::from_secs(1);
/// So may a longer wait for a writer that hands over. Several such waits can follow each other, and all have to fit into its patience.
const HANDOVER_MAX: Duration = Duration::from_millis(250);

/// The fixed moment of the coordinators' clock.
static CLOCK: LazyLock<Instant> = LazyLock::new(Instant::now);

/// What one distributed transaction uses of its endpoint.
pub(crate) struct Services {
    endpoint: Arc<Endpoint>,
    client: Arc<Client>,
    pub(crate) watch: Watch,
    query_timeout: Option<Duration>,
}

/// A node, with the pools of one opening of its gate.
#[derive(Clone, Deref)]
pub(crate) struct Gate(pub(crate) Arc<NodePools>);

impl Cells for Session {
    type Connection = Checkout;
    type Host = Services;

    fn session(&mut self) -> (&mut Relay, &mut Dispatcher) {
        (&mut self.relay, &mut self.routing.dispatcher)
    }

    fn startup(&self) -> &Settings {
        &self.opening
    }

    fn host(&self) -> Services {
        Services {
            endpoint: Arc::clone(&self.endpoint),
            client: Arc::clone(&self.client),
            watch: Watch::new(&self.endpoint, &self.client),
            query_timeout: self.timer.as_ref().and_then(|timer| timer.of_queries()),
        }
    }

    fn follow_map(&mut self) {
        self.routing.follow_map(&self.endpoint, &mut self.relay);
    }

    async fn borrow(
        &mut self,
        cell: CellName,
        access: Access,
        freshness: Freshness,
        waited: Duration,
    ) -> Result<Checkout, Problem> {
        let next = match freshness {
            Freshness::Usual => self.next,
            Freshness::New => NextConnection::New,
        };
        self.borrow_in(cell, access, next, Instant::now() - waited).await
    }

    fn enlist(&mut self, checkout: &mut Checkout) {
        self.routing.note_route(&self.relay, checkout);
        checkout.server.backend.follow_catalog(self.endpoint.catalog.version());
    }

    fn follow_types(&mut self, checkout: &Checkout) {
        self.types.follow(&mut self.relay, &checkout.node_pools);
    }

    fn resume(&mut self, checkout: &Checkout) {
        self.follow_types(checkout);
        self.is(checkout.activity(), now());
    }

    fn poll_flush(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Lost>> {
        if let Some(problem) = self.dismissal() {
            self.end(&problem);
            return Poll::Ready(Err(Lost));
        } else if !self.relay.output().is_empty() {
            let sent = write(&mut self.socket, context, self.relay.output()).map_err(|_| Lost)?;
            self.relay.sent(sent);
            self.metrics().sent.add(sent as u64);
        }
        if self.relay.has_room() {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    }
}

/// Returns when a client has waited [`PLACE_MAX`] for a pool. Its wait for the pool's node does not count.
async fn long_wait_for_place(activity: impl Fn() -> Activity) {
    let (mut schedule, mut since) = (Schedule::every(PLACE_MAX / 10), Instant::now());
    while since.elapsed() < PLACE_MAX && schedule.wait().await {
        if !matches!(activity(), Activity::Waiting(Some(_))) {
            since = Instant::now();
        }
    }
}

impl Host for Services {
    type Node = Gate;

    fn now(&self) -> Duration {
        CLOCK.elapsed()
    }

    async fn sleep(&self, time: Duration) {
        sleep(time).await;
    }

    fn random(&self) -> u128 {
        rand::random()
    }

    async fn compute<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        tokio::task::spawn_blocking(work).await.ok()
    }

    fn limits(&self) -> Limits {
        let config = self.endpoint.config();
        Limits {
            wait: config.wait_timeout,
            query: self.query_timeout,
            gather_bytes: usize::try_from(config.gather_limit.0).unwrap_or(usize::MAX),
        }
    }

    fn catalog(&self) -> (u64, Arc<Catalog>) {
        self.endpoint.catalog.copy()
    }

    fn plans(&self) -> &Plans {
        &self.endpoint.plans
    }

    fn count(&self, event: Counted) {
        let metrics = &self.endpoint.metrics;
        let counter = match event {
            Counted::Rerouted => &metrics.rerouted,
            Counted::TwoPhaseCommit => &metrics.distributed,
            Counted::CommitRolledBack => &metrics.distributed_rolled_back,
            Counted::CommitInDoubt => &metrics.distributed_unknown,
            Counted::SnapshotRetry => &metrics.snapshots_repeated,
            Counted::ShortQuery => &metrics.short_queries,
            Counted::MultiCellQuery(strategy) => &metrics.ways[strategy as usize],
        };
        counter.add(1);
    }

    fn writer(&self, cell: CellName) -> Option<Gate> {
        lock(&self.endpoint.cells).of(cell).writer.clone().map(Gate)
    }

    async fn await_writer(&self, cell: CellName) -> Gate {
        Gate(self.endpoint.watch(|cells| cells.of(cell).writer.clone()).await)
    }

    fn serves(&self, cell: CellName) -> bool {
        lock(&self.endpoint.cells).serves(cell, Access::Write)
    }

    async fn may_wait_in_circle(&self, cell: CellName) {
        let is_full = long_wait_for_place(|| lock(&self.client.activity).0);
        let hands_over = async {
            sleep(HANDOVER_MAX).await;
            self.endpoint
                .watch(|cells| cells.of(cell).gates_of_writers().find(|gate| gate.drains()))
                .await;
        };
        tokio::select! {
            () = is_full => {}
            () = hands_over => {}
        }
    }

    async fn ask_outcome(&self, node: &Gate, commit_id: CommitId) -> Result<Option<Option<Problem>>, Problem> {
        self.endpoint.ask_outcome(node, commit_id).await
    }

    fn interruption(&self) -> Option<Problem> {
        self.client.is_interrupted().then(cancelled)
    }

    fn cancel_done(&self) {
        self.client.cancel_done();
    }

    fn wake(&self) {
        self.client.wake();
    }

    fn add_branch(&self, cell: CellName, process: synapse_shard_twophase::ServerProcess) {
        self.watch.add(cell, process);
    }

    fn waits(&self, waits: bool) {
        self.watch.waits(waits);
    }

    fn yields(&self, yields: bool) {
        self.watch.yields(yields);
    }

    fn take_deadlock(&self) -> Option<Problem> {
        self.watch.take_deadlock()
    }
}

impl Connection for Checkout {
    type Node = Gate;

    fn node(&self) -> &Gate {
        &self.node_pools
    }

    fn access(&self) -> Access {
        self.access
    }

    fn pid(&self) -> u32 {
        self.server.pid()
    }

    fn backend(&mut self) -> &mut Backend {
        &mut self.server.backend
    }

    fn last_look(&mut self) -> &mut LastLook {
        &mut self.server.last_look
    }

    fn send(&mut self, context: &mut Context<'_>) -> Result<(), Lost> {
        let Server { socket, backend, .. } = &mut *self.server;
        backend.sent(write(socket, context, backend.output()).map_err(|_| Lost)?);
        Ok(())
    }

    fn receive(&mut self, exchange: &mut InternalExchange, context: &mut Context<'_>) -> Result<usize, Lost> {
        let Server { socket, backend, .. } = &mut *self.server;
        read(socket, context, |bytes| backend.hear_internal(exchange, bytes)).map_err(|_| Lost)
    }

    async fn cancel(&mut self) -> bool {
        self.send_cancel_request().await
    }

    fn close(&mut self) {
        self.server.socket = Box::new(empty());
        self.server.backend.abandon();
    }

    fn give_back(self) {
        self.permit.give_back(self.server, Instant::now());
    }
}

impl Node for Gate {
    fn cell(&self) -> CellName {
        self.cell
    }

    async fn ask(&self, request: WriterRequest) -> Option<WriterAnswer> {
        match self.0.ask(NodeRequest::Branch(request)).await? {
            Answer::Whether(whether) => Some(WriterAnswer::Whether(whether)),
            Answer::Stream(stream) => Some(WriterAnswer::Stream(stream)),
            Answer::Refused(why) => Some(WriterAnswer::Refused(why)),
            Answer::Role(_)
            | Answer::Catalog(_)
            | Answer::Position(_)
            | Answer::Outcome(_)
            | Answer::Types(_)
            | Answer::Admission(_)
            | Answer::Certificate(_)
            | Answer::Waits(_) => None,
        }
    }

    fn tell(&self, request: WriterRequest) {
        self.contact.tell(NodeRequest::Branch(request));
    }

    fn is_gone(&self) -> bool {
        self.gone.is_cancelled()
    }

    async fn gone(&self) {
        self.gone.cancelled().await;
    }

    fn carries(&self) -> bool {
        self.carries.load(Relaxed)
    }

    fn proves_order(&self) -> bool {
        self.proves_order.load(Relaxed)
    }

    fn other_locale(&self) -> Option<String> {
        lock(&self.other_locale).clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The login to a new writer looks like a full pool. A repeat for that would fail a transaction that has drawn an id.
    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_writer_is_no_wait_for_a_place() {
        let pool = ("n1".parse().unwrap(), Access::Write);
        for writer_after in (0..3000).step_by(10).map(Duration::from_millis) {
            let began = Instant::now();
            long_wait_for_place(|| Activity::Waiting((began.elapsed() >= writer_after).then_some(pool))).await;
            let waited = began.elapsed() - writer_after;
            assert!(
                (PLACE_MAX * 9 / 10..=PLACE_MAX).contains(&waited),
                "{waited:?} for the pool of a writer that came after {writer_after:?}"
            );
        }
    }
}
