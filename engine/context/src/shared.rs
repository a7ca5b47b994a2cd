//! What the parts of a running daemon share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock, Weak};

use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_journal::Journal;
use synapse_engine_replication::{Members, PREFIX};
use synapse_engine_setup::Catalog;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::check::slot_name;
use crate::config::Config;
use crate::error::Error;
use crate::joining::Joining;
pub use crate::lock_order::UNPOISONED;
use crate::lock_order::{Level, Ordered};
use crate::logs::Logs;
use crate::messages::Answers;
use crate::peer::Peer;
use crate::provisional::Fates;
use crate::schema::Schema;
use crate::server::Server;
use crate::state::State;
use crate::stream::{Stream, lock};
use crate::tables::{TableCatalog, TableIds};
use crate::telemetry::Counters;

/// The state of one node while its daemon runs. Locks are held for a moment and never across an await. `lock_order`
/// says which locks may be taken while others are held.
#[derive(Debug)]
pub struct Shared {
    /// The configuration as it was read at the start.
    pub config: Config,
    /// This node in its present incarnation.
    pub me: Origin,
    /// The prefix of the messages in the WAL by which capture recognises this node's own transactions. It is secret.
    pub prefix: String,
    /// The server beside the daemon.
    pub server: Server,
    /// The members of the cluster.
    pub members: watch::Sender<Arc<Members>>,
    /// Whether the members are those of the metadata log. Before that they come from the configuration and the links.
    agreed: AtomicBool,
    /// Members that take no writes, and may be stopped.
    pub drained: watch::Sender<BTreeSet<NodeId>>,
    /// Where the members of other cells are reached. They get messages, and no rows.
    pub other_cells: watch::Sender<BTreeMap<NodeId, String>>,
    /// The journal.
    pub logs: Logs,
    /// This node's own stream, and the kernel that it feeds.
    pub stream: Stream,
    /// Numbers of tables and columns.
    pub numbers: Arc<Mutex<TableIds>>,
    /// How far this node has come in joining.
    pub joining: Joining,
    /// Schema changes.
    pub schema: Schema,
    /// What becomes of provisional commits.
    pub fates: watch::Sender<Fates>,
    /// What the metrics count.
    pub counters: Counters,
    /// Cancelled when the daemon stops. Every task ends then.
    pub shutdown: CancellationToken,
    /// Changes when something happens that the applier may wait for: the frontier moves, or a re-check or a retry is
    /// due.
    pub applier_wakeup: watch::Sender<u64>,
    /// Changes when a client's read waits for transactions of peers. They are applied without gathering then.
    pub applier_awaited: watch::Sender<()>,
    /// Changes when a peer has connected to this node. That peer is reachable, so this node dials it at once.
    pub peer_connected: watch::Sender<u64>,
    /// Held while a policy or a foreign-key rule is set, so that each gets an epoch of its own.
    pub setting: tokio::sync::Mutex<()>,
    /// Held while this node begins to refuse the application's writes, or to take them again.
    pub fencing: tokio::sync::Mutex<()>,
    answers: OnceLock<Weak<dyn Answers>>,
    directory: RwLock<Arc<TableCatalog>>,
    peers: Mutex<BTreeMap<NodeId, Peer>>,
    state: RwLock<Arc<State>>,
    /// Held while the state is changed, also while that is written to the disk. Readers do not wait for it.
    changing_state: Mutex<()>,
}

impl Shared {
    /// The state of a daemon that has just started.
    ///
    /// # Errors
    /// When its slot can have no name, or its log cannot be opened.
    pub fn new(config: Config, state: State, journal: Journal, shutdown: CancellationToken) -> Result<Self, Error> {
        let (me, numbers) = (state.origin(), Arc::<Mutex<TableIds>>::default());
        let empty = Catalog {
            tables: Vec::new(),
            why_not_replicated: Vec::new(),
        };
        Ok(Shared {
            prefix: format!("{PREFIX}:{}", state.marker_secret),
            server: Server::new(slot_name(&config)?),
            members: watch::Sender::new(Arc::new(Members::listed(me, config.cluster.join.len()))),
            agreed: AtomicBool::new(false),
            drained: watch::Sender::default(),
            other_cells: watch::Sender::default(),
            logs: Logs::new(journal, me)?,
            stream: Stream::new(),
            joining: Joining::new(&state.join),
            schema: Schema::open(&config.node.data_dir)?,
            fates: watch::Sender::new(Fates {
                cell: state.cell,
                ..Fates::default()
            }),
            counters: Counters::default(),
            shutdown,
            applier_wakeup: watch::Sender::new(0),
            applier_awaited: watch::Sender::default(),
            peer_connected: watch::Sender::new(0),
            setting: tokio::sync::Mutex::default(),
            fencing: tokio::sync::Mutex::default(),
            answers: OnceLock::new(),
            directory: RwLock::new(Arc::new(TableCatalog::new(empty, &numbers))),
            peers: Mutex::default(),
            state: RwLock::new(Arc::new(state)),
            changing_state: Mutex::default(),
            numbers,
            config,
            me,
        })
    }

    /// Registers, once, what answers requests to this node.
    pub fn answered_by(&self, answers: Weak<dyn Answers>) {
        self.answers
            .set(answers)
            .expect("one life of a daemon has one answerer");
    }

    /// What answers requests to this node.
    ///
    /// # Errors
    /// [`Error::Stopping`] when it has been dropped.
    pub fn answers(&self) -> Result<Arc<dyn Answers>, Error> {
        self.answers.get().and_then(Weak::upgrade).ok_or(Error::Stopping)
    }

    /// The tables, as the catalogue showed them when it was read last.
    pub fn directory(&self) -> Arc<TableCatalog> {
        Arc::clone(&self.directory.read().expect(UNPOISONED))
    }

    /// The tables as the applier's open transaction sees them.
    pub fn applier_directory(&self) -> Arc<TableCatalog> {
        let uncommitted = self.schema.uncommitted.read().expect(UNPOISONED).clone();
        uncommitted.unwrap_or_else(|| self.directory())
    }

    /// Replaces the tables after the catalogue was read again.
    pub fn set_directory(&self, directory: TableCatalog) {
        *self.directory.write().expect(UNPOISONED) = Arc::new(directory);
        self.wake_applier();
    }

    /// What this node knows of each peer. Hold the lock for a moment only.
    pub fn peers(&self) -> Ordered<MutexGuard<'_, BTreeMap<NodeId, Peer>>> {
        Ordered::take(Level::Peers, || self.peers.lock().expect(UNPOISONED))
    }

    /// Whether the link is up over which the blocks of `node` come.
    pub fn is_linked(&self, node: NodeId) -> bool {
        self.peers().get(&node).is_some_and(|peer| peer.link.is_some())
    }

    /// This node's cell.
    pub const fn cell(&self) -> CellName {
        self.config.node.cell
    }

    /// The members of that cell, as far as this node knows them.
    pub fn members(&self) -> Arc<Members> {
        Arc::clone(&self.members.borrow())
    }

    /// A node has linked, or was reached at this address.
    pub fn meet(&self, origin: Origin, address: Option<&str>) {
        self.change_members(|members, agreed| {
            if agreed {
                address.is_some_and(|address| members.contains(origin) && members.locate(origin.node, address))
            } else {
                members.meet(origin, address)
            }
        });
    }

    /// A node has said which place it has among the nodes.
    pub fn place(&self, node: NodeId, ordinal: u16) {
        self.change_members(|members, agreed| !agreed && members.place(node, ordinal));
    }

    /// The members are these from now on. Links do not change them any more, except for where each is reached.
    pub fn agree_on_members(&self, agreed: &Members) {
        self.change_members(|members, _| {
            self.agreed.store(true, Ordering::Release);
            let mut agreed = agreed.clone();
            // Another incarnation may be somewhere else.
            let same = members.iter().filter(|(node, member)| {
                let known = agreed.get(*node);
                known.is_some_and(|known| known.incarnation == member.incarnation)
            });
            let reached = same.filter_map(|(node, member)| Some((node, member.address.clone()?)));
            for (node, address) in reached.collect::<Vec<_>>() {
                agreed.locate(node, &address);
            }
            let changed = *members != agreed;
            *members = agreed;
            changed
        });
    }

    /// Whether the members are those of the metadata log.
    pub fn members_are_agreed(&self) -> bool {
        self.agreed.load(Ordering::Acquire)
    }

    /// Changes what is known of members. `learn` gets whether they are agreed, and returns whether it changed anything. If
    /// so, the kernel is told at once.
    fn change_members(&self, learn: impl FnOnce(&mut Members, bool) -> bool) {
        let change = |members: &mut Arc<Members>| learn(Arc::make_mut(members), self.members_are_agreed());
        if self.members.send_if_modified(change) {
            self.tell_members();
        }
    }

    /// Tells the kernel the current members.
    pub fn tell_members(&self) {
        if let Some(kernel) = self.stream.kernel() {
            let mut kernel = lock(&kernel);
            // The members are read under the kernel's lock. If two threads change them at once, the kernel hears the
            // later state last.
            kernel.follow(self.members());
        }
    }

    /// The members. Before these are agreed, this node and every peer that has been heard of.
    pub fn nodes(&self) -> BTreeSet<NodeId> {
        if self.members_are_agreed() {
            return self.members().iter().map(|(node, _)| node).collect();
        }
        self.peers().keys().copied().chain([self.me.node]).collect()
    }

    /// How many other nodes this node should have a link to.
    pub fn peers_expected(&self) -> usize {
        if self.members_are_agreed() {
            self.members().count() - 1
        } else {
            self.config.cluster.join.len()
        }
    }

    /// The state that outlives a restart, as it is on the disk.
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.read().expect(UNPOISONED))
    }

    /// Changes the state that outlives a restart. It is durable before it takes effect.
    pub fn change_state(&self, change: impl FnOnce(&mut State)) -> Result<(), Error> {
        let _changing = Ordered::take(Level::State, || self.changing_state.lock().expect(UNPOISONED));
        let mut changed = State::clone(&self.state());
        change(&mut changed);
        let dir = &self.config.node.data_dir;
        changed.save(dir).map_err(Error::file("write node.json in", dir))?;
        self.joining.entered(&changed.join);
        *self.state.write().expect(UNPOISONED) = Arc::new(changed);
        Ok(())
    }

    /// Wakes the applier: something that it may wait for has changed.
    pub fn wake_applier(&self) {
        self.applier_wakeup.send_modify(|n| *n += 1);
    }
}
