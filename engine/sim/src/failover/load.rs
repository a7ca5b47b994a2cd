//! Nodes that lack processor time, and never fail.

use std::rc::Rc;
use std::time::Duration;

use synapse_engine_cluster::LeaseName;

use super::Law;
use super::daemon::Daemon;
use super::faults::{holder, resumes};
use super::world::World;
use crate::tasks::Owner;

const PAUSES: u64 = 12;
/// How long a node runs between two pauses.
const RUNS: Duration = Duration::from_millis(400);

pub(super) async fn run(world: Rc<World>) {
    let all = 0..world.nodes.len();
    all.clone().for_each(|at| Daemon::start(&world, at));
    let mut has_resumed = resumes(&world).await;
    world.tasks.sleep(Duration::from_secs(3)).await;
    let (before, kind) = (epoch(&world), world.rng.borrow_mut().below(3));
    for round in 1..=PAUSES {
        let (starved, pause) = match kind {
            // All nodes share one machine.
            0 => (Vec::from_iter(all.clone()), world.up_to_ms(4_000)),
            // The writer's load grows.
            1 => (Vec::from_iter(holder(&world)), Duration::from_millis(250 * round)),
            // Each writer in turn gets the same large commit.
            _ => (Vec::from_iter(holder(&world)), Duration::from_millis(1_500)),
        };
        for at in starved {
            world.tasks.freeze(Owner::Daemon(at), pause);
        }
        world.tasks.sleep(pause + RUNS).await;
    }
    has_resumed &= resumes(&world).await;
    // The first sudden pause cannot be told from a failure. Two members may take the lease for it in turn.
    let is_kept = epoch(&world) - before <= if kind == 2 { 2 } else { 0 };
    world.history.borrow_mut().require(Law::WritesResume, has_resumed);
    world.history.borrow_mut().require(Law::LoadCausesNoFailover, is_kept);
    // The daemons refer to the world.
    all.for_each(|at| Daemon::kill(&world, at));
}

fn epoch(world: &World) -> u64 {
    let agreed = world.agreed();
    agreed.lease(&LeaseName::writer(world.cell)).map_or(0, |it| it.epoch)
}
