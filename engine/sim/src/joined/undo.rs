//! An old writer undoes its void commits. It must decide as `engine/apply/src/rewind.rs` does, and has the same [`Undo`].

use std::rc::Rc;

use synapse_engine_cluster::terms::{OwnTerm, UndoStep};
use synapse_engine_identity::{CellName, ColumnId, Hlc, TxnId, VersionVector};
use synapse_engine_plan::undo::{Slice, Touched, Undo, Without};
use synapse_engine_plan::{Batch, KeylessStep, Removal, Step, Whole};
use synapse_engine_replication::{Marker, MarkerKind};
use synapse_wal_types::{Lsn, Xid};

use super::cluster::Cluster;
use crate::catalog::{datum, row_id, table_of};
use crate::failover::Mutant;
use crate::node::Owner;
use crate::node::steps::pieces;
use crate::postgres::{Durability, Guard, Row, SessionId, Statement, Table};
use crate::schedule::Micros;
use crate::world::World;

/// How long a step waits before it fails.
const STEP_TIMEOUT: Micros = 150_000;

/// Runs as long as the applier does.
pub(super) async fn run(cluster: Rc<Cluster>, node: usize) {
    loop {
        let step = cluster.within(Micros::MAX, |world| world.next_step(node)).await;
        let done = match step.expect("it has no limit") {
            (term, UndoStep::Close) => close(&cluster, node, term).await,
            (term, UndoStep::Undo(end)) => end_term(&cluster, node, term.epoch, end).await,
            (_, UndoStep::Wait) => None,
        };
        let has_ended = cluster.world().nodes[node].terms.own.is_none_or(|term| !term.marks);
        cluster.world().nodes[node].process.cannot_undo = done.is_none() && has_ended;
        // New registers come with a new task.
        if cluster.world().nodes[node].daemon.is_none() {
            return;
        }
        cluster.pause(if done.is_some() { 100 } else { 20_000 }).await;
    }
}

async fn close(cluster: &Cluster, node: usize, term: OwnTerm) -> Option<()> {
    let has_committed = |world: &mut World| (!world.nodes[node].server.is_committing()).then_some(());
    cluster.within(STEP_TIMEOUT, has_committed).await?;
    journalled(cluster, node).await?;
    cluster.world().nodes[node].terms.own = Some(OwnTerm { marks: false, ..term });
    Some(())
}

/// Waits until all that has committed is in the journal, and is not read from the stream again.
async fn journalled(cluster: &Cluster, node: usize) -> Option<()> {
    let last = cluster.world().flush_all(node);
    let is_confirmed = |world: &mut World| (world.nodes[node].server.slot.confirmed() >= last).then_some(());
    cluster.within(STEP_TIMEOUT, is_confirmed).await
}

async fn end_term(cluster: &Cluster, node: usize, epoch: u64, end: Lsn) -> Option<()> {
    journalled(cluster, node).await?;
    let (void, undo) = cluster.world().tail(node, epoch, end);
    let Some((first, last)) = void.first().zip(void.last()) else {
        cluster.world().nodes[node].terms.own = None;
        return Some(());
    };
    if !cluster.world().nodes[node].server.has_undone(first.lsn) {
        let session = cluster.world().nodes[node].daemon.as_ref()?.apply;
        let undone = take_back(cluster, (node, session), (epoch, end), (first.lsn, last.lsn), &undo[0]).await;
        if undone.is_none() {
            cluster.execute(node, session, Statement::Rollback).await.ok();
        }
        cluster.world().nodes[node].owners.insert(session, Owner::Apply);
        undone?;
    }
    let mut world = cluster.world();
    world.flush_all(node);
    world.trace(node, || format!("has undone {void:?}"));
    world.report.add("undos", 1);
    world.nodes[node].terms.voided.extend(void);
    world.nodes[node].terms.own = None;
    world.rebuild(node);
    Some(())
}

async fn take_back(
    cluster: &Cluster,
    (node, session): (usize, SessionId),
    (epoch, end): (u64, Lsn),
    void: (Lsn, Lsn),
    seen: &Undo,
) -> Option<()> {
    let opening = cluster.world().opening(node, void)?;
    let locks = seen
        .tables
        .keys()
        .map(|id| Statement::LockTable { table: table_of(*id) });
    for statement in opening.into_iter().chain(locks) {
        cluster.execute(node, session, statement).await.ok()?;
    }
    // Others may have written these rows until now.
    journalled(cluster, node).await?;
    let (_, mut undo) = cluster.world().tail(node, epoch, end);
    for slice in &mut undo {
        complete(cluster, node, slice).await?;
    }
    let guard = Guard {
        ours: Vec::new(),
        horizon: Some(Xid(u32::MAX)),
        decided_at: Lsn::MAX,
    };
    let statements = |batch: Batch<'_>| -> Vec<Statement> {
        let steps = batch
            .steps
            .iter()
            .flat_map(|step| pieces(&batch, step, &guard, |_| unreachable!("no undo truncates")));
        steps.map(|piece| piece.statement).collect()
    };
    let touched = || undo.iter().flat_map(|slice| slice.tables.values());
    let restores = touched().flat_map(|it| [it.restore(), it.put_back(&Vec::from_iter(it.went()))]);
    let writes = Vec::from_iter(touched().map(clear).chain(restores));
    for statement in writes
        .into_iter()
        .flat_map(statements)
        .chain([Statement::Commit(Durability::Asynchronous)])
    {
        cluster.execute(node, session, statement).await.ok()?;
    }
    Some(())
}

fn clear(touched: &Touched) -> Batch<'_> {
    let mut batch = touched.clear();
    batch.steps.extend(touched.came().map(|row| Step::Keyless {
        table: std::sync::Arc::clone(&touched.table),
        step: KeylessStep::Delete { old: row.row() },
    }));
    batch
}

/// Fetches the unknown rows from a peer that has applied all that this node has.
async fn complete(cluster: &Cluster, node: usize, undo: &mut Undo) -> Option<()> {
    let (applied, peers) = {
        let world = cluster.world();
        let n = &world.nodes[node];
        let peers = world
            .present()
            .filter(|(at, peer)| *at != node && n.members.contains(peer.origin));
        let peers: Vec<usize> = peers.map(|(at, _)| at).collect();
        (n.daemon.as_ref()?.kernel.position_for_undo(), peers)
    };
    'peers: for peer in peers {
        for touched in undo.tables.values_mut() {
            if fetch(cluster, (node, peer), touched, &applied).await.is_none() {
                continue 'peers;
            }
        }
        return Some(());
    }
    None
}

async fn fetch(cluster: &Cluster, ends: (usize, usize), touched: &mut Touched, applied: &VersionVector) -> Option<()> {
    let unknown = touched
        .rows
        .values_mut()
        .filter(|(_, row)| matches!(row, Without::Unknown));
    let unknown: Vec<_> = unknown.collect();
    let keys: Vec<u64> = unknown.iter().filter_map(|(key, _)| datum(key.row()[0])?).collect();
    if keys.is_empty() {
        return Some(());
    }
    let table = &touched.table;
    let found = standing(cluster, ends, (table_of(table.id), &keys), applied).await?;
    cluster.world().report.add("rows fetched for an undo", found.len());
    for ((_, without), row) in unknown.into_iter().zip(found) {
        let whole = |row: Row| {
            let values = (0..table.width())
                .map(ColumnId)
                .zip(row)
                .filter(|(id, _)| table.at(*id).writable);
            Whole::of(
                table.columns.len(),
                values.map(|(id, value)| (id, value.map(|n| n.to_string().into_bytes()))),
            )
        };
        *without = row.map(whole).map_or(Without::Absent, Without::Known);
    }
    Some(())
}

/// A peer's answer, as `engine/node/src/answer/texts.rs` gives it.
async fn standing(
    cluster: &Cluster,
    (node, peer): (usize, usize),
    (table, keys): (Table, &[u64]),
    seen: &VersionVector,
) -> Option<Vec<Option<Row>>> {
    cluster.pause(1_500).await;
    let has_caught_up = |world: &mut World| match world.reaches(node, peer) {
        true => world.has_settled(peer, seen).then(|| Some(world.nodes[peer].run)),
        false => Some(None),
    };
    let run = cluster.within(STEP_TIMEOUT, has_caught_up).await??;
    let mut found = Vec::new();
    for key in keys {
        cluster.pause(100).await;
        let server = &cluster.world().nodes[peer].server;
        let displaced = server.row(Table::Displaced, *key).filter(|_| table == Table::Unique);
        let displaced = displaced.map(|row| row[..table.columns().len()].to_vec());
        found.push(server.row(table, *key).or(displaced));
    }
    cluster.captured(peer, STEP_TIMEOUT).await?;
    {
        let mut world = cluster.world();
        let kernel = &mut world.nodes[peer].daemon.as_mut()?.kernel;
        let seen = &kernel.seen_at(seen);
        for (row, key) in found.iter_mut().zip(keys) {
            row.take_if(|_| kernel.is_ahead_among_rivals(row_id(table, *key), seen));
        }
        let known = kernel.known();
        for (row, key) in found
            .iter_mut()
            .zip(keys)
            .filter(|_| !world.has(Mutant::UndoTakesAnotherRow))
        {
            row.take_if(|_| world.is_another(peer, (table, *key), Removal::KeyChange, &known, seen));
        }
    }
    let stands = |world: &mut World| {
        world.nodes[peer]
            .has_only_standing()
            .then(|| world.nodes[peer].run == run)
    };
    let stands = cluster.within(STEP_TIMEOUT, stands).await;
    // A full journal may be why its commits have no quorum.
    cluster.world().nodes[peer].process.is_awaited |= stands.is_none();
    let stands = stands?;
    cluster.pause(1_500).await;
    stands.then_some(found)
}

impl World {
    /// What a node in doubt does next, once its applier rests.
    fn next_step(&self, node: usize) -> Option<(OwnTerm, UndoStep)> {
        let n = &self.nodes[node];
        let term = n
            .terms
            .own
            .filter(|_| n.is_in_doubt() && n.daemon.as_ref().is_some_and(|it| it.job.is_none()))?;
        let known = n.process.epoch * u64::from(!self.has(Mutant::NoEarlyClose));
        Some((
            term,
            term.next(known, n.agreed.terms(CellName::MAIN).end(n.origin, term.epoch)),
        ))
        .filter(|(_, step)| *step != UndoStep::Wait)
    }

    /// The void commits of a term, and how to undo them, in one to three slices.
    fn tail(&mut self, node: usize, epoch: u64, end: Lsn) -> (Vec<TxnId>, Vec<Undo>) {
        let (n, count) = (
            &mut self.nodes[node],
            [1, 2, 3][usize::from(end.0.to_le_bytes()[0]) % 3],
        );
        let mut undo = Vec::from_iter((0..count).map(|index| Undo::new(Slice { index, count })));
        let (origin, mut void) = (n.origin, Vec::new());
        n.daemon
            .iter_mut()
            .for_each(|daemon| daemon.migrated = n.server.migrated);
        let [after, all] = [end, Lsn::MAX].map(|lsn| VersionVector::from_iter([(origin, lsn)]));
        for block in self.journalled(node, &after, &all) {
            let is_void = block.transactions[0].term == Some(epoch);
            void.extend(is_void.then(|| block.stamp(0).txn));
            for undo in &mut undo {
                self.visit(node, &block, |it| match &self.nodes[node].daemon {
                    _ if is_void => undo.void(it.mapping, it.change, (it.stamp.txn, it.stamp.hlc)),
                    Some(daemon) if !it.is_resent => {
                        let rules = daemon.kernel.policies().at(it.mapping.table().id, it.stamp.epoch);
                        undo.standing(it.mapping, it.change, rules)
                            .expect("counters are numbers");
                    }
                    Some(_) | None => {}
                });
            }
        }
        (void, undo)
    }

    /// The first statements of an undo. The marker of a re-check keeps it from the peers, and moves no position.
    fn opening(&self, node: usize, (first, last): (Lsn, Lsn)) -> Option<[Statement; 3]> {
        let n = &self.nodes[node];
        let state = n.daemon.as_ref()?.kernel.stamper().state();
        let marker = Marker {
            kind: MarkerKind::Recheck { of: Lsn::ZERO },
            origin: n.origin,
            first,
            last,
            hlc: Hlc::default(),
            decided_at: state.captured,
            epoch: state.epoch,
            xmin: Xid(0),
        };
        let (roident, remote) = (self.roident(n.origin), Lsn::ZERO);
        Some([
            Statement::Begin,
            Statement::Origin { roident, remote },
            Statement::Message { stem: marker.stem() },
        ])
    }
}
