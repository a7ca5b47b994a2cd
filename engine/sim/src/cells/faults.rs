//! The course of a run: a storm of faults, a calm in which a node of each cell stays away, and a calm with all nodes.

use std::cell::Cell as Shared;
use std::rc::Rc;

use synapse_shard_map::ShardSet;

use super::cell::{Cell, Gate};
use super::database::{CELLS_MAX, shards};
use super::server::{Health, Node};
use super::world::{Workload, World};
use super::{Event, Law, clients, failover};
use crate::tasks::{Owner, Waiting};

/// A writer's commit or `PREPARE`. In each run, writers are often lost right after one kind of these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Prepared,
    Decided,
    ChangedSchema,
    Finished,
    Redid,
    Placed,
}

/// Whom [`strike_at_steps`] takes next.
#[derive(Default)]
pub(super) struct Aim {
    last: Shared<Option<(Step, usize)>>,
    news: Waiting,
}

impl Aim {
    pub(super) fn note(&self, step: Step, cell: usize) {
        self.last.set(Some((step, cell)));
        self.news.wake();
    }
}

type Check = fn(&Cell) -> bool;

pub(super) async fn disturb(world: Rc<World>) {
    world.spawn(strike_at_steps(Rc::clone(&world)));
    world.spawn(strike(Rc::clone(&world)));
    world.until_calm().await;
    do_without_minorities(&world).await;

    let each = |holds: Check| world.cells.iter().all(holds);
    let laws: [(Law, Check); 4] = [
        (Law::CellsOpen, |it| is_open(it) && it.has_all_members()),
        (Law::WaitsEnd, |it| !it.term().node.has_waits()),
        (Law::PartsEnd, is_settled),
        (Law::MovesEnd, |it| it.term().newest().placement.moving.is_none()),
    ];
    let rests = || world.is_quiet() && laws.iter().all(|(_, holds)| each(*holds));
    if !world.comes_true(rests).await {
        laws.iter().for_each(|(law, holds)| world.require(*law, each(*holds)));
        world.require(Law::WaitsEnd, world.is_quiet());
    }
    if world.runs(super::world::Workload::Feed) {
        let has_all = world.comes_true(|| super::feed::has_all(&world)).await;
        world.require(Law::FeedIsWhole, has_all);
    }
    // A look that has begun at rest has to end.
    let wanted = world.looks.get() + 2;
    world.require(
        Law::IdsNeverMeet,
        world.comes_true(|| world.looks.get() >= wanted).await,
    );
}

async fn strike(world: Rc<World>) {
    let typical = [200, 1_000, 4_000, 20_000][world.choose(4)];
    loop {
        world.pause(typical).await;
        if world.is_calm() {
            return;
        } else if world.choose(4) == 0 {
            clients::start(&world, world.choose(clients::ENDPOINTS));
            continue;
        }
        let cell = world.choose(world.cells.len());
        let members = world.cells[cell].members.borrow().clone();
        let node = match world.choose(3) {
            0 => Rc::clone(&members[world.choose(members.len())]),
            _ => Rc::clone(&world.cells[cell].term().node),
        };
        lose_for_a_while(&world, cell, node);
    }
}

async fn strike_at_steps(world: Rc<World>) {
    use Step::{ChangedSchema, Decided, Finished, Placed, Prepared, Redid};
    let steps = [
        (Prepared, 8),
        (Decided, 8),
        (ChangedSchema, 2),
        (ChangedSchema, 3),
        (Finished, 6),
        (Redid, 2),
        (Placed, 12),
    ];
    let Some(&(aimed, times)) = steps.get(world.choose(steps.len() + 2)) else {
        return;
    };
    loop {
        let (step, cell) = world.aim.news.until(|| world.aim.last.take()).await;
        if step == aimed && world.strikes(times) {
            lose_for_a_while(&world, cell, Rc::clone(&world.cells[cell].term().node));
        }
    }
}

fn lose_for_a_while(world: &Rc<World>, cell: usize, node: Rc<Node>) {
    if is_well(&world.cells[cell], &node) {
        lose(world, cell, &node);
        world.spawn(recover(Rc::clone(world), cell, node));
    }
}

fn is_well(cell: &Cell, node: &Node) -> bool {
    let term = cell.term();
    node.is_up()
        && node
            .own_term
            .get()
            .is_none_or(|it| it == term.number && !term.is_lost.get())
}

/// The node's machine crashes, or its daemon does, or it is cut off from its cell.
fn lose(world: &World, cell: usize, node: &Node) {
    let (health, term) = (
        [Health::Down, Health::CutOff][world.choose(2)],
        world.cells[cell].term(),
    );
    world.trace(cell, format_args!("node {} is {health:?}", node.number));
    node.health.set(health);
    if health == Health::Down || world.choose(3) == 0 {
        world.tasks.kill(Owner::Daemon(node.number as usize));
    }
    if health == Health::Down {
        node.crash();
    }
    if node.own_term.get() == Some(term.number) {
        term.is_lost.set(true);
        world.cells[cell].loss.wake();
        term.gate
            .update(|it| if health == Health::Down { Gate::Shut } else { it });
    }
    world.changed.wake();
}

/// The node comes back. Or it is removed, with the commits that only it has, and another node joins.
async fn recover(world: Rc<World>, number: usize, node: Rc<Node>) {
    world.pause([20, 300, 2_000][world.choose(3)]).await;
    let cell = &world.cells[number];
    let others = cell.members.borrow().iter().filter(|it| is_well(cell, it)).count();
    if others < 2 || !world.strikes(5) {
        return failover::come_back(&world, number, &node).await;
    }
    world.trace(number, format_args!("node {} is removed", node.number));
    if let Some(term) = node.own_term.get() {
        cell.terms.borrow()[term].gate.set(Gate::Shut);
    }
    node.health.set(Health::Removed);
    node.crash();
    node.roll_back_all(|_| false);
    cell.members.borrow_mut().retain(|it| it.number != node.number);
    cell.late.borrow_mut().retain(|it| it.node.number != node.number);
    world.pause(300).await;
    world
        .changed
        .until(|| (cell.has_majority() && !cell.has_turn()).then_some(()))
        .await;
    let new = Node::new(world.next_number(), cell.term().certain.get());
    world.trace(number, format_args!("node {} joins", new.number));
    cell.members.borrow_mut().push(new);
    world.count(Event::Replaced, true);
}

/// The storm ends with the loss of some endpoints, and of one node in each cell that can bear that.
async fn do_without_minorities(world: &Rc<World>) {
    if world.runs(Workload::Schema) && world.runs(Workload::MixedVersions) {
        return;
    }
    // Only its own node knows the outcome of a commit that could not be prepared.
    let may_be_late = |cell: &Cell, node: &Node| {
        let has_asked = node.own_term.get().is_some() || cell.late_turn() == Some(node.number);
        has_asked && cell.id.is_main() && world.runs(Workload::Schema) && world.runs(Workload::Notifications)
    };
    (0..world.choose(clients::ENDPOINTS + 1)).for_each(|endpoint| clients::start(world, endpoint));
    let mut away = Vec::new();
    for (number, cell) in world.cells.iter().enumerate() {
        let mut members = cell.members.borrow().clone();
        if members.len() > 2 && members.iter().all(|it| is_well(cell, it)) {
            members.retain(|it| !may_be_late(cell, it));
            let node = members.swap_remove(world.choose(members.len()));
            lose(world, number, &node);
            away.push((number, node));
        }
    }
    let goes_on = || world.cells.iter().all(|it| is_open(it) && has_no_parts(it)) && takes_all_writes(world);
    let is_unfenced = || world.cells.iter().all(|it| !it.is_fenced(&it.term().node));
    if !world.comes_true(|| goes_on() && is_unfenced()).await {
        world.require(Law::MajorityGoesOn, goes_on());
        world.require(Law::FenceEndsWithTerm, is_unfenced());
    }
    for (cell, node) in away {
        failover::come_back(world, cell, &node).await;
    }
}

fn is_open(cell: &Cell) -> bool {
    let term = cell.term();
    term.is_open() && !term.is_lost.get()
}

fn has_no_parts(cell: &Cell) -> bool {
    let term = cell.term();
    term.newest().stored | term.node.prepared() == 0
}

fn takes_all_writes(world: &World) -> bool {
    let writes = world.cells.iter().map(|it| it.term().newest().placement.writes());
    writes.fold(ShardSet::EMPTY, |all, it| all | it) == shards().collect()
}

fn is_settled(cell: &Cell) -> bool {
    let (term, last) = (cell.term(), cell.term().newest());
    let has_notes = last.committed != 0 || last.decisions != [0; CELLS_MAX];
    has_no_parts(cell) && !has_notes && cell.late.borrow().is_empty() && term.certain.get() == term.end()
}
