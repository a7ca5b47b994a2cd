//! Gets a session a connection to the right node.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_identity::{CellName, VersionVector};
use synapse_shard_control::{Answer, NodeRequest};
use synapse_shard_relay::{Pooling, Problem, Settings, cancelled, fit};
use synapse_wal_retry::poll;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::cells::Cells;
use crate::clients::Activity;
use crate::directory::{Directory, Floor};
use crate::node_pools::{Access, NodePools};
use crate::open::Opener;
use crate::plan::Plan;
use crate::pool::{Permit, Pool, Server};
use crate::pump::while_connected;
use crate::session::{Checkout, NextConnection, Over, Session, read_only};
use crate::{Endpoint, lock};

/// The pause after a server has not let the endpoint in.
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How many holders of a full pool an error names.
const HOLDERS_MAX: usize = 3;
/// What helps when a server has too many connections.
pub(crate) const FULL: &str = "end other sessions there, raise max_connections or the role's limit, or lower [endpoint] pool-size or max-connections";

type Route = (Arc<NodePools>, Arc<Pool>);

/// What `PAUSE` does to a wait.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pause {
    Holds,
    Passes,
}

impl Session {
    /// The usual case, without a timer: the way is known, and a connection is idle.
    pub(crate) fn borrow_at_once(&mut self) -> Option<Checkout> {
        let cell = self.next_cell().filter(|_| !self.endpoint.config().split)?;
        let (node_pools, pool) = self.route.as_ref().filter(|(pools, _)| pools.cell == cell)?;
        let permit = pool.free_permit()?;
        let server = self.idle_server(&permit, &self.opening, self.next)?;
        Some(Checkout::new(server, permit, Arc::clone(node_pools), Access::Write))
    }

    fn idle_server(&self, permit: &Permit, opening: &Settings, next: NextConnection) -> Option<Box<Server>> {
        match next {
            NextConnection::Any => permit.take(opening, |server| fit(&self.relay, &server.backend)),
            NextConnection::New | NextConnection::Own => None,
        }
    }

    /// `None` if the client has cancelled its statement meanwhile.
    pub(crate) async fn borrow(&mut self, asked: Instant) -> Result<Option<Checkout>, Over> {
        let (plan, next, config) = (self.plan(), self.next, self.endpoint.config());
        let (client, deadline, mut failure) = (Arc::clone(&self.client), asked + config.wait_timeout, None);
        let borrowed = tokio::select! {
            biased;
            () = client.interruption() => None,
            borrowed = timeout_at(deadline, self.wait(None, (plan, next), asked, &mut failure)) => Some(borrowed),
        };
        match borrowed {
            Some(Ok(Ok(checkout))) => Ok(Some(checkout)),
            Some(Ok(Err(refusal))) => Err(self.end(&refusal)),
            // The session ends: a client that went on after a failed BEGIN would commit each statement by itself.
            Some(Err(_)) => {
                let cell = self.next_cell();
                Err(self.end(&self.timed_out(cell, failure)))
            }
            None => {
                // If no statement has failed, the session asks for a connection again.
                self.endpoint.with_cache(|cache| self.relay.cancel_waiting(cache));
                client.cancel_done();
                Ok(None)
            }
        }
    }

    /// A connection for a further branch of the transaction.
    pub(crate) async fn borrow_in(
        &mut self,
        cell: CellName,
        access: Access,
        next: NextConnection,
        asked: Instant,
    ) -> Result<Checkout, Problem> {
        let plan = match (access, self.client.who.port) {
            (Access::Write, _) => Plan::Write,
            (Access::Read, Access::Write) => Plan::Read,
            (Access::Read, Access::Read) => self.plan(),
        };
        let (client, deadline, mut failure) = (
            Arc::clone(&self.client),
            asked + self.endpoint.config().wait_timeout,
            None,
        );
        let borrowed = tokio::select! {
            biased;
            () = client.interruption() => {
                client.cancel_done();
                return Err(cancelled());
            }
            borrowed = timeout_at(deadline, self.wait(Some(cell), (plan, next), asked, &mut failure)) => borrowed,
        };
        borrowed.unwrap_or_else(|_| Err(self.timed_out(Some(cell), failure)))
    }

    fn plan(&mut self) -> Plan {
        Plan::of(&self.endpoint, &self.client, &mut self.relay)
    }

    pub(crate) fn next_cell(&mut self) -> Option<CellName> {
        self.routing.next_cell(&self.endpoint, &mut self.relay)
    }

    async fn await_cell(&mut self, asked: Instant) -> Result<CellName, Problem> {
        self.is(Activity::Waiting(None), asked);
        let mut changed = self.endpoint.changed.subscribe();
        loop {
            if let Some(cell) = self.next_cell() {
                return Ok(cell);
            }
            let received = &self.endpoint.metrics.port(self.client.who.port).received;
            let change = while_connected(&mut self.socket, &mut self.relay, received, changed.changed());
            change.await?.expect("the endpoint has the sender");
        }
    }

    /// Without a cell it follows the dispatcher's choice, which a move can change.
    async fn wait(
        &mut self,
        cell: Option<CellName>,
        (plan, next): (Plan, NextConnection),
        asked: Instant,
        failure: &mut Option<String>,
    ) -> Result<Checkout, Problem> {
        let access = plan.access();
        let split = (access != self.client.who.port).then(|| read_only(self.opening.clone()));
        loop {
            let cell = match cell.or_else(|| self.next_cell()) {
                Some(cell) => cell,
                None => Box::pin(self.await_cell(asked)).await?,
            };
            let known = self.route.as_ref();
            let known =
                known.filter(|(pools, pool)| access == Access::Write && pools.cell == cell && !pool.is_closed());
            let route = match known {
                Some(route) => Some(route.clone()),
                None => Box::pin(self.find_or_look_again(cell, plan, asked)).await?,
            };
            let Some((node_pools, pool)) = route else { continue };
            self.is(Activity::Waiting(Some((node_pools.origin.node, access))), asked);
            if self.types.lack(&self.relay, &node_pools) {
                (self.route, *failure) = (None, Some(format!("{} has not told its types", node_pools.origin.node)));
                sleep(RETRY_DELAY).await;
                continue;
            }
            let permit = if self.only_greets() && lock(&self.endpoint.cells).paused {
                Box::pin(pool.permit_only_for_login()).await
            } else if self.only_greets() && self.relay.pooling != Pooling::Session {
                Box::pin(pool.permit_for_login()).await
            } else {
                let received = &self.endpoint.metrics.port(self.client.who.port).received;
                while_connected(&mut self.socket, &mut self.relay, received, pool.permit()).await?
            };
            let Some(permit) = permit else { continue };
            let opening = split.as_ref().unwrap_or(&self.opening);
            let server = match self.idle_server(&permit, opening, next) {
                idle @ Some(_) => idle,
                None => {
                    let own = self
                        .ungreeted
                        .iter()
                        .filter(|_| next == NextConnection::Own)
                        .flat_map(Settings::iter);
                    let opening = own.chain(opening.iter()).collect();
                    permit.make_room();
                    let opener = Opener {
                        endpoint: &self.endpoint,
                        user: &self.user,
                        role: &self.client.who.role,
                    };
                    Box::pin(opener.open(&node_pools, access, opening, (asked, &mut *failure))).await?
                }
            };
            if let Some(server) = server {
                return Ok(Checkout::new(server, permit, node_pools, access));
            }
        }
    }

    /// Such a first turn runs nothing, and cannot pin the client. So neither a full pool nor a pause holds it up.
    fn only_greets(&self) -> bool {
        self.ungreeted.is_some() && self.next != NextConnection::Own
    }

    /// `None` if another cell takes what needs no certain one now.
    async fn find_or_look_again(
        &mut self,
        cell: CellName,
        plan: Plan,
        asked: Instant,
    ) -> Result<Option<Route>, Problem> {
        let (endpoint, before) = (
            Arc::clone(&self.endpoint),
            (self.routing.any_cell, self.routing.near_cell),
        );
        tokio::select! {
            biased;
            route = self.find(cell, plan, asked) => route.map(Some),
            () = endpoint.watch(|cells| ((cells.any, cells.near) != before).then_some(())) => {
                self.routing.follow_map(&self.endpoint, &mut self.relay);
                Ok(None)
            }
        }
    }

    async fn find(&mut self, cell: CellName, plan: Plan, asked: Instant) -> Result<Route, Problem> {
        let (access, only_greets) = (plan.access(), self.only_greets());
        self.is(Activity::Waiting(None), asked);
        let (endpoint, who, seats) = (&*self.endpoint, &self.client.who, &mut self.seats);
        let route = |node_pools: &Arc<NodePools>| {
            let size = endpoint.config().pool_size_of(&who.role);
            let pool = node_pools.pool((access, Arc::clone(&who.role)), size);
            (Arc::clone(node_pools), pool)
        };
        let pause = if only_greets { Pause::Passes } else { Pause::Holds };
        let of_writes = |directory: &mut Directory| directory.writer.as_ref().map(route);
        if plan == Plan::Write {
            let writer = async {
                let line = Arc::clone(&lock(&endpoint.cells).of(cell).line);
                let _first = if only_greets { None } else { Some(line.lock().await) };
                endpoint.until(cell, pause, of_writes).await
            };
            let received = &endpoint.metrics.port(who.port).received;
            let route = while_connected(&mut self.socket, &mut self.relay, received, writer).await?;
            // Its first statement must not find a way past a pause.
            self.route = (!only_greets).then(|| route.clone());
            return Ok(route);
        }
        let of_writer = |directory: &mut Directory| directory.writing()?.general().map(route);
        if plan == Plan::ReadOnWriter {
            return Ok(endpoint.until(cell, pause, of_writer).await);
        }
        let floor = if endpoint.config().read_your_writes {
            endpoint.floor(cell, asked).await
        } else {
            Arc::default()
        };
        let reader = |directory: &mut Directory| {
            let known = directory.reader(seats.entry(cell).or_default(), || {
                format!("{} {} {}", who.role, who.application, who.address.ip())
            })?;
            Some((route(known.general()?), known.report.applied.covers_all(&floor)))
        };
        let (chosen, is_current) = endpoint.until(cell, pause, reader).await;
        let asked = async {
            let (limit, question) = (endpoint.config().failover_after, NodeRequest::Applied((*floor).clone()));
            chosen.0.contact.ask_within(limit, question).await
        };
        if is_current || matches!(asked.await, Some(Answer::Whether(true))) {
            return Ok(chosen.clone());
        }
        Ok(endpoint.until(cell, pause, of_writer).await)
    }

    /// A session that keeps its connection to a reader waits before each transaction until that node is current.
    pub(crate) async fn catch_up(&mut self, node_pools: &NodePools) -> Result<(), Over> {
        let endpoint = Arc::clone(&self.endpoint);
        let is_current = async {
            let floor = endpoint.floor(node_pools.cell, Instant::now()).await;
            // The node itself waits a moment before it says no.
            poll("a reader's node to catch up", RETRY_DELAY, || async {
                while let Ok(answer) = node_pools.contact.ask(NodeRequest::Applied((*floor).clone())).await {
                    if matches!(answer, Answer::Whether(true)) {
                        return true;
                    }
                }
                false
            })
            .await
        };
        let limit = endpoint.config().wait_timeout;
        if timeout(limit, node_pools.gone.run_until_cancelled(is_current))
            .await
            .is_ok()
        {
            return Ok(());
        }
        let what = format!(
            "{} has not caught up with a writer within {limit:?}",
            node_pools.origin.node
        );
        let problem = Problem::new("57P03", what)
            .detail("The session keeps its server connection, so it cannot read on another node.")
            .hint("Connect again. `synapsectl status` says more.");
        Err(self.end(&problem))
    }

    fn timed_out(&self, cell: Option<CellName>, failure: Option<String>) -> Problem {
        let (config, role) = (self.endpoint.config(), &self.client.who.role);
        let (activity, waited) = (lock(&self.client.activity).0, config.wait_timeout);
        self.endpoint.metrics.timeouts.add(1);
        let Activity::Waiting(Some(full)) = activity else {
            let problem = Problem::new("57P03", format!("no node could take the transaction within {waited:?}"));
            let mut cells = lock(&self.endpoint.cells);
            let nodes = cells.describe();
            return match cell.filter(|cell| cells.map.is_some() && cells.of(*cell).writer.is_none()) {
                Some(cell) => problem
                    .detail(&format!(
                        "It needs cell {cell}, of which this endpoint reaches no writer. {nodes}"
                    ))
                    .hint("Start the nodes of that cell. `synapsectl cell list` says whether others reach it."),
                None => problem
                    .detail(&nodes)
                    .hint("Use another endpoint. `synapsectl status` and `writer show` say more."),
            };
        };
        let holders = self
            .endpoint
            .clients
            .holders()
            .into_iter()
            .filter_map(|(client, activity, time)| {
                let Activity::Active { pool, server, pinned } = activity else {
                    return None;
                };
                let (who, pinned) = (&client.who, if pinned { ", pinned" } else { "" });
                (pool == full && who.role == *role).then(|| {
                    format!(
                        "{} ({:?}) has held process {server} for {time:.1?}{pinned}.",
                        who.address, who.application
                    )
                })
            });
        let holders: Vec<String> = holders.collect();
        if let Some(why) = failure.as_ref().filter(|_| holders.len() < config.pool_size_of(role)) {
            let what = format!("the pool of \"{role}\" could open no connection within {waited:?}: {why}");
            return Problem::new("53300", what).hint(&format!("If the server is full, {FULL}."));
        }
        let detail: Vec<String> = failure
            .map(|why| format!("{why}."))
            .into_iter()
            .chain(holders.into_iter().take(HOLDERS_MAX))
            .collect();
        Problem::new(
            "53300",
            format!(
                "no connection of the pool of \"{role}\" on {} (size {}) was free within {waited:?}",
                full.0,
                config.pool_size_of(role)
            ),
        )
        .detail(&detail.join(" "))
        .hint("End long transactions, or raise [endpoint] pool-size. SHOW SERVERS on the console lists all holders.")
    }
}

impl Endpoint {
    /// Waits until the directory has an answer.
    async fn until<T>(&self, cell: CellName, pause: Pause, mut look: impl FnMut(&mut Directory) -> Option<T>) -> T {
        let is_held = |cells: &Cells| cells.paused && pause == Pause::Holds;
        self.watch(|cells| if is_held(cells) { None } else { look(cells.of(cell)) })
            .await
    }

    pub(crate) async fn watch<T>(&self, mut look: impl FnMut(&mut Cells) -> Option<T>) -> T {
        let mut changed = self.changed.subscribe();
        loop {
            if let Some(found) = look(&mut lock(&self.cells)) {
                return found;
            }
            changed.changed().await.expect("the endpoint has the sender");
        }
    }

    /// All that the writer had committed at `since`. One question serves every reader that came before it was asked.
    async fn floor(&self, cell: CellName, since: Instant) -> Arc<VersionVector> {
        let floor = Arc::clone(&lock(&self.cells).of(cell).floor);
        let mut floor = floor.lock().await;
        loop {
            if let Some((_, position)) = floor.as_ref().filter(|(asked, _)| *asked >= since) {
                return Arc::clone(position);
            }
            *floor = poll("a writer's position", RETRY_DELAY, || self.ask_position(cell)).await;
        }
    }

    async fn ask_position(&self, cell: CellName) -> Option<Floor> {
        let writer = self
            .until(cell, Pause::Passes, |directory| directory.writer.clone())
            .await;
        let asked = Instant::now();
        let Answer::Position(position) = writer.ask(NodeRequest::Position).await? else {
            return None;
        };
        // A node that has lost the lease reports that before it answers.
        (!writer.is_shut()).then(|| (asked, Arc::new(position)))
    }
}
