//! Gets a session a connection to the right node.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use synapse_engine_identity::VersionVector;
use synapse_shard_gate::{Answer, Question};
use synapse_shard_pool::{Error, Place, Pool, Server};
use synapse_shard_relay::{Pooling, Problem, Settings};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::balance::Breaker;
use crate::clients::Activity;
use crate::directory::Directory;
use crate::door::{Access, Door};
use crate::prepared::OtherNodes;
use crate::session::{Lent, Over, Session, read_only};
use crate::{Endpoint, lock};

/// The pause after a server has not let the endpoint in.
const AGAIN: Duration = Duration::from_millis(100);
/// A new password reaches the other nodes within this time.
const PASSWORD_MAX: Duration = Duration::from_secs(3);
/// How many holders of a full pool an error names.
const HOLDERS_MAX: usize = 3;
/// What helps when a server has too many connections.
const FULL: &str = "end other sessions there, raise max_connections or the role's limit, or lower [endpoint] pool-size";

type Route = (Arc<Door>, Arc<Pool>);

impl Session {
    /// The usual case, without a timer: the way is known, and a connection is idle.
    pub(crate) fn borrow_at_once(&mut self) -> Option<Lent> {
        let (door, pool) = self.route.as_ref().filter(|_| !self.endpoint.config.split)?;
        let place = pool.free_place()?;
        let server = self.idle_server(&place, &self.opening)?;
        Some(Lent {
            server,
            place,
            door: Arc::clone(door),
            access: Access::Write,
        })
    }

    /// One that was opened with other parameters is closed, to make room.
    fn idle_server(&self, place: &Place, opening: &Settings) -> Option<Box<Server>> {
        place
            .take(|server| server.startup == *opening && self.relay.fits(&server.backend))
            .filter(|server| server.startup == *opening)
    }

    /// `None` if the client has cancelled its statement meanwhile.
    pub(crate) async fn borrow(&mut self, asked: Instant) -> Result<Option<Lent>, Over> {
        let config = &self.endpoint.config;
        let may_split = config.split && self.pooling != Pooling::Session && self.client.who.port == Access::Write;
        let access = if may_split && self.endpoint.with_cache(|cache| self.relay.split(cache)) {
            Access::Read
        } else {
            self.client.who.port
        };
        let (client, deadline, mut failure) = (Arc::clone(&self.client), asked + config.wait_timeout, None);
        let borrowed = {
            let mut borrowing = pin!(timeout_at(deadline, self.wait(access, asked, &mut failure)));
            let is_over = || client.wants_cancel() || client.killed.load(Ordering::Relaxed);
            poll_fn(|context| {
                if is_over() {
                    Poll::Ready(None)
                } else {
                    borrowing.as_mut().poll(context).map(Some)
                }
            })
            .await
        };
        match borrowed {
            Some(Ok(Ok(lent))) => Ok(Some(lent)),
            Some(Ok(Err(refusal))) => Err(self.end(&refusal)),
            // The session ends: a client that went on after a failed BEGIN would commit each statement by itself.
            Some(Err(_)) => Err(self.end(&self.timed_out(failure))),
            None => {
                self.relay
                    .fail(Problem::new("57014", "canceling statement due to user request"));
                client.cancel_done();
                Ok(None)
            }
        }
    }

    async fn wait(&mut self, access: Access, asked: Instant, failure: &mut Option<String>) -> Result<Lent, Problem> {
        let split = (access != self.client.who.port).then(|| read_only(self.opening.clone()));
        loop {
            let (door, pool) = match self
                .route
                .as_ref()
                .filter(|(_, pool)| access == Access::Write && !pool.is_closed())
            {
                Some(route) => route.clone(),
                None => Box::pin(self.find(access, asked)).await,
            };
            self.is(Activity::Waiting(Some((door.origin.node, access))), asked);
            if self.lacks_types(&door) {
                (self.route, *failure) = (None, Some(format!("{} has not told its types", door.origin.node)));
                sleep(AGAIN).await;
                continue;
            }
            let Some(place) = pool.place().await else { continue };
            let opening = split.as_ref().unwrap_or(&self.opening);
            let server = match self.idle_server(&place, opening) {
                Some(server) => Ok(server),
                None => Box::pin(self.open(&door, access, opening.clone(), asked)).await?,
            };
            match server {
                Ok(server) => {
                    return Ok(Lent {
                        server,
                        place,
                        door,
                        access,
                    });
                }
                Err(why) => *failure = Some(why),
            }
        }
    }

    async fn find(&mut self, access: Access, asked: Instant) -> Route {
        self.is(Activity::Waiting(None), asked);
        let (endpoint, who, seat) = (&*self.endpoint, &self.client.who, &mut self.seat);
        let route = |door: &Arc<Door>| {
            (
                Arc::clone(door),
                door.pool((access, Arc::clone(&who.role)), endpoint.config.pool_size.get().into()),
            )
        };
        if access == Access::Write {
            let _first = endpoint.line.lock().await;
            return self
                .route
                .insert(endpoint.until(|directory| directory.writer.as_ref().map(route)).await)
                .clone();
        }
        let floor = if endpoint.config.read_your_writes {
            endpoint.floor(asked).await
        } else {
            Arc::default()
        };
        let reader = |directory: &mut Directory| {
            let known = directory.reader(seat, || {
                format!("{} {} {}", who.role, who.application, who.address.ip())
            })?;
            Some((route(known.general()?), known.report.applied.covers_all(&floor)))
        };
        let (chosen, is_current) = endpoint.until(reader).await;
        let asked = async {
            timeout(
                endpoint.config.failover_after,
                chosen.0.contact.ask(Question::Applied((*floor).clone())),
            )
            .await
        };
        if is_current || matches!(asked.await, Ok(Ok(Answer::Whether(true)))) {
            return chosen.clone();
        }
        endpoint
            .until(|directory| directory.writing()?.general().map(route))
            .await
    }

    /// A session that keeps its connection to a reader waits before each transaction until that node is current.
    pub(crate) async fn catch_up(&mut self, door: &Door) -> Result<(), Over> {
        let endpoint = Arc::clone(&self.endpoint);
        let is_current = async {
            let floor = endpoint.floor(Instant::now()).await;
            loop {
                match door.contact.ask(Question::Applied((*floor).clone())).await {
                    Ok(Answer::Whether(true)) => return,
                    Ok(_) => {}
                    Err(_) => sleep(AGAIN).await,
                }
            }
        };
        let limit = endpoint.config.wait_timeout;
        if timeout(limit, door.gone.run_until_cancelled(is_current)).await.is_ok() {
            return Ok(());
        }
        let what = format!("{} has not caught up with a writer within {limit:?}", door.origin.node);
        let problem = Problem::new("57P03", what)
            .detail("The session keeps its server connection, so it cannot read on another node.")
            .hint("Connect again. `synapsectl status` says more.");
        Err(self.end(&problem))
    }

    /// The inner error is worth another attempt.
    async fn open(
        &mut self,
        door: &Door,
        access: Access,
        opening: Settings,
        asked: Instant,
    ) -> Result<Result<Box<Server>, String>, Problem> {
        let (key, node) = (lock(&self.user.key).clone(), door.origin.node);
        let signed_in = async { Server::sign_in(door.contact.enter(Some(door.gate.id)).await?, opening, key).await };
        let Some(opened) = door.gone.run_until_cancelled(signed_in).await else {
            return Ok(Err(format!("{node} has gone")));
        };
        // What is wrong with one role says nothing about the node.
        let of_node = |problem: &Problem| problem.code.starts_with("57") || problem.code.starts_with("53");
        let why = match opened {
            Ok(mut server) => {
                server.backend.other_nodes = Some(OtherNodes::of(&self.endpoint, node));
                if access == Access::Read {
                    // For `target_session_attrs=standby`.
                    server.backend.reported.set("in_hot_standby", b"on");
                }
                lock(&self.endpoint.directory)
                    .nodes
                    .entry(node)
                    .and_modify(|known| known.breaker = Breaker::default());
                return Ok(Ok(server));
            }
            Err(Error::Refused(problem)) if problem.code == "28P01" && asked.elapsed() < PASSWORD_MAX => {
                problem.message
            }
            Err(Error::Refused(problem)) if problem.code.starts_with("28") => {
                if let Some(change) = self.change_of_role().await {
                    return Err(change);
                }
                let what = format!(
                    "the server of {node} has refused the endpoint: {}; hint: see its pg_hba.conf",
                    problem.message
                );
                self.endpoint.note_refusal(what);
                return Err(problem.hint(&format!("The server of {node} has refused the endpoint. It needs this role with the same stored password, and a line of pg_hba.conf that allows it scram-sha-256 from where the daemon connects.")));
            }
            Err(Error::Refused(problem)) if !of_node(&problem) => return Err(problem),
            Err(error) => {
                if matches!(&error, Error::Refused(problem) if problem.code == "53300") {
                    let what = format!("the server of {node} has refused the endpoint: {error}; hint: {FULL}");
                    self.endpoint.note_refusal(what);
                }
                self.endpoint.update(|directory| {
                    directory
                        .nodes
                        .entry(node)
                        .and_modify(|known| known.breaker.failed(Instant::now()));
                });
                error.to_string()
            }
        };
        sleep(AGAIN).await;
        Ok(Err(format!("{node}: {why}")))
    }

    fn timed_out(&self, failure: Option<String>) -> Problem {
        let (config, role) = (&self.endpoint.config, &self.client.who.role);
        let (activity, waited) = (lock(&self.client.activity).0, config.wait_timeout);
        self.endpoint.metrics.timeouts.add(1);
        let Activity::Waiting(Some(full)) = activity else {
            let problem = Problem::new("57P03", format!("no node could take the transaction within {waited:?}"));
            return problem
                .detail(&lock(&self.endpoint.directory).describe())
                .hint("Use another endpoint. `synapsectl status` and `writer show` say more.");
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
        if let Some(why) = failure
            .as_ref()
            .filter(|_| holders.len() < config.pool_size.get().into())
        {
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
                full.0, config.pool_size
            ),
        )
        .detail(&detail.join(" "))
        .hint("End long transactions, or raise [endpoint] pool-size. SHOW SERVERS on the console lists all holders.")
    }
}

impl Endpoint {
    /// Waits until the directory has an answer, and the endpoint is not paused.
    async fn until<T>(&self, mut look: impl FnMut(&mut Directory) -> Option<T>) -> T {
        self.watch(|directory| if directory.paused { None } else { look(directory) })
            .await
    }

    pub(crate) async fn watch<T>(&self, mut look: impl FnMut(&mut Directory) -> Option<T>) -> T {
        let mut changed = self.changed.subscribe();
        loop {
            if let Some(found) = look(&mut lock(&self.directory)) {
                return found;
            }
            changed.changed().await.expect("the endpoint has the sender");
        }
    }

    /// All that the writer had committed at `since`. One question serves every reader that came before it was asked.
    async fn floor(&self, since: Instant) -> Arc<VersionVector> {
        let mut floor = self.floor.lock().await;
        loop {
            if let Some((_, position)) = floor.as_ref().filter(|(asked, _)| *asked >= since) {
                return Arc::clone(position);
            }
            let (door, asked) = (self.until(|directory| directory.writer.clone()).await, Instant::now());
            if let Some(Ok(Answer::Position(position))) = door
                .gone
                .run_until_cancelled(door.contact.ask(Question::Position))
                .await
                // A node that has lost the lease reports that before it answers.
                && !door.is_shut()
            {
                *floor = Some((asked, Arc::new(position)));
            } else {
                sleep(AGAIN).await;
            }
        }
    }
}
