//! What the tasks of an endpoint share, and the threads on which they run.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use synapse_engine_audit::Audit;
use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_context::config::reload::File;
use synapse_engine_context::error::Error;
use synapse_engine_identity::{CellName, Region};
use synapse_engine_transport::Keys;
use synapse_shard_buffers::Budget;
use synapse_shard_control::{Node, NodeRequest, Report};
use synapse_shard_coordinator::{Guesses, Plans};
use synapse_shard_map::Shard;
use synapse_wal_retry::{Schedule, poll};
use tokio::runtime::Builder;
use tokio::sync::{broadcast, oneshot, watch};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::catalog::{self, CatalogCopy};
use crate::cells::Cells;
use crate::clients::Clients;
use crate::contact::Contact;
use crate::deadlocks::{self, Watches};
use crate::metrics::Metrics;
use crate::node_pools::Access;
use crate::reload::Configured;
use crate::tls::Tls;
use crate::user::User;
use crate::{certificate, contact, hba, listen, lock, named_roles};

/// PostgreSQL's grammar recurses in places, and the library has no guard against that. Pages that are not used cost nothing.
const STACK_BYTES: usize = 128 << 20;
/// How long open transactions may take when the endpoint stops.
const GRACE: Duration = Duration::from_secs(5);
/// How often idle connections expire, clients of long queries are checked, and the certificate is read again.
const TIDY_INTERVAL: Duration = Duration::from_secs(5);
/// A cancel request that falls further behind the answers waits for its timeout.
const CANCELS_MAX: usize = 64;
/// For how long `status` tells of a refused login.
const TOLD_FOR: Duration = Duration::from_secs(300);

/// How an endpoint reaches the nodes.
pub struct Cluster {
    /// The endpoint's certificate of the cluster.
    pub keys: Arc<Keys>,
    /// Link addresses to begin with.
    pub addresses: Vec<String>,
    /// The address at which the other nodes reach its own.
    pub advertised: Option<String>,
    /// The node in this process.
    pub own: Option<Arc<dyn Node>>,
    /// What it reads again when it is told to.
    pub file: Option<File>,
    /// Where it records refused logins, commands of the console, and agents' calls.
    pub audit: Audit,
    /// Where it is. Readers get the nearest nodes.
    pub region: Option<Region>,
}

/// An address for applications.
#[derive(derive_more::Debug)]
#[debug("Endpoint {{ config: {:?}, .. }}", self.config())]
pub struct Endpoint {
    pub(crate) configured: Mutex<Configured>,
    pub(crate) cluster: Cluster,
    pub(crate) cells: Mutex<Cells>,
    /// Changes with their map, and with [`Cells::any`]; 0 without a map.
    pub(crate) map_version: AtomicU64,
    /// Changes with each report of a node.
    pub(crate) changed: watch::Sender<()>,
    pub(crate) clients: Clients,
    /// The sessions of the console. They do not count against `max-clients`.
    pub(crate) consoles: Clients,
    pub(crate) distributed: Watches,
    /// The transactions of each shard that `main` has not heard of.
    pub(crate) load: [AtomicU64; Shard::COUNT],
    pub(crate) users: Mutex<HashMap<String, Arc<User>>>,
    pub(crate) catalog: CatalogCopy,
    pub(crate) plans: Plans,
    pub(crate) guesses: Arc<Guesses>,
    pub(crate) memory: Arc<Budget>,
    /// The process ids for which other endpoints have carried out a cancel request.
    pub(crate) cancelled: broadcast::Sender<u32>,
    pub(crate) tls: Mutex<Option<Tls>>,
    /// New clients are refused, and the others leave between two transactions.
    pub(crate) leaving: AtomicBool,
    /// When a server has last refused a role that had signed in here, and why.
    pub(crate) refusal: Mutex<Option<(Instant, String)>>,
    /// The warning of names in `[endpoint.roles]` that are no roles.
    pub(crate) unknown_roles: Mutex<Option<String>>,
    pub(crate) metrics: Metrics,
    /// Tells it from other endpoints with the same name.
    pub(crate) number: u64,
    pub(crate) seed: [u8; 32],
}

impl Endpoint {
    /// An endpoint that does not listen yet.
    #[must_use]
    pub fn new(config: EndpointSection, cluster: Cluster) -> Arc<Self> {
        Arc::new(Endpoint {
            cells: Mutex::new(Cells::new(config.clone(), cluster.region.clone())),
            map_version: AtomicU64::new(0),
            changed: watch::Sender::default(),
            clients: Clients::default(),
            consoles: Clients::default(),
            distributed: Watches::default(),
            load: [const { AtomicU64::new(0) }; Shard::COUNT],
            users: Mutex::default(),
            catalog: CatalogCopy::new(),
            plans: Plans::default(),
            guesses: Arc::default(),
            memory: Budget::new(usize::try_from(config.client_memory.0).unwrap_or(usize::MAX)),
            cancelled: broadcast::Sender::new(CANCELS_MAX),
            tls: Mutex::default(),
            leaving: AtomicBool::new(false),
            refusal: Mutex::default(),
            unknown_roles: Mutex::default(),
            metrics: Metrics::default(),
            number: rand::random(),
            seed: rand::random(),
            configured: Mutex::new(Configured::new(config)),
            cluster,
        })
    }

    /// Serves clients until `shutdown`.
    ///
    /// # Errors
    /// When a port is taken, or the certificate cannot be used.
    pub fn run(self: Arc<Self>, shutdown: CancellationToken) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let failed = |error| Error::TryAgain(format!("cannot start the threads of the endpoint: {error}"));
            let (done, ended) = oneshot::channel();
            let work = move || {
                if let Err(error) = synapse_shard_socket::ask_for_short_slices() {
                    tracing::info!(%error, "the endpoint keeps the usual time slice");
                }
                let threads = usize::from(self.config().threads.get());
                let mut runtime = if threads == 1 {
                    Builder::new_current_thread()
                } else {
                    Builder::new_multi_thread()
                };
                let runtime = runtime
                    .worker_threads(threads)
                    .thread_name("endpoint")
                    .thread_stack_size(STACK_BYTES)
                    .enable_all()
                    .build();
                let served = runtime.map_err(failed).and_then(|runtime| {
                    runtime
                        .block_on(shutdown.run_until_cancelled(self.serve()))
                        .unwrap_or(Ok(()))
                });
                // Connections that stay would keep the node's state alive, and with it the lock on its journal.
                *lock(&self.cells) = Cells::new(EndpointSection::clone(&self.config()), None);
                drop(self);
                done.send(served).is_ok()
            };
            std::thread::Builder::new()
                .name("endpoint".to_owned())
                .stack_size(STACK_BYTES)
                .spawn(work)
                .map_err(failed)?;
            ended
                .await
                .map_err(|_| Error::TryAgain("the thread of the endpoint has ended".to_owned()))?
        })
    }

    async fn serve(self: &Arc<Self>) -> Result<(), Error> {
        *lock(&self.tls) = Some(Tls::load(&self.config(), &self.cluster.keys)?);
        // A node that is resynced starts again with the configuration of its first start.
        if let Err(why) = self.reload() {
            tracing::warn!(%why, "the endpoint keeps the configuration that it has");
        }
        synapse_shard_socket::hold_rounds();
        listen::start(self)?;
        tokio::spawn(contact::keep_all(Arc::clone(self)));
        tokio::spawn(certificate::keep(Arc::clone(self)));
        tokio::spawn(catalog::follow(Arc::clone(self)));
        tokio::spawn(deadlocks::watch(Arc::clone(self)));
        tokio::spawn(named_roles::watch(Arc::clone(self)));
        loop {
            sleep(TIDY_INTERVAL).await;
            self.clients.doubt_holders();
            self.tell_load();
            let all_pools = lock(&self.cells).all_pools();
            all_pools
                .iter()
                .flat_map(|node_pools| node_pools.pools())
                .for_each(|(_, pool)| pool.expire());
            self.reload_tls();
        }
    }

    /// The files are read without the lock, which `status` takes.
    pub(crate) fn reload_tls(&self) {
        let mut tls = lock(&self.tls).clone();
        tls.iter_mut()
            .for_each(|tls| tls.reload(&self.config(), &self.cluster.keys, SystemTime::now()));
        *lock(&self.tls) = tls;
    }

    /// Counts that find no writer are lost. They only weigh the shards.
    fn tell_load(&self) {
        let counts = Vec::from_iter(self.load.iter().map(|counter| counter.swap(0, Ordering::Relaxed)));
        if counts.iter().any(|count| *count > 0)
            && let Some(writer) = lock(&self.cells).of(CellName::MAIN).writing()
        {
            writer.contact.tell(NodeRequest::Load(counts));
        }
    }

    pub(crate) fn hear(&self, contact: &Arc<Contact>, report: Report) {
        self.update(|cells| {
            cells.unreachable.remove(contact.address().unwrap_or_default());
            cells.of(report.cell.0).hear(contact, report, Instant::now());
        });
    }

    /// Changes the directories, and tells those whom it concerns.
    pub(crate) fn update(&self, change: impl FnOnce(&mut Cells)) {
        let mut cells = lock(&self.cells);
        change(&mut cells);
        let leaving = cells.is_leaving();
        if cells.review() | (self.leaving.swap(leaving, Ordering::Relaxed) != leaving) {
            self.clients.wake_all();
        }
        if cells.review_map() {
            // A session that has a map finds routes in its verdicts.
            self.catalog.want_routes();
            self.map_version.fetch_add(1, Ordering::Release);
        }
        let (has_changed, any) = (cells.review_any(), cells.any);
        if has_changed {
            let near = cells.near.map(tracing::field::display);
            tracing::info!(cell = %any, near, "the endpoint sends to this cell what needs no certain one");
            self.map_version.fetch_add(1, Ordering::Release);
        }
        if let Some((_, report)) = cells.informant() {
            self.catalog.hear(&report);
        }
        let nodes = cells.of(any).nodes.values();
        let mut announcements = nodes.filter_map(|known| known.report.announcement.0);
        self.catalog.expect_code(announcements.any(|number| number != 0));
        self.changed.send_replace(());
    }

    /// Refuses new clients, and waits a few seconds for the others to end their transactions.
    pub fn empty(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.update(|cells| cells.stopping = true);
            let schedule = Schedule::every(Duration::from_millis(10)).within(GRACE);
            poll("the clients to leave", schedule, || async {
                self.clients.all().is_empty()
            })
            .await;
        })
    }

    /// Checks the files of a configuration.
    ///
    /// # Errors
    /// When the certificate cannot be used.
    pub fn check(config: &EndpointSection) -> Result<(), Error> {
        Tls::check(config).map_err(Error::from)
    }

    /// What keeps clients from working although the nodes are well.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let paused = lock(&self.cells)
            .paused
            .then(|| "the endpoint is paused; hint: RESUME on its console".to_owned());
        let any = Some(lock(&self.cells).any).filter(|cell| !cell.is_main());
        let away = any.map(|cell| {
            format!("the endpoint reaches no writer of cell main, and cell {cell} takes its logins; hint: start the nodes of main")
        });
        let refusal = lock(&self.refusal).clone().filter(|(at, _)| at.elapsed() < TOLD_FOR);
        let config = self.config();
        let of_hba = hba::warnings(&lock(&self.cells), &config);
        paused
            .into_iter()
            .chain(away)
            .chain(of_hba)
            .chain(self.reload_warning())
            .chain(lock(&self.unknown_roles).clone())
            .chain(refusal.map(|(at, what)| format!("{} s ago {what}", at.elapsed().as_secs())))
            .chain(lock(&self.tls).iter().flat_map(|tls| tls.warnings(SystemTime::now())))
            .collect()
    }

    /// The status shows the latest refusal. Only the first of a series is logged: each client retries ten times a second.
    pub(crate) fn note_refusal(&self, what: String) {
        let mut refusal = lock(&self.refusal);
        if refusal.as_ref().is_none_or(|(at, _)| at.elapsed() >= TOLD_FOR) {
            tracing::warn!("{what}");
        }
        *refusal = Some((Instant::now(), what));
    }

    /// When `[endpoint] certificate` expires.
    #[must_use]
    pub fn expiry(&self) -> Option<SystemTime> {
        lock(&self.tls).as_ref().and_then(Tls::configured_until)
    }

    /// Why a transaction would have to wait now.
    #[must_use]
    pub fn not_ready(&self) -> Option<String> {
        let mut cells = lock(&self.cells);
        let port = if self.config().listen.is_some() {
            Access::Write
        } else {
            Access::Read
        };
        let any = cells.any;
        (!cells.serves(any, port) || cells.is_leaving()).then(|| cells.describe())
    }
}
