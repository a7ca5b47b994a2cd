//! Schema changes of the writer's clients, by the daemon's [`Round`]s. The lease that orders the askers is left out: the
//! claim alone must keep them apart.

use std::rc::Rc;

use synapse_engine_cluster::{Round, Stage};
use synapse_engine_failover::Fence;
use synapse_engine_identity::{TxnId, VersionVector};

use super::cluster::Cluster;
use crate::node::Phase;
use crate::postgres::{Durability, Kind, Migrated, OnConflict, Statement, Table};
use crate::schedule::Micros;
use crate::tasks::Owner;
use crate::world::World;
use crate::write_fence::WriteFence;

/// How long a change waits for one node.
const LOCK_TIMEOUT: Micros = 300_000;
/// A writer begins a change once in so many looks.
const BEGINS_ONE_IN: u64 = 15;

/// A transaction that changes the schema: its node, and when it began.
pub(super) type Turn = (usize, Micros);

/// Begins a change now and then, and lowers fences whose change will never come.
pub(super) fn tend(cluster: &Rc<Cluster>, node: usize) {
    let world = &mut *cluster.world();
    world.lower_fences(node);
    let (now, n) = (world.now(), &mut world.nodes[node]);
    let is_wanted = !world.calm && n.server_up && n.server.migrated < Migrated::LAST && n.terms.turn.is_none();
    let fence = n
        .process
        .fence
        .clone()
        .filter(|_| is_wanted && world.rng.one_in(BEGINS_ONE_IN));
    if let Some(fence) = fence.filter(WriteFence::enter) {
        n.terms.turn = Some((node, now));
        let cluster = Rc::clone(cluster);
        cluster.clone().tasks.spawn(Owner::Server(node), async move {
            let changed = change(&cluster, (node, now), &fence).await.is_some();
            fence.leave();
            let mut world = cluster.world();
            world.nodes[node].terms.turn = None;
            world.report.add(
                if changed {
                    "schema changes"
                } else {
                    "schema changes refused"
                },
                1,
            );
        });
    }
}

async fn change(cluster: &Cluster, turn: Turn, fence: &WriteFence) -> Option<()> {
    let (me, names) = (turn.0, || cluster.world().nodes[turn.0].agreed.names());
    ask(cluster, turn, Round::opening(names()), Migrated::Absent).await?;
    // The owner's table and the daemon's rights on it come in one transaction.
    let (origin, from) = {
        let n = &cluster.world().nodes[me];
        (n.origin, n.server.migrated)
    };
    let to = from.next()?.max(Migrated::Granted);
    ask(cluster, turn, Round::fencing(origin.node, names()), to).await?;
    let session = cluster.world().nodes[me].server.connect(Kind::Application);
    let recorded = Statement::Insert {
        table: Table::Changes,
        rows: vec![vec![Some(to as u64)]],
        on_conflict: OnConflict::Fail,
    };
    let mut passed = true;
    for statement in [
        Statement::Begin,
        Statement::Migrate(to),
        recorded,
        Statement::Commit(Durability::Quorum),
    ] {
        passed = passed && fence.is_held() && cluster.execute(me, session, statement).await.is_ok();
    }
    let mut world = cluster.world();
    world.nodes[me].server.disconnect(session);
    world.after_server(me);
    passed.then_some(())
}

async fn ask(cluster: &Cluster, turn: Turn, mut round: Round, to: Migrated) -> Option<()> {
    while let Some((stage, nodes)) = round.awaited() {
        cluster.pause(1_500).await;
        let at = cluster
            .world()
            .nodes
            .iter()
            .rposition(|n| n.origin.node == nodes[0] && !n.gone)?;
        let positions = round.positions();
        let has_done = |world: &mut World| {
            let done = world.reaches(turn.0, at) && world.does(at, stage, (turn, to), positions);
            done.then(|| world.nodes[at].origin)
        };
        let origin = cluster.within(LOCK_TIMEOUT, has_done).await?;
        let last = match stage {
            Stage::Idle | Stage::Fence => Some(TxnId {
                origin,
                lsn: cluster.captured(at, LOCK_TIMEOUT).await?,
            }),
            Stage::CatchUp | Stage::Vouch(_) => None,
        };
        round.answered(origin.node, stage, last);
    }
    Some(())
}

impl World {
    /// Whether a node has applied these transactions for good, and shows no void commit.
    pub(crate) fn has_settled(&self, node: usize, wanted: &VersionVector) -> bool {
        let n = &self.nodes[node];
        let has_applied = |daemon: &crate::node::Daemon| {
            let applied = daemon.kernel.stamper().applied();
            let mut others = wanted.iter().filter(|(origin, _)| *origin != n.origin);
            others.all(|(origin, lsn)| applied.get(origin) >= lsn) && daemon.kernel.next_recheck().is_none()
        };
        n.daemon.as_ref().is_some_and(has_applied) && !n.is_in_doubt()
    }

    /// Does what a stage asks of a node. Returns whether that is done.
    fn does(&mut self, node: usize, stage: Stage, (turn, to): (Turn, Migrated), positions: &VersionVector) -> bool {
        let n = &mut self.nodes[node];
        let Some(daemon) = n.daemon.as_ref().filter(|daemon| daemon.phase == Phase::Running) else {
            return false;
        };
        match stage {
            Stage::Idle => n.terms.turn.is_none_or(|open| open == turn) && daemon.kernel.stability().is_complete(),
            Stage::Fence if n.terms.fenced_for != Some(turn) && n.server.migrated < n.server.fenced_until => false,
            Stage::Fence => {
                (n.terms.fenced_for, n.server.fenced_until) = (Some(turn), to);
                !n.server.is_in_use(Table::Grown)
            }
            Stage::Vouch(_) => unreachable!("all nodes take part in a change of rows"),
            Stage::CatchUp => self.has_settled(node, positions),
        }
    }

    fn lower_fences(&mut self, node: usize) {
        let n = &self.nodes[node];
        let Some(turn) = n.terms.fenced_for.filter(|_| n.server.migrated < n.server.fenced_until) else {
            return;
        };
        let holder = &self.nodes[turn.0];
        let is_over = match &n.daemon {
            Some(daemon) if n.members.was_removed(holder.origin) => daemon.kernel.stability().is_complete(),
            Some(_) => {
                let is_open = holder.terms.turn == Some(turn) || !holder.server_up;
                self.reaches(node, turn.0) && !is_open && holder.server.migrated < n.server.fenced_until
            }
            None => false,
        };
        if is_over {
            self.nodes[node].server.fenced_until = Migrated::Absent;
        }
    }
}
