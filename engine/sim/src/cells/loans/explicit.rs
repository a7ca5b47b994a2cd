//! Clients choose ids that the sequence may generate too, as `drawers.sql` has it. The order of the searches is the daemon's code.
//!
//! A search waits for every transaction that generates ids, and the server for only those that may have the same one.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use futures_util::future::join_all;
use synapse_shard_map::{Block, LoanRole, Searching, SearchingIds, Shard, ShardSet, Sighting, find_explicit_id};

use super::{Passes, Row, ask, await_loan, lender};
use crate::cells::database::shards;
use crate::cells::moves::Failure;
use crate::cells::world::{Workload, World};
use crate::cells::writer::Writer;
use crate::cells::{Event, Law, Mutant};

/// The rows of all cells. Each cell's index has those of the shards that it serves.
#[derive(Default)]
pub(super) struct Table {
    committed: BTreeMap<i64, Shard>,
    /// The row with an explicit id whose transaction is open.
    open: Option<(i64, Shard)>,
    /// All ids that a writer of `main` has been asked to skip. A term knows the first ones.
    skips: Vec<i64>,
}

/// A term's open transactions that generate ids, and whether they do so for other cells.
pub(super) type Generators = RefCell<BTreeMap<u32, bool>>;

/// One of them.
pub(super) struct Generator(Writer, u32);

impl Generator {
    pub(super) fn begin(writer: &Writer, is_for_all: bool) -> Option<Self> {
        let number = (writer.world.runs(Workload::ExplicitIds)).then(|| writer.world.next_number())?;
        writer.term.sequence.generators.borrow_mut().insert(number, is_for_all);
        Some(Generator(writer.clone(), number))
    }
}

impl Drop for Generator {
    fn drop(&mut self) {
        self.0.term.sequence.generators.borrow_mut().remove(&self.1);
    }
}

/// The time between a statement and its commit.
pub(super) async fn dawdle(world: &World) {
    if world.runs(Workload::ExplicitIds) {
        world.pause(20).await;
    }
}

pub(super) fn has(numbers: Block, id: i64) -> bool {
    numbers.after < id && id <= numbers.upto
}

/// In ascending order.
pub(super) fn ids_above(writer: &Writer, at: i64) -> BTreeSet<i64> {
    let (table, serves) = (
        &writer.world.drawn.borrow().table,
        writer.term.newest().placement.serves,
    );
    let rows = table.committed.range(at + 1..).map(|(id, shard)| (*id, *shard));
    let own = (rows.chain(table.open)).filter(|(id, shard)| *id > at && serves.contains(*shard));
    own.map(|(id, _)| id).collect()
}

/// Whether the cell's own index has one of these.
pub(super) fn is_refused(writer: &Writer, numbers: Block) -> bool {
    (ids_above(writer, numbers.after).first()).is_some_and(|id| has(numbers, *id))
}

pub(super) fn commit(world: &World, id: i64, shard: Shard) {
    world.trace(0, format_args!("id {id} commits in shard {shard}"));
    let before = world.drawn.borrow_mut().table.committed.insert(id, shard);
    world.require(Law::OneRowForValue, before.is_none());
}

pub(super) fn skips(writer: &Writer, known: usize) -> BTreeSet<i64> {
    writer.world.drawn.borrow().table.skips[..known]
        .iter()
        .copied()
        .collect()
}

pub(super) fn add_skip(writer: &Writer, id: i64) -> usize {
    let skips = &mut writer.world.drawn.borrow_mut().table.skips;
    skips.push(id);
    skips.len()
}

pub(in crate::cells) async fn before_move(writer: &Writer) -> Result<(), Failure> {
    if writer.number == 0 && writer.world.runs(Workload::ExplicitIds) {
        for id in ids_above(writer, lender::position(writer)) {
            lender::skip(writer, id, false).await?;
        }
    }
    Ok(())
}

/// A client inserts rows whose ids lie around the sequence.
pub(in crate::cells) async fn insert(world: Rc<World>) {
    while !world.is_calm() {
        world.pause(15).await;
        let (Some(row), Ok(main)) = (Row::any(&world), open_writer(&world, 0)) else {
            continue;
        };
        let spread = [6, 6, 30][world.choose(3)];
        let id = lender::position(&main) - 2 + i64::try_from(world.choose(spread)).expect("it is small");
        let numbers = Block {
            after: id - 1,
            upto: id,
        };
        let Some(shard) = row.standing().filter(|_| !is_refused(&row.writer, numbers)) else {
            continue;
        };
        world.drawn.borrow_mut().table.open = Some((id, shard));
        world.trace(row.writer.number, format_args!("explicit id {id} is written"));
        let found = check(&row.writer, id).await;
        dawdle(&world).await;
        world.drawn.borrow_mut().table.open = None;
        if let (Ok(None), Some(shard)) = (found, row.standing()) {
            commit(&world, id, shard);
            world.count(Event::ExplicitId, true);
        }
    }
}

async fn check(own: &Writer, id: i64) -> Result<Option<Shard>, Failure> {
    let is_lent = own.term.sequence.block.get().is_some_and(|(left, _)| id <= left.upto)
        && !own.term.newest().spare.is_some_and(|it| it.is_used);
    let is_passed = own.number == 0 || is_lent || own.world.has(Mutant::OwnCellSettledEarly);
    settle(own, id, true).await?;
    let served = own.term.newest().placement.serves | (ShardSet::ALL - shards().collect());
    let mut search = Search { own, id, is_passed };
    if own.world.has(Mutant::SearchedOnce) {
        let mut all = search.search_in(LoanRole::Lends, ShardSet::ALL - served).await?;
        all.extend(search.search_in(LoanRole::Borrows, ShardSet::ALL - served).await?);
        let is_free = |sighting: &Sighting| matches!(sighting, Sighting::Free(_));
        return all.iter().all(is_free).then_some(None).ok_or(Failure);
    }
    find_explicit_id(&mut search, served).await
}

fn open_writer(world: &Rc<World>, cell: usize) -> Result<Writer, Failure> {
    Some(Writer::present(world, cell))
        .filter(|it| it.term.is_open())
        .ok_or(Failure)
}

/// When it returns, the cell does not generate the id any more.
async fn settle(writer: &Writer, id: i64, is_own: bool) -> Result<(), Failure> {
    let world = &writer.world;
    if writer.number == 0 {
        lender::skip(writer, id, is_own).await?;
        await_generators(writer, is_own).await;
        return Ok(());
    }
    await_generators(writer, is_own).await;
    let sequence = &writer.term.sequence;
    (world.soon(|| !sequence.is_serving.get()).await)
        .then_some(())
        .ok_or(Failure)?;
    let block = sequence.block.get().map(|(left, _)| left);
    if let Some(left) = block.filter(|it| has(*it, id) && !world.has(Mutant::BlockKeepsId)) {
        await_loan(writer, Passes::Floor(left.upto + 1)).await?;
    }
    let below_spare = writer.term.newest().spare.map(|it| it.numbers.after);
    if Some(id) > below_spare.max(block.map(|it| it.after)) && !world.has(Mutant::SpareKeepsId) {
        ask(writer, 0, Passes::Given(id)).await?;
    }
    await_generators(writer, is_own).await;
    Ok(())
}

async fn await_generators(writer: &Writer, is_own: bool) {
    let generators = &writer.term.sequence.generators;
    let mut open = generators.borrow().clone();
    open.retain(|_, is_for_all| (*is_for_all || !is_own) && !writer.world.has(Mutant::GeneratorNotAwaited));
    while open.keys().any(|it| generators.borrow().contains_key(it)) {
        writer.world.pause(5).await;
    }
}

struct Search<'a> {
    own: &'a Writer,
    id: i64,
    /// Whether `main` was known to have passed the id when the row's cell looked into its block.
    is_passed: bool,
}

impl Search<'_> {
    async fn search_cell(&self, cell: usize, shards: ShardSet) -> Result<Sighting, Failure> {
        let world = &self.own.world;
        world.pause(if world.strikes(4) { 150 } else { 5 }).await;
        let writer = open_writer(world, cell)?;
        settle(&writer, self.id, false).await?;
        writer.term.is_present().then_some(()).ok_or(Failure)?;
        world.trace(cell, format_args!("searches for id {}", self.id));
        let served = writer.term.newest().placement.serves & shards;
        let found = world.drawn.borrow().table.committed.get(&self.id).copied();
        Ok((found.filter(|it| served.contains(*it))).map_or(Sighting::Free(served), Sighting::Taken))
    }
}

impl Searching for Search<'_> {
    type Error = Failure;

    async fn search(&mut self, shards: ShardSet) -> Result<Vec<Sighting>, Failure> {
        let cells = &self.own.world.cells;
        let serves = |cell: &usize| cells[*cell].term().newest().placement.serves & shards != ShardSet::EMPTY;
        let searches = (0..cells.len())
            .filter(serves)
            .map(|cell| self.search_cell(cell, shards));
        join_all(searches).await.into_iter().collect()
    }

    async fn pause(&mut self) -> Result<(), Failure> {
        self.own.world.pause(20).await;
        (!self.own.world.strikes(20)).then_some(()).ok_or(Failure)
    }
}

impl SearchingIds for Search<'_> {
    async fn search_in(&mut self, role: LoanRole, shards: ShardSet) -> Result<Vec<Sighting>, Failure> {
        let is_asked =
            |cell: &usize| !(self.is_passed && *cell == self.own.number) && (*cell == 0) == (role == LoanRole::Lends);
        let cells = (0..self.own.world.cells.len()).filter(is_asked);
        join_all(cells.map(|cell| self.search_cell(cell, shards)))
            .await
            .into_iter()
            .collect()
    }
}
