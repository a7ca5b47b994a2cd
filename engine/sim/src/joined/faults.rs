//! Faults that last longer than a lease, overlap, and mostly hit the writer. The short ones of the world of rows come on top.

use std::rc::Rc;
use std::time::Duration;

use synapse_engine_cluster::Command;
use synapse_engine_failover::Fence;
use synapse_engine_failover::handover::{Move, hand_over};

use super::cluster::Cluster;
use crate::schedule::Micros;
use crate::tasks::Owner;
use crate::world::{Event, World};

/// How long a fault waits for a writer, or for its next commit.
const WAIT_TIMEOUT: Micros = 300_000;

pub(super) async fn run(cluster: Rc<Cluster>) {
    // A world has few kinds of faults, so that rare orders of them come about.
    let kinds = [(); 3].map(|()| cluster.world().rng.below(9));
    while cluster.world().joined.faults_left > 0 {
        let writer = cluster.within(WAIT_TIMEOUT, |world| world.writer_now()).await;
        let pause = cluster.world().rng.between(1, 150_000);
        cluster.tasks.sleep(Duration::from_micros(pause)).await;
        let (kind, node, lasts) = {
            let world = &mut *cluster.world();
            if world.calm {
                return;
            }
            let (any, rng) = (world.rng.index(world.nodes.len()), &mut world.rng);
            (
                kinds[rng.index(kinds.len())],
                writer.filter(|_| !rng.one_in(4)).unwrap_or(any),
                rng.between(30_000, 350_000),
            )
        };
        strike(&cluster, kind, node, lasts).await;
        cluster.heed_signals();
        if cluster.world().joined.faults_left == 1 {
            cluster.tasks.sleep(Duration::from_micros(lasts)).await;
        }
        cluster.world().joined.faults_left -= 1;
    }
}

async fn strike(cluster: &Rc<Cluster>, kind: u64, node: usize, lasts: Micros) {
    let until = cluster.tasks.now() + lasts;
    match kind {
        0 => crash_in_commit(cluster, node, lasts).await,
        1 => {
            // The servers of three writers in turn, before the first is back.
            for _ in 0..3 {
                if let Some(writer) = cluster.within(WAIT_TIMEOUT, |world| world.writer_now()).await {
                    crash_in_commit(cluster, writer, lasts + WAIT_TIMEOUT).await;
                }
            }
        }
        2 => {
            cluster.world().nodes[node].down_until.daemon = until;
            cluster.world().engine_crash(node);
        }
        3 | 4 => cluster.world().isolate(node, until, kind == 4),
        5 => cluster.world().nodes[node].down_until.capture = until,
        6 => cluster.world().usurp(),
        7 => {
            // A node lags, so that the journals keep what it lacks. Another one starts again meanwhile.
            let other = (node + 1) % cluster.world().nodes.len();
            cluster.world().isolate(other, until, false);
            cluster.pause(50_000).await;
            let third = (other + 1) % cluster.world().nodes.len();
            cluster.world().engine_crash(third);
        }
        _ => {
            let Some(daemon) = cluster.daemon(node) else { return };
            let wanted = Move {
                to: None,
                patience: Duration::from_micros(lasts / 20),
                force: lasts.is_multiple_of(2),
            };
            // A refusal leaves the writer where it is, which the laws check as well.
            cluster.tasks.spawn(
                Owner::Daemon(node),
                async move { drop(hand_over(&*daemon, wanted).await) },
            );
        }
    }
}

/// Crashes a server with a commit that its daemon has not read.
async fn crash_in_commit(cluster: &Rc<Cluster>, node: usize, lasts: Micros) {
    let before = cluster.world().flush_all(node);
    let has_committed = |world: &mut World| {
        world.nodes[node]
            .daemon
            .iter_mut()
            .for_each(|daemon| daemon.read_until = before);
        world.nodes[node]
            .server
            .wal
            .after(before)
            .any(|commit| commit.tag.is_some())
            .then_some(())
    };
    cluster.within(WAIT_TIMEOUT / 4, has_committed).await;
    cluster.world().nodes[node].down_until.server = cluster.tasks.now() + lasts;
    cluster.world().server_crash(node);
    cluster.heed_signals();
}

impl World {
    fn writer_now(&self) -> Option<usize> {
        let mut writers = self
            .present()
            .filter(|(_, n)| n.process.fence.as_ref().is_some_and(Fence::is_held));
        writers.next().map(|(at, _)| at)
    }

    /// Cuts a node off from all its peers, or from all but one.
    fn isolate(&mut self, node: usize, until: Micros, keeps_one: bool) {
        self.trace(node, || format!("IS CUT OFF until {until}"));
        let kept = keeps_one.then(|| self.rng.index(self.nodes.len()));
        for peer in (0..self.nodes.len()).filter(|peer| Some(*peer) != kept) {
            self.cut_link(node, peer);
            (self.links[node][peer].parted_until, self.links[peer][node].parted_until) = (until, until);
            let delay = until.saturating_sub(self.now());
            self.schedule.after(delay, Event::LinkUp { from: node, to: peer });
        }
    }

    /// The laws must not rest on a good guess of who has failed.
    fn usurp(&mut self) {
        let lease = "writer".parse().expect("it is a word");
        let seen = self.metadata.state().lease(&lease).map(|it| (it.epoch, it.renewals));
        let by = self.nodes[self.rng.index(self.nodes.len())].origin;
        self.append_command(Command::TakeLease {
            lease,
            by,
            seen,
            valid_ms: 100,
        });
    }
}
