//! A node's part in the feeds: its tasks, its status, and its answers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use synapse_engine_apply::applying::Applying;
use synapse_engine_cluster::feeds::{self, Holds};
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::{CellName, Origin};
use synapse_engine_membership::{Malformed, Membership, Respondent, Response};
use synapse_engine_writer::{FeedServer, Tenure, Writer};
use synapse_wal_client::Duplex;
use synapse_wal_retry::Failures;

use crate::connection;
use crate::error::Error;
use crate::member::{self, Question};
use crate::node::{ANSWER_MAX, Node};
use crate::registry::Registry;
use crate::store::{Feed, Store};

/// How often a node looks at the settings of feeds, and asks for its status.
const INTERVAL: Duration = Duration::from_secs(1);
/// Creating a feed waits for the rounds, and for open schema changes.
const CHANGE_MAX: Duration = Duration::from_secs(90);
/// A shorter wait is a failover.
const WAIT_SHOWN_AFTER: Duration = Duration::from_secs(15);
/// A subscription asks again every five seconds, and only its own log says that it fails.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(30);

const REFUSED: &str = "a consumer asks for a snapshot of several cells, and gets no rows of those tables; hint: subscribe and \
    refresh with copy_data = false, and copy the rows yourself";
const LOOSE: &str = "since this daemon's start an application has written a logical message that is not transactional, and no \
    feed has those; hint: call pg_logical_emit_message(true, …)";

/// This node's part in the feeds.
#[derive(Debug)]
pub struct Feeds {
    node: Arc<Node>,
    applying: Arc<Applying>,
    /// This node's present term as a writer. In `main` it keeps the feeds.
    writing: Mutex<Option<(Tenure, Option<Arc<Registry>>)>>,
    heard: Mutex<(Vec<Feed>, Option<Instant>)>,
    /// The session for lists.
    idle: Mutex<Option<Store>>,
}

impl Feeds {
    /// From now on the questions of other nodes are answered.
    #[must_use]
    pub fn new(applying: Arc<Applying>, membership: Arc<Membership>, writer: Arc<Writer>) -> Arc<Self> {
        let node = Arc::new(Node {
            shared: Arc::clone(&applying.shared),
            membership,
            writer,
            parked: member::Parked::default(),
            own: OnceLock::new(),
            idle: Mutex::default(),
        });
        let feeds = Arc::new(Feeds {
            node,
            applying,
            writing: Mutex::default(),
            heard: Mutex::default(),
            idle: Mutex::default(),
        });
        feeds.node.own.get_or_init(|| Arc::downgrade(&feeds));
        feeds.node.membership.answered_by(&feeds);
        feeds.node.writer.endpoints.feeds_served_by(Arc::downgrade(&feeds) as _);
        feeds
    }

    /// What this node has last heard of the feeds.
    #[must_use]
    pub fn status(&self) -> Vec<Feed> {
        let ((heard, at), mut lost) = (self.heard.lock().expect(UNPOISONED).clone(), self.node.holds().lost);
        let silence = at.map(|it| it.elapsed()).filter(|it| *it > ANSWER_MAX);
        let with_loss = |feed: Feed| Feed {
            lag_seconds: feed.lag_seconds + silence.unwrap_or_default().as_secs_f64(),
            waits: silence
                .map(|_| "the writer of main does not answer".to_owned())
                .or(feed.waits),
            lost: lost.remove(&feed.name).or(feed.lost),
            ..feed
        };
        heard.into_iter().map(with_loss).collect()
    }

    /// Which feeds are lost, or get no new changes. No application notices either.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let warning = |feed: Feed| match (feed.lost, feed.waits) {
            (Some(why), _) => Some(Error::Lost(feed.name, why).to_string()),
            (None, Some(why)) if feed.lag_seconds > WAIT_SHOWN_AFTER.as_secs_f64() => {
                Some(format!("feed {} gets no new changes: {why}", feed.name))
            }
            (None, _) => None,
        };
        let (feeds, has_loose) = (self.status(), &self.node.shared.logs.has_loose_message);
        let loose = (!feeds.is_empty() && has_loose.load(Ordering::Relaxed)).then(|| LOOSE.to_owned());
        let refused = self
            .registry()
            .ok()
            .and_then(|it| *it.refused_snapshot.lock().expect(UNPOISONED));
        let refused = refused
            .filter(|it| it.elapsed() < REFUSAL_SHOWN_FOR)
            .map(|_| REFUSED.to_owned());
        feeds
            .into_iter()
            .filter_map(warning)
            .chain(loose)
            .chain(refused)
            .collect()
    }

    /// Asks the writer of `main`.
    ///
    /// # Errors
    /// When there is none.
    pub fn list(&self) -> BoxFuture<'_, Result<Vec<Feed>, Error>> {
        self.ask(Question::List, ANSWER_MAX)
    }

    /// Creates a feed, and returns all.
    ///
    /// # Errors
    /// Why not, with a hint.
    pub fn create(&self, name: String, publications: Vec<String>) -> BoxFuture<'_, Result<Vec<Feed>, Error>> {
        self.ask(Question::Create(name, publications), CHANGE_MAX)
    }

    /// Drops a feed that nobody reads, and returns the others.
    ///
    /// # Errors
    /// Why not, with a hint.
    pub fn remove(&self, name: String) -> BoxFuture<'_, Result<Vec<Feed>, Error>> {
        self.ask(Question::Drop(name), CHANGE_MAX)
    }

    fn ask(&self, question: Question, patience: Duration) -> BoxFuture<'_, Result<Vec<Feed>, Error>> {
        Box::pin(async move {
            let feeds: Vec<Feed> = self.node.ask_writer(CellName::MAIN, question, patience).await?;
            *self.heard.lock().expect(UNPOISONED) = (feeds.clone(), Some(Instant::now()));
            Ok(feeds)
        })
    }

    /// Runs until the daemon stops.
    ///
    /// # Errors
    /// None: failures are retried.
    pub fn run(self: Arc<Self>) -> BoxFuture<'static, Result<(), synapse_engine_context::error::Error>> {
        Box::pin(async move {
            let work = async { tokio::join!(self.write(), self.follow()) };
            self.node.shared.shutdown.run_until_cancelled(work).await;
            Ok(())
        })
    }

    async fn write(&self) {
        loop {
            let tenure = self.node.writer.tenure().await;
            let is_main = self.node.shared.cell().is_main();
            let registry = is_main.then(|| Arc::new(Registry::new(&self.node, tenure.clone())));
            *self.writing.lock().expect(UNPOISONED) = Some((tenure.clone(), registry.clone()));
            let work = async {
                match &registry {
                    Some(registry) => drop(tokio::join!(registry.run(), registry.order.run())),
                    None => std::future::pending().await,
                }
            };
            let ended = tenure.during(work).await;
            tracing::debug!(?ended, "this node no longer answers for the feeds");
            *self.writing.lock().expect(UNPOISONED) = None;
            self.idle.lock().expect(UNPOISONED).take();
        }
    }

    async fn follow(&self) {
        let mut failures = Failures::to("follow the state of the feeds").if_lasting();
        let mut conflicts = BTreeMap::new();
        loop {
            next_tick(INTERVAL).await;
            failures.note(self.look(&mut conflicts).await);
        }
    }

    /// `told` has the conflicts that are dealt with, by table.
    async fn look(&self, told: &mut BTreeMap<String, u64>) -> Result<(), Error> {
        let (node, holds) = (&self.node, self.node.holds());
        let mut conflicts = BTreeMap::new();
        for (class, count) in self.applying.conflicts.found() {
            *conflicts.entry(class.table).or_default() += count;
        }
        let is_new = |it: &(&String, &u64)| {
            !holds.floors.is_empty() && told.get(it.0) != Some(it.1) && !it.0.starts_with("synapse.")
        };
        for table in Vec::from_iter(conflicts.iter().filter(is_new).map(|it| it.0)) {
            node.membership.put(&feeds::conflict_setting(table), Some("")).await?;
        }
        *told = conflicts;
        let given_up: BTreeSet<String> = node.shared.logs.given_up_feeds.borrow().clone();
        for feed in given_up.iter().filter(|it| holds.floors.contains_key(*it)) {
            let why = format!("the journal of {} came near its limit", node.shared.me.node);
            node.lose(feed, &why).await?;
        }
        let forget = |now: &mut BTreeSet<String>| now.retain(|it| !given_up.contains(it));
        node.shared.logs.given_up_feeds.send_modify(forget);
        match (holds.is_empty(), node.shared.state().has_feeds) {
            (true, false) => self.heard.lock().expect(UNPOISONED).0.clear(),
            // What a node knows after its start may be old.
            (true, true) if Holds::of(&*node.membership.latest().await?).is_empty() => {
                node.shared.change_state(|state| state.has_feeds = false)?;
                node.idle.lock().expect(UNPOISONED).take();
                self.idle.lock().expect(UNPOISONED).take();
            }
            (true, true) => {}
            (false, false) => node.shared.change_state(|state| state.has_feeds = true)?,
            (false, true) => drop(self.list().await?),
        }
        Ok(())
    }

    fn registry(&self) -> Result<Arc<Registry>, Error> {
        let writing = self.writing.lock().expect(UNPOISONED).clone();
        writing.and_then(|it| it.1).ok_or(Error::NoWriter(CellName::MAIN))
    }

    pub(crate) fn respond(&self, question: Question) -> BoxFuture<'_, Result<Response<Question>, Error>> {
        Box::pin(async move {
            let node = &self.node;
            Ok(match question {
                Question::Hold => Response::of(&member::hold(node).await?),
                Question::Look { is_thorough } => {
                    let writing = self.writing.lock().expect(UNPOISONED).clone();
                    let (tenure, _) = writing.ok_or(Error::NoWriter(node.shared.cell()))?;
                    Response::of(&tenure.during(member::look(node, &tenure, is_thorough)).await??)
                }
                Question::Summaries(range) => Response::of(
                    &member::reading(node, range, |node, log, it| member::summaries(&node.shared, log, it)).await?,
                ),
                Question::Blocks(range, part) => {
                    let blocks = member::reading(node, range, move |node, log, it| {
                        member::blocks(&node.parked, log, it, part)
                    });
                    Response::of(&blocks.await?.map(|blocks| node.parked.cut(node.shared.me, blocks)))
                }
                Question::Rest(number) => Response::of(&node.parked.rest(node.shared.me, number)),
                Question::List | Question::Create(..) | Question::Drop(_) => {
                    let registry = self.registry()?;
                    Response::of(&registry.tenure.during(self.operate(&registry, question)).await??)
                }
            })
        })
    }

    async fn operate(&self, registry: &Arc<Registry>, question: Question) -> Result<Vec<Feed>, Error> {
        let kept = self.idle.lock().expect(UNPOISONED).take();
        let store = match kept.filter(|it| !it.0.is_closed()) {
            Some(store) => store,
            None => Store::open(&self.node).await?,
        };
        if let Question::Create(name, publications) = &question {
            registry.create(name, false).await?;
            if let Err(error) = registry.open(&store, name, publications, false).await {
                // Its transaction is open.
                drop(store);
                return registry.remove(name).await.and(Err(error));
            }
        } else if let Question::Drop(name) = &question {
            registry.remove(name).await?;
        }
        let feeds = registry.list(&store).await?;
        *self.idle.lock().expect(UNPOISONED) = (!feeds.is_empty()).then_some(store);
        Ok(feeds)
    }
}

impl Respondent for Feeds {
    type Request = Question;
    type Error = Error;

    fn answer(
        self: Arc<Self>,
        from: Origin,
        question: Result<Question, Malformed>,
    ) -> BoxFuture<'static, Result<Response<Question>, Error>> {
        Box::pin(async move {
            let is_member = self.node.agreed().cells().any(|(_, members)| members.contains(from));
            self.respond(is_member.then_some(question).ok_or(Error::Stranger(from))??)
                .await
        })
    }
}

impl FeedServer for Feeds {
    fn serve(&self, client: Box<dyn Duplex>, server: Box<dyn Duplex>) -> Result<BoxFuture<'static, ()>, String> {
        let registry = self.registry().map_err(|error| error.to_string())?;
        Ok(Box::pin(async move {
            let ended = registry.tenure.during(connection::run(&registry, client, server)).await;
            tracing::debug!(?ended, "a replication connection has ended");
        }))
    }
}
