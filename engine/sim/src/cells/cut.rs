//! Restores to any moment. A cell's archive is the log of one of its terms, and ends anywhere.

use std::rc::Rc;

use synapse_engine_identity::CellName;
use synapse_shard_map::Stage;
use synapse_shard_twophase::{CommitKind, Cut, Id, Logs, Note};

use super::cell::Term;
use super::database::{Commit, Database, Role, ids, shards};
use super::verdict::Seen;
use super::world::World;
use super::{Event, Law, Mutant};

/// So many restores follow a run, besides those to its moments.
const RESTORES: usize = 6;

/// For each cell a term, and the last commit of its log that is archived.
pub(super) type Archives = Vec<(Rc<Term>, usize)>;

/// Notes now and then how far each cell's present writer has come.
pub(super) async fn keep(world: Rc<World>) {
    while !world.is_calm() {
        world.tasks.sleep(std::time::Duration::from_micros(900)).await;
        let now = world.cells.iter().map(|cell| (cell.term(), cell.term().end()));
        world.moments.borrow_mut().push(now.collect());
    }
}

/// Returns what each restore has.
pub(super) fn restore_all(world: &World) -> Vec<Seen> {
    let anywhere = |_| {
        let of = |terms: &[Rc<Term>]| {
            let term = Rc::clone(&terms[world.choose(terms.len())]);
            let end = world.choose(term.end() + 1);
            (term, end)
        };
        Vec::from_iter(world.cells.iter().map(|cell| of(&cell.terms.borrow())))
    };
    let mut all = Vec::from_iter((0..RESTORES).map(anywhere).filter_map(|it| restore(world, &it).0));
    for moment in world.moments.borrow().iter() {
        let (seen, is_whole) = restore(world, moment);
        world.require(Law::ArchivedIsKept, is_whole || !is_plain(world, moment));
        all.extend(seen);
    }
    all
}

/// Whether all commits of this moment stand, and it has no final branch and no switch of shards half done.
fn is_plain(world: &World, moment: &Archives) -> bool {
    moment.iter().all(|(term, end)| {
        let (now, is_final) = (term.at(*end), |id| kind(world, id) != CommitKind::Rows);
        let switches = now.placement.moving.is_some_and(|(_, stage)| stage == Stage::Given);
        !term.is_lost.get() && !switches && !ids(now.stored).any(is_final)
    })
}

fn kind(world: &World, id: Id) -> CommitKind {
    world.with_attempt(id, |it| it.part.map_or(CommitKind::Rows, |part| part.kind))
}

/// Also returns whether each cell has kept all that was archived.
fn restore(world: &World, archives: &Archives) -> (Option<Seen>, bool) {
    let log = |(cell, (term, end)): (usize, &(Rc<Term>, usize))| {
        let of = |at: usize| notes(world, &term.at(at - 1), &term.at(at)).map(move |note| (at as u64, note));
        (world.cells[cell].id, (1..=*end).flat_map(of).collect())
    };
    let logs: Logs = archives.iter().enumerate().map(log).collect();
    let cut = Cut::of(&logs);
    let restored = |(cell, (term, end)): (usize, &(Rc<Term>, usize))| {
        let name = world.cells[cell].id;
        let stop = cut.stops.get(&name).filter(|_| !world.has(Mutant::ArchivesTakenWhole));
        let mut database = *term.at(stop.map_or(*end, |it| usize::try_from(it.position).expect("it is a place") - 1));
        for &id in cut.commits[&name]
            .iter()
            .filter(|_| !world.has(Mutant::DecidedRolledBack))
        {
            world.count(Event::CommittedAtCut, true);
            database.apply(&redone(world, cell, id));
        }
        world.require(Law::WholeAtAnyMoment, database.doubled == 0);
        (cell, Rc::new(database))
    };
    let all = Vec::from_iter(archives.iter().enumerate().map(restored));
    let seen = Seen::of(&all, shards().collect());
    world.require(Law::WholeAtAnyMoment, seen.is_some());
    world.count(Event::Cut, true);
    (seen, cut.stops.is_empty())
}

fn redone(world: &World, cell: usize, id: Id) -> Commit {
    Commit {
        id,
        pid: 0,
        writes: world.with_attempt(id, |it| it.writes[cell]),
        role: Role::Redone(world.number(decider(world, id))),
        note: world.note(id),
    }
}

fn decider(world: &World, id: Id) -> CellName {
    world.with_attempt(id, |it| it.part.expect("it has a prepared branch").deciding_cell)
}

/// What the WAL shows of one commit.
fn notes(world: &World, before: &Database, after: &Database) -> impl Iterator<Item = Note> + use<> {
    let mut all = Vec::new();
    for (cell, (was, is)) in world
        .cells
        .iter()
        .zip(before.decisions.into_iter().zip(after.decisions))
    {
        all.extend(ids(is & !was).map(|id| Note::Decided(id, cell.id)));
    }
    all.extend(ids(after.committed & !before.committed).map(|id| Note::Committed(id, decider(world, id))));
    let stored = ids(after.stored & !before.stored).filter(|id| kind(world, *id) == CommitKind::Rows);
    all.extend(stored.map(Note::Stored));
    let dropped = ids(before.stored & !after.stored).filter(|_| !world.has(Mutant::DroppedUnseen));
    all.extend(dropped.map(Note::Dropped));
    let (was, is) = (before.placement, after.placement);
    if let Some((it, _)) = was
        .moving
        .filter(|_| was.serves != is.serves && !world.has(Mutant::MoveUnseen))
    {
        let other = if it.target == is.cell { it.id.source } else { it.target };
        let id = it.id.after.0 << 8 | world.number(it.id.source) as u64;
        all.push(Note::Moved(Id(id.cast_signed()), other));
    }
    all.into_iter()
}
