//! The state that the tasks of this crate share.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use synapse_engine_failover::{Host, Memory, Server, handover, lease};
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_local::config::endpoint::EndpointSection;
use synapse_engine_local::error::Error;
use synapse_engine_local::shared::{Shared, UNPOISONED};
use synapse_engine_local::sql;
use synapse_engine_membership::Membership;
use synapse_engine_replication::Monotonic;
use synapse_shard_gate::{Gate, Signal};
use synapse_wal_types::Lsn;
use tokio::sync::{Notify, broadcast, watch};
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::announce::Announcements;
use crate::fence::WriteFence;
use crate::health::Health;
use crate::reservation::ReservationFile;
use crate::sequences::Reserver;

/// An endpoint that is further behind misses signals.
const SIGNALS_MAX: usize = 256;

/// This node's part in the one address.
#[derive(Debug)]
pub struct Writer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) config: EndpointSection,
    pub(crate) runtime: tokio::runtime::Handle,
    /// The zero of the protocol's clock.
    pub(crate) started: Instant,
    /// It is locked before `state`, never after it.
    pub(crate) memory: Memory<WriteFence>,
    state: Mutex<State>,
    /// Wakes the reports to endpoints.
    pub(crate) changed: watch::Sender<()>,
    pub(crate) signals: broadcast::Sender<Signal>,
    /// An endpoint has wanted a new connection to the server.
    pub(crate) entered: Notify,
    /// Held during an fsync for a peer's commit. Those that wait for it share the next one.
    pub(crate) syncing: tokio::sync::Mutex<()>,
    /// How far a quorum has this node's stream on disk.
    pub(crate) held: watch::Sender<Lsn>,
    /// How many commits have become visible without a quorum, and are not known to stand yet.
    pub(crate) exposed: watch::Sender<usize>,
    /// How often commits were let go without `remote_apply`, to end a deadlock between nodes.
    pub(crate) deadlocks: AtomicU64,
    pub(crate) reservation: Arc<ReservationFile>,
    pub(crate) reserver: tokio::sync::Mutex<Option<Reserver>>,
    session: tokio::sync::Mutex<Option<Arc<Client>>>,
}

#[derive(Debug)]
pub(crate) struct State {
    /// The last epoch that `status` has shown, and when it came.
    pub(crate) shown: (u64, SystemTime),
    pub(crate) general: Option<Arc<Gate>>,
    pub(crate) health: Health,
    /// Whether the journal holds all that this node has shipped before its start.
    pub(crate) has_streamed: bool,
    pub(crate) leaving: bool,
    pub(crate) catalog: u64,
    pub(crate) code: u64,
    pub(crate) announcements: Announcements,
    pub(crate) cells: crate::cells::Cells,
    /// When and why this node has last found that it cannot do a writer's work.
    pub(crate) gave_way: Option<(Instant, String)>,
    pub(crate) parts: crate::parts::Parts,
    /// With the versions that it was begun for.
    pub(crate) reading: Option<([u64; 2], crate::catalog::Reading)>,
    /// The latest `Hold` of each peer.
    pub(crate) vouched: BTreeMap<Origin, (u64, Lsn)>,
    /// Each is dropped when the control connection with that number ends.
    pub(crate) controls: HashMap<u64, watch::Sender<()>>,
    pub(crate) logs: crate::audit::Logs,
    pub(crate) stall: Option<crate::stall::Stall>,
    pub(crate) intruder: Option<crate::intruders::Intruder>,
    pub(crate) is_read_only: bool,
    /// Since when a standby is missing that `synchronous_standby_names` waits for.
    pub(crate) lacks_standby: Option<Instant>,
    /// The names of the server's prepared transactions. `None` if there are too many to report.
    pub(crate) prepared: Option<Vec<String>>,
    /// Roles that can sign in on the writer, and not in the same way here.
    pub(crate) odd_roles: Vec<String>,
    /// Whether it has reserved numbers of sequences as a writer.
    pub(crate) reserves: bool,
    /// The members because of which sequences do not follow the writer yet.
    pub(crate) keep_sequences: Vec<NodeId>,
    /// Warnings of what other nodes do not have as this one.
    pub(crate) differences: Vec<String>,
}

impl Writer {
    /// From now on the questions of other nodes are answered.
    #[must_use]
    pub fn new(shared: Arc<Shared>, membership: Arc<Membership>) -> Arc<Self> {
        let config = shared.config.endpoint.clone().unwrap_or_default();
        let state = State {
            gave_way: None,
            shown: (0, SystemTime::now()),
            general: None,
            health: Health::Down("it starts".to_owned()),
            has_streamed: false,
            leaving: false,
            catalog: 0,
            code: 0,
            announcements: Announcements::default(),
            cells: crate::cells::Cells::default(),
            parts: crate::parts::Parts::default(),
            reading: None,
            vouched: BTreeMap::new(),
            controls: HashMap::new(),
            logs: HashMap::new(),
            stall: None,
            intruder: None,
            is_read_only: false,
            lacks_standby: None,
            prepared: None,
            odd_roles: Vec::new(),
            reserves: false,
            keep_sequences: Vec::new(),
            differences: Vec::new(),
        };
        let writer = Arc::new(Writer {
            runtime: tokio::runtime::Handle::current(),
            started: Instant::now(),
            memory: Memory::new(Monotonic(0), config.failover_after),
            state: Mutex::new(state),
            changed: watch::Sender::default(),
            signals: broadcast::Sender::new(SIGNALS_MAX),
            entered: Notify::new(),
            syncing: tokio::sync::Mutex::default(),
            held: watch::Sender::default(),
            exposed: watch::Sender::default(),
            deadlocks: AtomicU64::new(0),
            reservation: ReservationFile::new(&shared.config.node.data_dir, shared.me.incarnation),
            reserver: tokio::sync::Mutex::default(),
            session: tokio::sync::Mutex::default(),
            shared,
            membership,
            config,
        });
        writer.membership.writer_answered_by(Arc::downgrade(&writer) as _);
        writer
    }

    /// Runs until the daemon stops. `unusable` says why applications should not use this node.
    ///
    /// # Errors
    /// None: failures are retried.
    pub fn run(
        self: Arc<Self>,
        unusable: Box<dyn Fn() -> Option<String> + Send + Sync>,
    ) -> BoxFuture<'static, Result<(), Error>> {
        Box::pin(async move {
            let serves = self.shared.config.endpoint.is_some();
            tokio::select! {
                () = self.shared.shutdown.cancelled() => {}
                () = self.follow_terms() => {}
                () = self.ask_for_certainty() => {}
                // The last writer may have lost its `[endpoint]` before its last commits were certain.
                () = self.count_quorum(), if serves || self.shared.state().term.is_some() => {}
                () = self.watch_server(&unusable), if serves => {}
                () = lease::follow(&*self), if serves => {}
                () = handover::give_way(&*self), if serves => {}
                () = self.watch_read_only(), if serves => {}
                () = self.watch_exposed(), if serves => {}
                () = self.watch_locks(), if serves => {}
                () = self.free_capture(), if serves => {}
                () = self.watch_vacancy(), if serves => {}
                () = self.watch_catalog(), if serves => {}
                () = self.reserve_sequences(), if serves => {}
                () = self.keep_watchdog(), if serves => {}
                () = self.follow_drawn() => {}
                () = self.follow_passwords(), if serves => {}
                () = self.compare_profiles(), if serves => {}
                () = self.watch_defaults() => {}
            }
            self.shut_gates();
            Ok(())
        })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }

    pub(crate) fn tick(&self) -> Duration {
        self.settings().tick()
    }

    pub(crate) fn server_run(&self) -> u64 {
        self.shared.stream.server_run.load(Ordering::SeqCst)
    }

    /// The writer's gate, while this node writes.
    pub(crate) fn write_gate(&self) -> Option<Arc<Gate>> {
        self.memory.lock().fence().map(|fence| Arc::clone(&fence.gate))
    }

    pub(crate) fn gates(&self) -> Vec<Arc<Gate>> {
        let of_writer = self.write_gate();
        of_writer.into_iter().chain(self.state().general.clone()).collect()
    }

    pub(crate) fn shut_gates(&self) {
        // This one first: the protocol opens the writer's gate only beside a general one.
        let general = self.state().general.take().inspect(|gate| gate.shut());
        let mut memory = self.memory.lock();
        if general.is_some() || memory.fence().is_some() {
            memory.shut();
            self.announce();
        }
    }

    /// The session for short questions to the server.
    pub(crate) async fn session(&self) -> Result<Arc<Client>, Error> {
        let mut session = self.session.lock().await;
        if let Some(open) = session.as_ref().filter(|client| !client.is_closed()) {
            return Ok(Arc::clone(open));
        }
        Ok(Arc::clone(
            session.insert(Arc::new(sql::connect(&self.shared, "endpoint").await?)),
        ))
    }
}
