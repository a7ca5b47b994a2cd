//! Runs a seed from its first event until all is quiet.

use synapse_wal_types::Lsn;

use crate::failover;
use crate::joined::Cluster;
use crate::laws;
use crate::options::{Options, Report};
use crate::postgres::Commit;
use crate::schedule::Micros;
use crate::violation::{Law, Violation};
use crate::world::{Event, World};

/// How long applications and faults go on. Transactions that have not begun by then are dropped.
const UNREST_MAX: Micros = 4_000_000;

/// How long it may take after the last fault until everything has arrived: longer than the fastest clock is ahead.
const QUIET_WITHIN: Micros = 90_000_000;

/// A run with this many events is stuck in a loop.
const EVENTS_MAX: u64 = 5_000_000;

const LOOK_EVERY: Micros = 4_000;

/// Runs one seed until all is quiet, and checks every law.
pub fn run(seed: u64, options: &Options) -> Result<Report, Violation> {
    let cluster = Cluster::new(World::new(seed, options));
    begin(&mut cluster.world());
    let mut stage = Stage::Unrest;
    for _ in 0..EVENTS_MAX {
        let looks = cluster.step();
        let world = &mut *cluster.world();
        if looks {
            world.schedule.after(LOOK_EVERY, Event::Look);
            stage = look(world, stage);
        }
        if world.broken.is_some() || stage == Stage::Stable {
            break;
        }
    }
    cluster.stop();
    let world = &mut *cluster.world();
    if stage != Stage::Stable && world.broken.is_none() {
        let what = format!("the run has no end: {}", state(world));
        world.violate(Law::NothingWaitsForEver, what);
    }
    world.report.seeds = 1;
    world.broken.take().map_or(Ok(std::mem::take(&mut world.report)), Err)
}

/// How far a run has come. Two stages have the time at which the faults ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Unrest,
    Calm(Micros),
    Quiet(Micros),
    Stable,
}

fn look(world: &mut World, stage: Stage) -> Stage {
    let now = world.now();
    let is_over = |world: &World| world.faults_left == 0 && world.joined.faults_left == 0 && world.steward.is_done();
    match stage {
        Stage::Unrest
            if now > UNREST_MAX || is_over(world) && (world.applications_are_done() || world.options.joined) =>
        {
            world.calm_down();
            // Writes must resume.
            world.joined.transactions_left = 3 * u64::from(world.options.joined);
            return Stage::Calm(now);
        }
        Stage::Calm(since) if is_quiet(world) => {
            world.end_joined();
            laws::check(world);
            return Stage::Quiet(since);
        }
        Stage::Quiet(_) if is_stable(world) => return Stage::Stable,
        Stage::Calm(since) if now > since + QUIET_WITHIN => {
            let law = match world.joined.transactions_left {
                0 => Law::NothingWaitsForEver,
                _ => Law::Writer(failover::Law::WritesResume),
            };
            world.violate(law, state(world));
        }
        Stage::Quiet(since) if now > since + QUIET_WITHIN => {
            world.violate(Law::AnIdleClusterBecomesStable, state(world))
        }
        Stage::Unrest | Stage::Calm(_) | Stage::Quiet(_) | Stage::Stable => {}
    }
    stage
}

fn begin(world: &mut World) {
    for node in 0..world.nodes.len() {
        world.begin(node);
    }
    let first = world.rng.between(1_000, 60_000);
    world.schedule.after(first, Event::Fault);
    world.schedule.after(LOOK_EVERY, Event::Look);
    if world.options.members || world.options.joined {
        let first = world.rng.between(1_000, 60_000);
        world.schedule.after(first, Event::Steward);
        if !world.options.joined {
            world.schedule.after(first, crate::leases::Step::Look.into());
        }
        for node in 0..world.nodes.len() {
            world.schedule.after(first, Event::Learn { node });
        }
    }
}

/// Whether everything is flushed, captured and applied everywhere, and no node has work in progress.
fn is_quiet(world: &World) -> bool {
    if !world.applications_are_done() || !world.steward.rests() {
        return false;
    }
    let idle = |(at, n): (usize, &crate::node::Node)| {
        let Some(daemon) = n.daemon.as_ref() else { return false };
        // The mender looks at reported orphans again and again, and rolls back. That writes WAL for ever, so only
        // commits count.
        let wal = &n.server.wal;
        let is_read = |commit: &Commit| commit.end <= wal.flushed() && commit.end <= daemon.sent;
        world.idle(at)
            && wal.commits().last().is_none_or(is_read)
            && daemon.kernel.next_recheck().is_none()
            && daemon.again.resends.is_empty()
            && !n.has_orphans_to_mend()
            && n.is_at_rest()
    };
    if !world.present().all(idle) || laws::a_row_is_to_return(world) {
        return false;
    }
    let kept = laws::Kept::new(world);
    let lasts: Vec<(usize, Lsn)> = (0..world.nodes.len())
        .map(|at| (at, laws::last_kept(world, at, &kept)))
        .collect();
    world.present().all(|(at, n)| {
        let Some(daemon) = n.daemon.as_ref() else { return false };
        let applied = |&(peer, last): &(usize, Lsn)| {
            let origin = world.nodes[peer].origin;
            peer == at || daemon.kernel.frontier().get(origin) >= last || n.members.is_past(origin)
        };
        lasts.iter().all(applied)
    })
}

fn is_stable(world: &World) -> bool {
    let forgotten = |n: &crate::node::Node| n.daemon.as_ref().is_some_and(|d| d.kernel.registers().is_empty());
    world.present().all(|(_, n)| forgotten(n))
}

/// The state of all nodes, for an operator to read.
fn state(world: &World) -> String {
    let node = |(at, n): (usize, &crate::node::Node)| {
        let daemon = n.daemon.as_ref().map(|d| {
            let stable: Vec<_> =
                world.nodes.iter().map(|o| format!("{}@{}", o.origin, d.kernel.stable(o.origin))).collect();
            let ends: Vec<_> =
                world.nodes.iter().map(|o| format!("{}@{}", o.origin, n.disk.durable_end(o.origin))).collect();
            format!(
                "{:?}, frontier {}, journals {ends:?}, stable {stable:?}, {} registers, job {:?}, re-check {:?} of {:?}",
                d.phase,
                d.kernel.frontier(),
                d.kernel.registers().rows_in_memory(),
                d.job.as_ref().map(|job| (job.stage, job.kind, job.origin, job.last)),
                d.kernel.next_recheck(),
                d.rechecked,
            )
        });
        let unfinished: u64 = n.apps.iter().map(|app| app.remaining + app.script.len() as u64).sum();
        let terms = if world.options.joined {
            n.describe_terms()
        } else {
            String::new()
        };
        format!("\n  n{}: {daemon:?}, {unfinished} left to write{terms}", at + 1)
    };
    let nodes: String = world.present().map(node).collect();
    format!(
        "{nodes}\n  {:?}\n  {:?}\n  {:?}",
        world.steward,
        world.metadata.members(),
        world.metadata.state().terms(synapse_engine_identity::CellName::MAIN)
    )
}
