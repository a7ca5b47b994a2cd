//! Faults that overlap, and mostly hit the writer. Then calm, for a majority only.

use std::rc::Rc;
use std::time::Duration;

use synapse_engine_cluster::succession::majority;
use synapse_engine_cluster::{Command, LeaseName};
use synapse_engine_failover::handover::{Move, hand_over};

use super::Law;
use super::daemon::Daemon;
use super::world::{Link, World};
use crate::tasks::Owner;

const FAULTS: usize = 10;
/// A successor may meet each of its time limits in turn.
const RESUME_WITHIN: Duration = Duration::from_secs(60);

pub(super) async fn run(world: Rc<World>) {
    let all = 0..world.nodes.len();
    all.clone().for_each(|at| Daemon::start(&world, at));
    // A world has few kinds of faults, so that rare orders of them come about.
    let kinds: Vec<u64> = (0..4).map(|_| world.rng.borrow_mut().below(13)).collect();
    let mut isolated = 0;
    for _ in 0..FAULTS {
        let pause = world.up_to_ms(if world.one_in(3) { 300 } else { 3_000 });
        world.tasks.sleep(pause).await;
        super::other_cell::try_giving_up(&world);
        let kind = kinds[world.rng.borrow_mut().index(kinds.len())];
        strike(&world, kind, &mut isolated);
        if world.one_in(4) {
            repair(&world, world.any_node());
        }
        if world.one_in(5) {
            world.links.take();
        }
    }
    world.links.take();
    let mut running: Vec<usize> = all.clone().collect();
    while running.len() > majority(world.nodes.len()) && !world.one_in(6) {
        let away = running.remove(world.rng.borrow_mut().index(running.len()));
        Daemon::kill(&world, away);
    }
    running.iter().for_each(|at| repair(&world, *at));
    let has_resumed = resumes(&world).await;
    world.history.borrow_mut().require(Law::WritesResume, has_resumed);
    if world.return_after.is_some() {
        let has_returned = returns(&world, running.iter().copied().max()).await && resumes(&world).await;
        world.history.borrow_mut().require(Law::WriterReturns, has_returned);
    }
    // The daemons refer to the world.
    all.for_each(|at| Daemon::kill(&world, at));
}

/// Commits that were waiting do not count.
pub(super) async fn resumes(world: &World) -> bool {
    let (commits, step) = (|| world.history.borrow().commits(), Duration::from_millis(100));
    let wanted = commits() + 20;
    for _ in 0..RESUME_WITHIN.as_millis() / step.as_millis() {
        world.tasks.sleep(step).await;
        if commits() >= wanted {
            return true;
        }
    }
    false
}

async fn returns(world: &World, to: Option<usize>) -> bool {
    for _ in 0..RESUME_WITHIN.as_secs() {
        world.tasks.sleep(Duration::from_secs(1)).await;
        if holder(world) == to {
            return true;
        }
    }
    false
}

pub(super) fn holder(world: &World) -> Option<usize> {
    let lease = world.agreed().lease(&LeaseName::writer(world.cell))?.clone();
    Some(world.index_of(lease.holder?))
}

fn strike(world: &Rc<World>, kind: u64, isolated: &mut usize) {
    let any = world.any_node();
    let at = holder(world).filter(|_| !world.one_in(4)).unwrap_or(any);
    let link = if world.one_in(2) { Link::Cut } else { Link::Slow };
    let others = |of: usize| (0..world.nodes.len()).filter(move |other| *other != of);
    match kind {
        0 | 1 => crash_server(world, at),
        2 => Daemon::kill(world, at),
        3 => restart(world, at),
        4 => world.tasks.freeze(Owner::Daemon(at), world.up_to_ms(4_000)),
        5 => {
            others(at).for_each(|other| part(world, at, other, link));
            *isolated = at;
        }
        // A node restarts, and then reaches only the one that was isolated.
        6 => {
            restart(world, any);
            others(any).for_each(|other| part(world, any, other, Link::Cut));
            let is_theirs = |from: usize, to: usize| [from, to] == [any, *isolated] || [to, from] == [any, *isolated];
            world.links.borrow_mut().retain(|(from, to), _| !is_theirs(*from, *to));
        }
        7 => world
            .links
            .borrow_mut()
            .extend((at != any).then_some(((at, any), link))),
        // The laws must not rest on a good guess of who has failed.
        8 => {
            usurp(world, any);
            if world.one_in(2) {
                others(at).for_each(|other| part(world, at, other, link));
                others(at).for_each(|other| restart(world, other));
                *isolated = at;
            }
        }
        9 => switch_over(world, at),
        10 => world.nodes[at].server.borrow_mut().is_read_only = true,
        11 => world.nodes[at].server.borrow_mut().is_stalled = true,
        _ => {
            others(at)
                .filter(|other| *other != any)
                .for_each(|other| part(world, at, other, Link::Cut));
            world
                .tasks
                .spawn(Owner::World, isolate_successor(Rc::clone(world), any));
        }
    }
}

/// The only node that has the writer's last commits succeeds it, and is cut off at the moment that its term begins.
async fn isolate_successor(world: Rc<World>, successor: usize) {
    world.tasks.sleep(Duration::from_millis(100)).await;
    if !world.links.borrow().is_empty() {
        usurp(&world, successor);
    }
    let (last, faults) = (
        || world.agreed().terms(world.cell).last().copied(),
        world.links.borrow().clone(),
    );
    let before = last();
    while !faults.is_empty() && *world.links.borrow() == faults {
        if let Some(term) = last().filter(|_| last() != before) {
            let at = world.index_of(term.writer);
            let others = (0..world.nodes.len()).filter(|other| *other != at);
            return others.for_each(|other| part(&world, at, other, Link::Cut));
        }
        world.tasks.sleep(Duration::from_millis(5)).await;
    }
}

fn part(world: &World, one: usize, other: usize, link: Link) {
    let both = [((one, other), link), ((other, one), link)];
    world.links.borrow_mut().extend(both);
}

fn restart(world: &Rc<World>, at: usize) {
    Daemon::kill(world, at);
    Daemon::start(world, at);
}

/// Recovery makes every commit visible.
fn crash_server(world: &World, at: usize) {
    world.tasks.kill(Owner::Server(at));
    world.daemon(at).inspect(|daemon| daemon.shut_gates());
    let server = &mut *world.nodes[at].server.borrow_mut();
    (server.is_down, server.run) = (true, server.run + 1);
    (server.visible, server.committing) = (server.commits, 0);
    server.clients.clear();
}

fn repair(world: &Rc<World>, at: usize) {
    {
        let server = &mut *world.nodes[at].server.borrow_mut();
        (server.is_down, server.is_read_only, server.is_stalled) = (false, false, false);
    }
    if world.daemon(at).is_none() {
        Daemon::start(world, at);
    }
}

fn usurp(world: &World, at: usize) {
    let lease = LeaseName::writer(world.cell);
    let seen = world.agreed().lease(&lease).map(|it| (it.epoch, it.renewals));
    world.decide(&Command::TakeLease {
        lease,
        by: world.nodes[at].origin,
        seen,
        valid_ms: 1_000,
    });
}

fn switch_over(world: &World, at: usize) {
    let Some(daemon) = world.daemon(at) else { return };
    let wanted = Move {
        to: None,
        patience: world.up_to_ms(500),
        force: world.one_in(2),
    };
    // A refusal leaves the writer where it is, which the laws check as well.
    world.tasks.spawn(
        Owner::Daemon(at),
        async move { drop(hand_over(&*daemon, wanted).await) },
    );
}
