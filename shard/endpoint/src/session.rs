//! The life of a client that has signed in.

use std::collections::BTreeMap;
use std::future::{pending, poll_fn};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use synapse_engine_context::config::endpoint::{Pool as PoolMode, Quorum, Writes};
use synapse_engine_identity::CellName;
use synapse_shard_coordinator::{Cells, Coordinator, Next};
use synapse_shard_map::Version;
use synapse_shard_relay::{Binding, Need, Pooling, Problem, Relay, Settings, Step, handover};
use synapse_shard_socket::now;
use synapse_wal_client::Duplex;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::time::{Instant, timeout};

use crate::clients::{Activity, Client};
use crate::departure::Departure;
use crate::directory::Seat;
use crate::node_pools::{Access, NodePools};
use crate::pool::{Permit, Pool, Server, write_all};
use crate::port::Gate;
use crate::pump::Event;
use crate::routing::{Routing, await_catalog};
use crate::startup::Startup;
use crate::timeouts::Timer;
use crate::types::SessionTypes;
use crate::user::User;
use crate::{Endpoint, lock};

/// How long a last message to the client, or the cleaning of its connection, may take.
const GOODBYE_MAX: Duration = Duration::from_secs(5);
/// How many greetings are kept for a role.
const GREETINGS_MAX: usize = 32;
/// Tells `synapse.require_writer` what a server connection is for.
const PORT: &str = "synapse.port";

pub(crate) struct Session {
    pub(crate) endpoint: Arc<Endpoint>,
    pub(crate) socket: Box<dyn Duplex>,
    pub(crate) client: Arc<Client>,
    pub(crate) user: Arc<User>,
    pub(crate) relay: Relay,
    /// The startup message of its server connections.
    pub(crate) opening: Settings,
    /// The settings that it has connected with, until it is greeted.
    pub(crate) ungreeted: Option<Settings>,
    pub(crate) next: NextConnection,
    /// Where its last write went. That holds until the pool is closed.
    pub(crate) route: Option<(Arc<NodePools>, Arc<Pool>)>,
    pub(crate) seats: BTreeMap<CellName, Option<Seat>>,
    pub(crate) routing: Routing,
    pub(crate) types: SessionTypes,
    pub(crate) coordinator: Coordinator<Session>,
    /// `None` if there was no timeout when it signed in.
    pub(crate) timer: Option<Box<Timer>>,
}

/// Which server connection a session takes next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NextConnection {
    Any,
    /// A used one has failed it.
    New,
    /// A new one with all of the client's parameters, so that the `login` event triggers run for this client.
    Own,
}

/// A server connection in the hands of a session.
pub(crate) struct Checkout {
    pub(crate) server: Box<Server>,
    pub(crate) permit: Permit,
    pub(crate) node_pools: Gate,
    pub(crate) access: Access,
    /// The version of its cell's placement by which it was chosen.
    pub(crate) routed_by: Option<Version>,
}

/// The session is over when its output is sent.
pub(crate) struct Over;

impl Drop for Session {
    fn drop(&mut self) {
        self.endpoint.clients.remove(&self.client);
    }
}

impl Session {
    pub(crate) fn new(
        endpoint: Arc<Endpoint>,
        socket: Box<dyn Duplex>,
        client: Arc<Client>,
        user: Arc<User>,
        startup: Startup,
    ) -> Box<Self> {
        let pooling = startup
            .pooling
            .unwrap_or(match endpoint.config().pool_of(&startup.role) {
                PoolMode::Session => Pooling::Session,
                PoolMode::Transaction => Pooling::Transaction,
                PoolMode::Statement => Pooling::Statement,
            });
        let (mut opening, mut settings) = (startup.at_start, startup.settings);
        if pooling == Pooling::Session {
            opening = opening.iter().chain(std::mem::take(&mut settings).iter()).collect();
        }
        // These come last, so that no option of the client takes their place.
        opening.set("user", startup.role.as_bytes());
        opening.set("database", startup.database.as_bytes());
        match endpoint.config().quorum {
            _ if opening.get("synchronous_commit").is_some() => {}
            // A role's own level counts if it is the stronger one.
            _ if user.has(|role| role.awaits_apply.0) => opening.set("synchronous_commit", b"remote_apply"),
            Quorum::Off => {}
            Quorum::Durable => opening.set("synchronous_commit", b"remote_write"),
            Quorum::Applied => opening.set("synchronous_commit", b"remote_apply"),
        }
        if client.who.port == Access::Read {
            opening = read_only(opening);
        } else if endpoint.config().writes == Writes::One {
            opening.set(PORT, b"writer");
        }
        // Equal clients share one copy of all three.
        let key = [opening, settings];
        let next = if user.has(|role| role.has_login_trigger.0) {
            NextConnection::Own
        } else {
            NextConnection::Any
        };
        let known = lock(&user.greetings)
            .iter()
            .find(|(of, _)| *of == key && next == NextConnection::Any)
            .cloned();
        let ([opening, settings], reported) = known.map_or((key, None), |(key, reported)| (key, Some(reported)));
        let mut relay = Relay::new(client.id, pooling, settings.clone(), endpoint.memory.share());
        relay.address = Some(client.who.address);
        if let Some(reported) = &reported {
            relay.greet(reported);
        }
        let ungreeted = reported.is_none().then_some(settings);
        Box::new(Session {
            timer: Timer::of(&endpoint.config()),
            endpoint,
            socket,
            client,
            user,
            relay,
            opening,
            ungreeted,
            next,
            route: None,
            seats: BTreeMap::new(),
            routing: Routing::new(startup.cell),
            types: SessionTypes::default(),
            coordinator: Coordinator::default(),
        })
    }

    pub(crate) async fn run(&mut self) {
        self.client.attach().await;
        while self.transaction().await.is_ok() {}
        self.coordinator = Coordinator::default();
        let said = Box::pin(timeout(GOODBYE_MAX, self.say_goodbye())).await;
        tracing::debug!(address = %self.client.who.address, ?said, "a client's session has ended");
    }

    /// A client reads its error only after it has sent the rest of its message. libpq drops it if the connection ends before.
    async fn say_goodbye(&mut self) -> std::io::Result<()> {
        write_all(&mut self.socket, self.relay.output()).await?;
        let missing = std::mem::take(&mut self.relay).missing_bytes();
        if missing > 0 {
            copy(&mut (&mut self.socket).take(missing as u64), &mut sink()).await?;
            self.socket.shutdown().await?;
            copy(&mut self.socket, &mut sink()).await?;
        }
        Ok(())
    }

    /// From the client's next message until it has no server connection again.
    async fn transaction(&mut self) -> Result<(), Over> {
        while poll_fn(|context| self.poll_idle(context)).await? == Need::Parse {
            Box::pin(self.endpoint.parse_long_text(&self.relay)).await?;
        }
        if self.coordinator.reserves() && !Box::pin(self.reserve()).await {
            self.is(Activity::Idle, now());
            return Ok(());
        }
        let (checkout, waited) = match self.take_reserved().or_else(|| self.borrow_at_once()) {
            None => {
                // Not the time of the round: a reader is promised all that had committed before its query came.
                let asked = Instant::now();
                (Box::pin(self.borrow(asked)).await?, asked.elapsed())
            }
            checkout => (checkout, Duration::ZERO),
        };
        let mut began = now();
        let Some(mut checkout) = checkout else {
            self.is(Activity::Idle, began);
            return Ok(());
        };
        self.metrics().waits.observe(waited);
        self.follow_types(&checkout);
        checkout.server.backend.follow_catalog(self.endpoint.catalog.version());
        match self.next {
            NextConnection::Any | NextConnection::New => handover::begin(&mut self.binding(&mut checkout)),
            NextConnection::Own => Arc::clone(&self.endpoint)
                .with_cache(|cache| handover::begin_after_login(&mut self.binding(&mut checkout), cache)),
        }
        self.is(checkout.activity(), began);
        self.routing.note_route(&self.relay, &mut checkout);
        loop {
            let step = match poll_fn(|context| self.poll_turn(&mut checkout, &mut began, context)).await {
                Event::Step(Step::Idle) => {
                    let now = now();
                    self.ended(&checkout, now - began);
                    let is_lent = self.relay.pooling != Pooling::Session || checkout.permit.is_for_login();
                    if is_lent && !checkout.server.backend.is_pinned() {
                        checkout.permit.give_back(checkout.server, now);
                        self.is(Activity::Idle, now);
                        return Ok(());
                    }
                    self.relay.forget_cancel();
                    self.follow_types(&checkout);
                    self.is(checkout.activity(), now);
                    continue;
                }
                event @ (Event::Step(_) | Event::Cancel | Event::Interrupt(_) | Event::Read) => {
                    match Box::pin(self.attend_to(event, &mut checkout)).await? {
                        Next::Relay => continue,
                        Next::Leave => break,
                        Next::Step(step) => step,
                    }
                }
            };
            break Box::pin(self.end_turn(step, checkout)).await?;
        }
        self.routing.dispatcher.follow(&mut self.relay);
        self.is(Activity::Idle, Instant::now());
        Ok(())
    }

    fn take_reserved(&mut self) -> Option<Checkout> {
        self.coordinator.reserves().then_some(())?;
        let cell = self.next_cell()?;
        self.coordinator.take_reserved(cell)
    }

    /// Takes the connections for a repeat. Returns false if the transaction has failed instead.
    async fn reserve(&mut self) -> bool {
        let mut coordinator = std::mem::take(&mut self.coordinator);
        let is_reserved = coordinator.reserve(self).await;
        self.coordinator = coordinator;
        is_reserved
    }

    /// Has the coordinator do its task. If the client goes meanwhile, what waits is cancelled, and the session ends.
    async fn coordinate(&mut self, checkout: &mut Checkout) -> Next {
        let (dispatcher, client) = (&self.routing.dispatcher, Arc::clone(&self.client));
        let needs_client = self
            .endpoint
            .with_cache(|cache| dispatcher.task_needs_client(&mut self.relay, cache));
        let (departure, mut coordinator) = (Departure::watch(self), std::mem::take(&mut self.coordinator));
        let has_gone = async {
            match needs_client {
                true => departure.happens().await,
                false => pending().await,
            }
            client.kill();
        };
        let next = coordinator.run(self, checkout, has_gone).await;
        self.coordinator = coordinator;
        departure.end(self);
        next
    }

    /// What a turn can go on after.
    async fn attend_to(&mut self, event: Event, checkout: &mut Checkout) -> Result<Next, Over> {
        match event {
            Event::Cancel => self.cancel(checkout).await,
            Event::Interrupt(problem) => {
                self.relay.exchange.cancelled_for = Some(problem);
                self.cancel(checkout).await;
            }
            Event::Read => self.catch_up(&checkout.node_pools).await?,
            Event::Step(Step::Parse) => self.endpoint.parse_long_text(&self.relay).await?,
            Event::Step(Step::Catalog) => await_catalog(&self.endpoint)
                .await
                .map_err(|problem| self.end(&problem))?,
            Event::Step(Step::Paused) => return Ok(Box::pin(self.coordinate(checkout)).await),
            Event::Step(
                step @ (Step::Idle | Step::End | Step::Lost(_) | Step::Abandoned | Step::Unfit | Step::Elsewhere),
            ) => {
                return Ok(Next::Step(step));
            }
        }
        Ok(Next::Relay)
    }

    /// The branches in other cells are closed first, which rolls them back.
    async fn end_turn(&mut self, step: Step, checkout: Checkout) -> Result<(), Over> {
        self.coordinator.end_turn();
        // The repeat of a transaction whose snapshots have not agreed needs its pause.
        if !matches!(step, Step::Elsewhere) || self.routing.dispatcher.is_misrouted(&mut self.relay) {
            self.coordinator.end_retries();
        }
        match step {
            Step::Elsewhere => self.routing.leave_cell(&self.endpoint, &mut self.relay, checkout).await,
            Step::Unfit => {
                self.opening = self.relay.own_defaults().chain(self.opening.iter()).collect();
                self.next = NextConnection::New;
            }
            Step::End => return Err(self.leave(checkout).await),
            Step::Abandoned => self.endpoint.metrics.rolled_back.add(1),
            Step::Lost(last_words) => self.recover(checkout, last_words).await?,
            Step::Idle | Step::Parse | Step::Catalog | Step::Paused => unreachable!("the turn goes on"),
        }
        Ok(())
    }

    fn ended(&mut self, checkout: &Checkout, took: Duration) {
        let was = std::mem::replace(&mut self.next, NextConnection::Any);
        self.coordinator.end_turn();
        self.coordinator.end_retries();
        let (routed, used_shard) = self.routing.dispatcher.take_counts(&mut self.relay);
        if routed > 0 {
            self.endpoint.metrics.one_cell.add(routed);
        }
        if let Some(shard) = used_shard {
            self.endpoint.load[usize::from(shard.0)].fetch_add(1, Ordering::Relaxed);
        }
        if self.relay.take_defined_code() {
            self.endpoint.catalog.outdate();
        }
        let Some(settings) = self.ungreeted.take() else {
            let exchanges = self.relay.take_exchanges();
            self.metrics().queries.add(exchanges);
            return self.metrics().transactions.observe(took);
        };
        if was == NextConnection::Own {
            return;
        }
        let (key, mut greetings) = ([self.opening.clone(), settings], lock(&self.user.greetings));
        greetings.retain(|(of, _)| *of != key);
        greetings.insert(0, (key, checkout.server.backend.reported.clone()));
        greetings.truncate(GREETINGS_MAX);
    }

    /// Cleans the connection of a client that has left between two transactions. Any other is closed, which rolls back.
    async fn leave(&mut self, mut checkout: Checkout) -> Over {
        // The server would notice the closed connection only at the end of the statement.
        self.cancel(&mut checkout).await;
        if self.relay.output().is_empty() && handover::leave(&mut self.binding(&mut checkout)) {
            let mut began = Instant::now();
            let cleaned = timeout(
                GOODBYE_MAX,
                poll_fn(|context| self.poll_turn(&mut checkout, &mut began, context)),
            )
            .await;
            self.relay.sent(self.relay.output().len());
            if matches!(cleaned, Ok(Event::Step(Step::Idle))) {
                checkout.permit.give_back(checkout.server, Instant::now());
            }
        }
        Over
    }

    pub(crate) fn binding<'a>(&'a mut self, checkout: &'a mut Checkout) -> Binding<'a> {
        Binding {
            relay: &mut self.relay,
            backend: &mut checkout.server.backend,
        }
    }

    pub(crate) fn is(&self, activity: Activity, since: Instant) {
        *lock(&self.client.activity) = (activity, since);
    }

    pub(crate) fn metrics(&self) -> &crate::metrics::Port {
        self.endpoint.metrics.port(self.client.who.port)
    }

    pub(crate) fn end(&mut self, problem: &Problem) -> Over {
        self.relay.end(problem);
        Over
    }
}

impl Checkout {
    pub(crate) fn new(server: Box<Server>, permit: Permit, node_pools: Arc<NodePools>, access: Access) -> Self {
        Checkout {
            server,
            permit,
            node_pools: Gate(node_pools),
            access,
            routed_by: None,
        }
    }

    pub(crate) fn activity(&self) -> Activity {
        Activity::Active {
            pool: (self.node_pools.origin.node, self.access),
            server: self.server.pid(),
            pinned: self.server.backend.is_pinned(),
        }
    }
}

pub(crate) fn read_only(mut opening: Settings) -> Settings {
    opening.set("default_transaction_read_only", b"on");
    opening.set(PORT, b"reader");
    opening
}
