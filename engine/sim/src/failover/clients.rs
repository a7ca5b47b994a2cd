//! Clients that reach every node, also one that is cut off from its peers.

use std::rc::Rc;
use std::time::Duration;

use synapse_engine_failover::{Fence, Host, Journal};
use synapse_engine_identity::TxnId;
use synapse_wal_types::Lsn;

use super::daemon::Daemon;
use super::world::World;
use super::{Law, Mutant};
use crate::tasks::Owner;
use crate::write_fence::WriteFence;

/// Commits that may wait on one server.
const WAITING_MAX: usize = 4;

pub(super) async fn run(world: Rc<World>) {
    // The gate through which each node's reader has come.
    let mut sessions = vec![None; world.nodes.len()];
    loop {
        world.tasks.sleep(Duration::from_millis(1) + world.up_to_ms(40)).await;
        super::sequence::draw(&world);
        let mut writers = 0;
        for daemon in (0..world.nodes.len()).filter_map(|at| world.daemon(at)) {
            let fence = daemon.memory.lock().fence().cloned();
            writers += usize::from(fence.as_ref().is_some_and(Fence::is_held));
            if world.tasks.is_frozen(Owner::Daemon(daemon.at)) {
                continue;
            }
            read(&daemon, &mut sessions[daemon.at]);
            if let Some(fence) = fence {
                ask_position(&daemon);
                write(&daemon, fence);
            }
        }
        world.history.borrow_mut().require(Law::OneWriter, writers <= 1);
    }
}

/// A session lasts as long as the node lets it.
fn read(daemon: &Daemon, session: &mut Option<u64>) {
    let (node, server) = (daemon.node(), daemon.node().server.borrow());
    if daemon.admits_readers.get() {
        *session = Some(node.readers.get());
    }
    if *session == Some(node.readers.get()) && server.visible > server.undone {
        let txn = TxnId {
            origin: node.origin,
            lsn: Lsn(server.visible),
        };
        daemon.world.history.borrow_mut().read(txn);
    }
}

/// A read begins: an endpoint asks the node that it takes for the writer how far a reader must have applied.
fn ask_position(daemon: &Daemon) {
    if !daemon.memory.lock().has_lapsed() || daemon.world.has(Mutant::PositionWithoutLease) {
        let history = &mut *daemon.world.history.borrow_mut();
        let is_current = daemon.applied().covers_all(&history.acknowledged);
        history.require(Law::NoReadIsStale, is_current);
    }
}

fn write(daemon: &Rc<Daemon>, fence: WriteFence) {
    let (world, at) = (Rc::clone(&daemon.world), daemon.at);
    let mut server = daemon.node().server.borrow_mut();
    if server.is_read_only || server.clients.len() + server.committing >= WAITING_MAX || !fence.enter() {
        return;
    }
    server.committing += 1;
    drop(server);
    let (memory, history) = (daemon.memory().lock(), &mut daemon.world.history.borrow_mut());
    history.begin(memory.epoch(), memory.inherited());
    // A commit that has passed the fence can take long.
    let takes = world.up_to_ms(if world.one_in(40) { 2_000 } else { 5 });
    daemon.world.tasks.spawn(Owner::Server(at), async move {
        world.tasks.sleep(takes).await;
        let server = &mut *world.nodes[at].server.borrow_mut();
        (server.committing, server.commits) = (server.committing - 1, server.commits + 1);
        server.clients.insert(server.commits, fence);
    });
}
