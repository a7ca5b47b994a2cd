//! One sequence. Clients of a server's own port draw from it too, whatever has become of its daemon and its lease.

use std::rc::Rc;
use std::time::Duration;

use synapse_engine_failover::sequences::reserve;
use synapse_engine_failover::{Clock, Host};

use super::daemon::Daemon;
use super::world::World;
use super::{Law, Mutant};

const NAME: &str = "s";
const AHEAD: i64 = 8;

/// A server's sequence, as it counts for the cluster.
#[derive(Clone, Copy, Default)]
pub(super) struct Sequence {
    /// That of the last writer on this server.
    epoch: u64,
    last: i64,
    reserved: i64,
}

pub(super) fn take(daemon: &Daemon, epoch: u64) {
    let node = daemon.node();
    let last = node.disk.borrow().reservation.ends.get(NAME).copied().unwrap_or(0);
    node.sequence.set(Sequence {
        epoch,
        last,
        reserved: last,
    });
}

pub(super) async fn reserve_ahead(daemon: Rc<Daemon>) {
    let sequence = &daemon.node().sequence;
    loop {
        daemon.sleep(Duration::from_millis(30)).await;
        let Sequence { epoch, last, reserved } = sequence.get();
        let is_due = daemon.memory().lock().fence().is_some() && reserved - last < AHEAD / 2;
        let reserved = last + AHEAD;
        if is_due
            && reserve(&*daemon, epoch, [(NAME.to_owned(), reserved)].into(), Vec::new())
                .await
                .is_ok()
            && sequence.get().epoch == epoch
        {
            sequence.update(|it| Sequence { reserved, ..it });
        }
    }
}

/// Each server that runs gives a number, if it may.
pub(super) fn draw(world: &World) {
    for node in world.nodes.iter().filter(|node| !node.server.borrow().is_down) {
        let mut sequence = node.sequence.get();
        if sequence.last < sequence.reserved || sequence.epoch > 0 && world.has(Mutant::DrawsBeyondReservation) {
            sequence.last += 1;
            node.sequence.set(sequence);
            let mut drawn = world.drawn.borrow_mut();
            let is_new = drawn.insert(sequence.last, sequence.epoch).is_none();
            let below = drawn
                .range(..sequence.last)
                .next_back()
                .is_none_or(|(_, by)| *by <= sequence.epoch);
            let above = drawn
                .range(sequence.last + 1..)
                .next()
                .is_none_or(|(_, by)| *by > sequence.epoch);
            world
                .history
                .borrow_mut()
                .require(Law::IdsOnlyGrow, is_new && below && above);
        }
    }
}
