//! The endpoint's side of a node's gate: the pools behind it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use synapse_engine_audit::Seal;
use synapse_engine_identity::{CellName, Origin};
use synapse_shard_control::{Answer, GateState, NodeRequest, Report};
use tokio_util::sync::CancellationToken;

use crate::contact::Contact;
use crate::lock;
use crate::pool::Pool;
use crate::types::NodeTypes;

pub(crate) use synapse_shard_coordinator::Access;

/// A pool's kind and role.
pub(crate) type PoolName = (Access, Arc<str>);

pub(crate) struct NodePools {
    pub(crate) origin: Origin,
    pub(crate) cell: CellName,
    /// The epoch of the writer lease when it opened.
    pub(crate) epoch: u64,
    pub(crate) gate: GateState,
    pub(crate) contact: Arc<Contact>,
    pub(crate) types: Arc<NodeTypes>,
    pub(crate) seal: Option<Seal>,
    /// Whether commits behind it are to be provisional.
    pub(crate) provisional: AtomicBool,
    /// Whether all members of its cell know carriers.
    pub(crate) carries: AtomicBool,
    /// [`Report::proves_order`].
    pub(crate) proves_order: AtomicBool,
    /// [`Report::other_locale`].
    pub(crate) other_locale: Mutex<Option<String>>,
    /// Whether its node is one of several.
    pub(crate) has_peers: AtomicBool,
    /// Whether the numbers of sequences have to be reserved there.
    pub(crate) reserves: AtomicBool,
    /// [`Report::defaults`].
    defaults: Mutex<Vec<(String, String)>>,
    closing: AtomicBool,
    /// The gate of a new writer is closing too, until that takes clients.
    has_opened: AtomicBool,
    shut: AtomicBool,
    /// For tasks that wait. Sessions read the flag.
    pub(crate) gone: CancellationToken,
    pools: Mutex<BTreeMap<PoolName, Arc<Pool>>>,
}

impl NodePools {
    pub(crate) fn new(report: &Report, gate: GateState, contact: Arc<Contact>, types: Arc<NodeTypes>) -> Arc<Self> {
        Arc::new(NodePools {
            origin: report.origin,
            cell: report.cell.0,
            epoch: report.epoch,
            gate,
            contact,
            types,
            seal: report.seal.0.map(Seal),
            provisional: AtomicBool::new(false),
            carries: AtomicBool::new(false),
            proves_order: AtomicBool::new(report.proves_order.0),
            other_locale: Mutex::new(report.other_locale.0.clone()),
            has_peers: AtomicBool::new(report.has_peers()),
            reserves: AtomicBool::new(false),
            defaults: Mutex::new(report.defaults.0.clone()),
            closing: AtomicBool::new(gate.closing),
            has_opened: AtomicBool::new(!gate.closing),
            shut: AtomicBool::new(false),
            gone: CancellationToken::new(),
            pools: Mutex::default(),
        })
    }

    /// No transaction begins behind it.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Relaxed)
    }

    /// Its node waits for the transactions behind it.
    pub(crate) fn drains(&self) -> bool {
        self.is_closing() && self.has_opened.load(Relaxed)
    }

    /// Nobody waits for an answer from behind it.
    pub(crate) fn is_shut(&self) -> bool {
        self.shut.load(Relaxed)
    }

    /// Follows what its node reports of the gate. Returns whether that has changed anything.
    pub(crate) fn follow(&self, gate: Option<GateState>) -> bool {
        let gate = gate.filter(|gate| gate.id == self.gate.id);
        let closing = gate.is_none_or(|gate| gate.closing);
        let changed = self.closing.swap(closing, Relaxed) != closing;
        self.has_opened.fetch_or(!closing, Relaxed);
        if closing {
            self.close_pools(|_| true);
        }
        if gate.is_none() {
            self.shut.store(true, Relaxed);
            self.gone.cancel();
        }
        changed || gate.is_none()
    }

    /// `None` if the node has failed to answer, or the gate is shut first.
    pub(crate) async fn ask(&self, question: NodeRequest) -> Option<Answer> {
        self.gone.run_until_cancelled(self.contact.ask(question)).await?.ok()
    }

    /// Follows what its node reports as the writer.
    pub(crate) fn follow_writer(&self, report: &Report) {
        self.reserves.store(report.reserves.0, Relaxed);
        self.carries.store(report.carries.0, Relaxed);
        self.proves_order.store(report.proves_order.0, Relaxed);
        self.provisional.store(report.provisional, Relaxed);
    }

    /// Follows what any node reports. Connections keep the defaults that they were opened with.
    pub(crate) fn follow_node(&self, report: &Report) {
        self.has_peers.store(report.has_peers(), Relaxed);
        lock(&self.other_locale).clone_from(&report.other_locale.0);
        if *lock(&self.defaults) != report.defaults.0 {
            lock(&self.defaults).clone_from(&report.defaults.0);
            self.close_pools(|_| true);
        }
    }

    /// The `options` that give a new connection the defaults of `main`. They would override a role's own settings. All else
    /// in a startup message overrides them.
    pub(crate) fn default_options(&self, is_roles_own: impl Fn(&String) -> bool) -> String {
        let defaults = lock(&self.defaults).clone();
        let option = |(name, value): &(String, String)| {
            let value = value.replace('\\', "\\\\").replace(' ', "\\ ");
            format!("-c {name}={value} ")
        };
        let wanted = defaults.iter().filter(|(name, _)| !is_roles_own(name));
        wanted.map(option).collect()
    }

    /// The caller holds the directory, so the pools do not close meanwhile.
    pub(crate) fn pool(&self, name: PoolName, size: usize) -> Arc<Pool> {
        Arc::clone(lock(&self.pools).entry(name).or_insert_with(|| Pool::new(size)))
    }

    pub(crate) fn pools(&self) -> BTreeMap<PoolName, Arc<Pool>> {
        lock(&self.pools).clone()
    }

    /// Their clients ask the directory again.
    pub(crate) fn close_pools(&self, which: impl Fn(&PoolName) -> bool) {
        lock(&self.pools)
            .extract_if(.., |name, _| which(name))
            .for_each(|(_, pool)| pool.close());
    }
}
