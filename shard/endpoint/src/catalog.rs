//! The endpoint's copy of the catalogue, and each thread's verdicts by it.

use std::cell::RefCell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_identity::Origin;
use synapse_shard_classify::{Cache, Catalog, Freshness};
use synapse_shard_control::{Answer, NodeRequest, Report};
use synapse_shard_relay::Relay;
use synapse_wal_retry::Failures;
use tokio::time::{Instant, sleep};

use crate::session::Over;
use crate::{Endpoint, lock};

const RETRY_DELAY: Duration = Duration::from_secs(1);

thread_local! {
    static CACHE: RefCell<Cache> = RefCell::default();
}

pub(crate) struct CatalogCopy {
    state: Mutex<State>,
    /// Changes when the threads have to forget their verdicts.
    version: AtomicU64,
    /// One long text is parsed at a time. That bounds the memory of the trees.
    parser: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    catalog: Arc<Catalog>,
    /// How many changes of code are known.
    changes: u64,
    /// That number and the node's version of the catalogue, from just before the copy was made.
    fetched: Option<(u64, u64)>,
    /// The last version of the code that was reported. Each node has its own.
    code: Option<(Origin, u64)>,
    /// Whether a node has announced code that is about to commit.
    expects_code: bool,
    /// Whether verdicts need routes. A catalogue without tables is outdated then.
    wants_routes: bool,
}

impl State {
    fn replace(&mut self, mut catalog: Catalog, fetched: Option<(u64, u64)>) {
        let lacks_routes = self.wants_routes && catalog.tables.is_none();
        if lacks_routes {
            catalog.tables = Some(Default::default());
        }
        (self.catalog, self.fetched) = (Arc::new(catalog), fetched.filter(|_| !lacks_routes));
    }

    fn freshness(&self) -> Freshness {
        match self.fetched {
            Some((changes, _)) if changes == self.changes && !self.expects_code => Freshness::Current,
            Some(_) | None => Freshness::Outdated,
        }
    }
}

impl CatalogCopy {
    pub(crate) fn new() -> Self {
        CatalogCopy {
            state: Mutex::default(),
            version: AtomicU64::new(1),
            parser: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// With a version that is not newer than it.
    pub(crate) fn copy(&self) -> (u64, Arc<Catalog>) {
        (self.version(), Arc::clone(&lock(&self.state).catalog))
    }

    pub(crate) fn freshness(&self) -> Freshness {
        lock(&self.state).freshness()
    }

    /// Code has changed. No statement counts as clean until there is a new copy.
    pub(crate) fn outdate(&self) {
        let mut state = lock(&self.state);
        if state.freshness() == Freshness::Current {
            self.version.fetch_add(1, Ordering::Release);
        }
        state.changes += 1;
    }

    pub(crate) fn want_routes(&self) {
        let mut state = lock(&self.state);
        if !std::mem::replace(&mut state.wants_routes, true) {
            let (catalog, fetched) = (Catalog::clone(&state.catalog), state.fetched);
            state.replace(catalog, fetched);
            self.version.fetch_add(1, Ordering::Release);
        }
    }

    pub(crate) fn expect_code(&self, is_expected: bool) {
        let mut state = lock(&self.state);
        let before = state.freshness();
        state.expects_code = is_expected;
        if state.freshness() != before {
            self.version.fetch_add(1, Ordering::Release);
        }
    }

    pub(crate) fn hear(&self, report: &Report) {
        let before = lock(&self.state).code.replace((report.origin, report.code.0));
        if before.is_some_and(|(origin, code)| origin == report.origin && code != report.code.0) {
            self.outdate();
        }
    }
}

impl Endpoint {
    pub(crate) fn with_cache<T>(&self, work: impl FnOnce(&mut Cache) -> T) -> T {
        CACHE.with_borrow_mut(|cache| {
            cache.follow(self.catalog.version(), || {
                let state = lock(&self.catalog.state);
                (Arc::clone(&state.catalog), state.freshness())
            });
            let done = work(cache);
            if let parsed @ 1.. = cache.take_parsed() {
                self.metrics.parsed.add(parsed);
            }
            done
        })
    }

    /// Gives the cache the verdict on a session's long text. It fails only when the endpoint stops.
    pub(crate) async fn parse_long_text(&self, relay: &Relay) -> Result<(), Over> {
        let _alone = self.catalog.parser.lock().await;
        if let Some(long) = self.with_cache(|cache| relay.long_text(cache)) {
            let (verdict, long) = tokio::task::spawn_blocking(|| (long.judge(), long))
                .await
                .map_err(|_| Over)?;
            self.with_cache(|cache| cache.learn(&long, verdict));
        }
        Ok(())
    }
}

/// Fetches the catalogue whenever it has changed.
pub(crate) async fn follow(endpoint: Arc<Endpoint>) {
    let (copy, mut changed) = (&endpoint.catalog, endpoint.changed.subscribe());
    let mut failures = Failures::to("read which functions write");
    while changed.changed().await.is_ok() {
        let Some((contact, report)) = lock(&endpoint.cells).informant() else {
            continue;
        };
        let (wanted, began) = (Some((lock(&copy.state).changes, report.catalog)), Instant::now());
        if report.catalog == 0 || lock(&copy.state).fetched == wanted {
            continue;
        }
        let answer = contact.ask(NodeRequest::Catalog).await;
        let pause = if let Ok(Answer::Catalog(catalog)) = answer {
            lock(&copy.state).replace(*catalog, wanted);
            copy.version.fetch_add(1, Ordering::Release);
            endpoint.changed.send_replace(());
            failures.reset();
            // A migration must not keep the node busy with copies.
            RETRY_DELAY.min(5 * began.elapsed())
        } else {
            failures.add(&answer.err().unwrap_or_default());
            RETRY_DELAY
        };
        sleep(pause).await;
    }
}
