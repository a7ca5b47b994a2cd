//! Statements that read several cells by a stale map, on writers or on peers that lag.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use synapse_shard_map::{ShardSet, Snapshot, must_be_current};

use super::cell::Term;
use super::database::{Database, KEYS, Set, ids, keys_of, shards};
use super::server::{Mode, Object, Session};
use super::verdict::Seen;
use super::world::World;
use super::writer::Writer;
use super::{Event, Law, Mutant};

/// Once in so many attempts, one cell is asked long after the others.
const ATTEMPTS_PER_STALL: usize = 8;
/// In microseconds. Meanwhile shards can leave that cell, or come to it.
const STALL: u64 = 1_000;
/// How long a patient reader waits for that.
const PATIENCE: Duration = Duration::from_millis(30);

/// What one cell has answered.
struct Answer {
    cell: usize,
    /// The snapshots before and after that of the statement.
    around: [Snapshot; 2],
    database: Rc<Database>,
    /// The databases just before and after that snapshot.
    before: Rc<Database>,
    after: Rc<Database>,
    /// Whether it was that of the present writer.
    is_fresh: bool,
}

/// A connection to one server of a cell.
struct Link {
    cell: usize,
    session: Session,
    /// `None` for a peer.
    term: Option<Rc<Term>>,
}

/// The number of a cell's term, and its database then.
type Mark = (usize, Rc<Database>);

pub(super) async fn keep(world: Rc<World>) {
    let serves = |cell: usize| world.cells[cell].term().newest().placement.serves;
    let (mut map, _under_way) = (Vec::from_iter((0..world.cells.len()).map(serves)), world.under_way());
    while !world.is_calm() {
        world.pause(150).await;
        let only = shards().nth(world.choose(12));
        let needed = only.map_or_else(|| shards().collect(), |it| ShardSet::from_iter([it]));
        if attempt(&world, &to_ask(&world, &map, needed), needed).await {
            continue;
        }
        for cell in (0..map.len()).filter(|_| world.choose(4) > 0) {
            map[cell] = serves(cell);
        }
        // The writers hold their decisions back for the next attempt.
        let pauses = Vec::from_iter(world.cells.iter().map(|it| world.connect(&it.term().node)));
        if pauses
            .iter()
            .all(|it| world.choose(2) == 0 || it.try_lock(Object::Decisions, Mode::Exclusive))
        {
            world.pause(20).await;
            attempt(&world, &to_ask(&world, &map, needed), needed).await;
        }
    }
}

/// Asks one cell at the worst moment: when shards have moved, and it serves the same ones as before.
pub(super) async fn wait_for_round_trips(world: Rc<World>) {
    let (cells, _under_way) = (Vec::from_iter(0..world.cells.len()), world.under_way());
    while !world.is_calm() {
        world.pause(150).await;
        let (late, mut has_changed) = (world.choose(cells.len()), false);
        let serves = || world.cells[late].term().newest().placement.serves;
        let before = serves();
        let is_back = || {
            has_changed |= serves() != before;
            (has_changed && serves() == before || world.is_calm()).then_some(())
        };
        let stall = world.tasks.within(PATIENCE, &world.changed, is_back);
        attempt_with(&world, &cells, shards().collect(), Some((late, stall))).await;
    }
}

/// Short queries keep their connections. The last look on each is the first snapshot and the mark of the next query.
pub(super) async fn reuse_looks(world: Rc<World>) {
    let (mut kept, _under_way) = (Vec::<(Rc<Link>, Mark)>::new(), world.under_way());
    while !world.is_calm() {
        world.pause(if world.strikes(4) { 150 } else { 5 }).await;
        kept.retain(|(link, _)| link.session.is_alive() && link.term.as_ref().is_none_or(|it| it.is_open()));
        for cell in 0..world.cells.len() {
            if kept.iter().all(|(link, _)| link.cell != cell)
                && let Some(link) = connect(&world, cell)
            {
                let mark = (world.cells[cell].term().number, link.database(&world));
                kept.push((Rc::new(link), mark));
            }
        }
        kept.sort_by_key(|(link, _)| link.cell);
        if kept.len() < world.cells.len() {
            continue;
        }
        let (promised, marks) = (
            *world.promised.borrow(),
            Vec::from_iter(kept.iter().map(|it| it.1.clone())),
        );
        let send = |(link, (_, last)): &(Rc<Link>, Mark)| {
            world.elsewhere(ask(Rc::clone(&world), Rc::clone(link), Rc::clone(last)))
        };
        let mut answers = Vec::new();
        for answer in Vec::from_iter(kept.iter().map(send)) {
            answers.extend(answer.await.flatten());
        }
        for answer in &answers {
            kept[answer.cell].1.1 = Rc::clone(&answer.after);
        }
        let is_accepted =
            answers.len() == kept.len() && accepts(&world, &answers, shards().collect(), (&promised, &marks));
        world.count(Event::Short, is_accepted);
    }
}

/// Whether a read is accepted that finds these databases, while nothing changes.
pub(super) fn agree_at_rest(world: &World, last: &[Rc<Database>]) -> bool {
    let seen = last.iter().map(|it| [it, it].map(|it| snapshot(world, it)));
    Snapshot::agree(&Vec::from_iter(seen), ShardSet::ALL).is_ok()
}

/// One cell that serves all that is needed. Or else `main`, which is the first, all that serve shards, and mostly the others.
fn to_ask(world: &World, map: &[ShardSet], needed: ShardSet) -> Vec<usize> {
    if let Some(only) = map.iter().position(|it| needed - *it == ShardSet::EMPTY) {
        return vec![only];
    }
    let asks_all = !world.has(Mutant::EmptyCellUnasked) && world.choose(8) > 0;
    (0..map.len())
        .filter(|cell| asks_all || *cell == 0 || map[*cell] != ShardSet::EMPTY)
        .collect()
}

/// Returns whether it is accepted.
async fn attempt(world: &Rc<World>, cells: &[usize], needed: ShardSet) -> bool {
    let late = world
        .strikes(ATTEMPTS_PER_STALL)
        .then(|| (cells[world.choose(cells.len())], world.pause(STALL)));
    attempt_with(world, cells, needed, late).await
}

/// One cell may be asked after a stall.
async fn attempt_with(
    world: &Rc<World>,
    cells: &[usize],
    needed: ShardSet,
    late: Option<(usize, impl Future)>,
) -> bool {
    let (promised, mut answers, (late, mut stall)) = (*world.promised.borrow(), Vec::new(), late.unzip());
    // A mark is worth nothing unless the same writer answers.
    let marks = Vec::from_iter(world.cells.iter().map(|it| (it.term().number, it.term().newest())));
    for is_late in [false, true] {
        if let Some(stall) = stall.take_if(|_| is_late) {
            stall.await;
        }
        let asked = cells.iter().filter(|cell| (late == Some(**cell)) == is_late);
        for answer in Vec::from_iter(asked.map(|cell| world.elsewhere(look(Rc::clone(world), *cell)))) {
            let Some(answer) = answer.await.flatten() else {
                return false;
            };
            answers.push(answer);
        }
    }
    let is_accepted = accepts(world, &answers, needed, (&promised, &marks));
    world.count(Event::Rejected, !is_accepted);
    world.count(Event::Accepted, is_accepted && cells.len() > 1);
    is_accepted
}

/// Requires the laws of a read that is accepted. `promised` is what clients had been told when it began.
fn accepts(
    world: &World,
    answers: &[Answer],
    needed: ShardSet,
    (promised, marks): (&[Set; KEYS + 1], &[Mark]),
) -> bool {
    let cells = Vec::from_iter(answers.iter().map(|it| it.cell));
    let mut snapshots = Vec::from_iter(answers.iter().map(|it| it.around.clone()));
    overlook(world, &mut snapshots);
    if Snapshot::agree(&snapshots, needed).is_err() {
        return false;
    }
    world.trace(0, format_args!("a read of [{needed}] in {cells:?} is accepted"));
    let fresh = Vec::from_iter(answers.iter().filter(|it| it.is_fresh));
    let has_all = |wanted: &[Set; KEYS + 1]| {
        fresh.iter().all(|Answer { database, .. }| {
            let has = |key: usize| database.rows[key].is_some_and(|row| wanted[key] & !row == 0);
            keys_of(needed & database.placement.serves).all(has)
        })
    };
    world.require(Law::ToldIsSeen, has_all(promised));
    if cells.len() > 1 && fresh.len() == cells.len() && proves_order(world, answers, marks) {
        world.count(Event::Ordered, true);
        let (seen, attempts) = (
            answers.iter().fold(0, |all, it| all | it.database.written),
            world.attempts.borrow(),
        );
        let mut seen = ids(seen).filter_map(|id| attempts.get(usize::try_from(id.0).ok()?));
        world.require(Law::InOrder, seen.all(|it| has_all(&it.follows)));
    }
    let databases = Vec::from_iter(answers.iter().map(|it| (it.cell, Rc::clone(&it.database))));
    let seen = Seen::of(&databases, needed);
    world.require(Law::EachShardOnce, seen.is_some());
    world.reads.borrow_mut().extend(seen);
    true
}

/// A commit of this world is visible as soon as it begins.
fn proves_order(world: &World, answers: &[Answer], marks: &[Mark]) -> bool {
    let term = |it: &Answer| world.cells[it.cell].term();
    let is_as_marked = |it: &Answer, now: &Rc<Database>| {
        Rc::ptr_eq(
            now,
            if world.has(Mutant::MarkedLate) {
                &it.before
            } else {
                &marks[it.cell].1
            },
        )
    };
    let name = |it: &Answer| world.cells[it.cell].id;
    let newer = BTreeSet::from_iter(answers.iter().filter(|it| !is_as_marked(it, &it.after)).map(name));
    let asked = must_be_current(&answers.iter().map(name).collect(), &newer);
    let is_current = |it: &Answer| {
        !asked.contains(&name(it)) || is_as_marked(it, &term(it).newest()) || world.has(Mutant::OrderUnproven)
    };
    answers
        .iter()
        .all(|it| term(it).number == marks[it.cell].0 && is_current(it))
}

/// Hides from the check what a mutant would not look for.
fn overlook(world: &World, seen: &mut [[Snapshot; 2]]) {
    let mut served = ShardSet::EMPTY;
    for [_, after] in seen.iter_mut() {
        if world.has(Mutant::OverlapAccepted) {
            after.serves = after.serves - served;
        }
        served = served | after.serves;
    }
    if world.has(Mutant::GapAccepted) {
        seen[0][1].serves = seen[0][1].serves | (ShardSet::ALL - served);
    }
}

/// A writer may be a former one, and shows commits that become void. No move waits for this reader: the snapshots must suffice.
async fn look(world: Rc<World>, number: usize) -> Option<Answer> {
    world.pause(if world.strikes(10) { 300 } else { 5 }).await;
    let link = connect(&world, number)?;
    let before = link.database(&world);
    ask(world, Rc::new(link), before).await
}

fn connect(world: &Rc<World>, cell: usize) -> Option<Link> {
    let members = world.cells[cell].members.borrow().clone();
    let peer = Some(&members[world.choose(members.len())]).filter(|it| it.serves_as_peer() && world.choose(2) == 0);
    let (session, term) = match peer {
        Some(node) => (world.connect(node), None),
        None => {
            let term = Some(Writer::asked(world, world.cells[cell].id)?.term).filter(|it| it.is_open())?;
            (world.connect(&term.node), Some(term))
        }
    };
    Some(Link { cell, session, term })
}

impl Link {
    fn database(&self, world: &World) -> Rc<Database> {
        world.cells[self.cell].database(&self.session.node)
    }
}

/// Takes the statement's snapshot, and the one after it.
async fn ask(world: Rc<World>, link: Rc<Link>, before: Rc<Database>) -> Option<Answer> {
    let next = async || {
        world.pause(if world.strikes(20) { 200 } else { 5 }).await;
        link.session.is_alive().then(|| link.database(&world))
    };
    let (database, after) = (next().await?, next().await?);
    let shown = if world.has(Mutant::NoSecondSnapshot) {
        &before
    } else {
        &after
    };
    Some(Answer {
        cell: link.cell,
        around: [&before, shown].map(|it| snapshot(&world, it)),
        database,
        before,
        after,
        is_fresh: link.term.as_ref().is_some_and(|it| it.is_present()),
    })
}

/// What `synapse.snapshot()` returns. The shards that this world lacks stay in `main`.
fn snapshot(world: &World, database: &Database) -> Snapshot {
    let (placement, cells) = (database.placement, world.cells.iter().map(|it| it.id));
    let rest = match placement.cell.is_main() {
        true => ShardSet::ALL - shards().collect(),
        false => ShardSet::EMPTY,
    };
    Snapshot {
        cell: placement.cell,
        version: placement.version,
        serves: placement.serves | rest,
        writes: placement.writes() | rest,
        holds: placement.holds() | rest,
        digests: cells.clone().zip(database.digests).collect(),
        others: cells.filter(|_| !world.has(Mutant::EmptyCellUnasked)).collect(),
    }
}
