//! One sequence that all cells draw from. `main` lends its numbers by the daemon's code in `shard/map`.
//!
//! The application does not set it, and a block lasts until the cell's next loan.

mod borrower;
pub(super) mod explicit;
mod lender;

use std::cell::{Cell as Shared, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use synapse_shard_map::{Block, Borrower, Need, Shard, Version, Want};

use self::explicit::{Generator, Generators, Table};
use self::lender::Counter;
use super::database::shards;
use super::moves::Failure;
use super::world::{Workload, World};
use super::writer::Writer;
use super::{Event, Law, Mutant};

/// What a term knows of the sequence.
#[derive(Default)]
pub(super) struct Sequence {
    /// In `main`. `None` until the term has taken the sequence over.
    counter: RefCell<Option<Counter>>,
    /// In another cell: the numbers that are left of its block, and whether statements may begin to use them.
    block: Shared<Option<(Block, bool)>>,
    /// How many loans of `main` it has taken.
    lent: Shared<u32>,
    /// The term of `main` when this one began. Both are in one metadata log, so its writer asks no earlier one.
    pub(super) term_of_main: Shared<usize>,
    rules: Borrower<()>,
    /// Its daemon answers one request at a time.
    is_serving: Shared<bool>,
    generators: Generators,
}

/// What clients have got.
#[derive(Default)]
pub(super) struct Drawn {
    all: BTreeSet<i64>,
    last: BTreeMap<Shard, i64>,
    table: Table,
}

/// The work of a term's daemon.
pub(super) async fn keep(writer: Writer) {
    while writer.goes_on() {
        match writer.number {
            0 => drop(lender::reserve(&writer).await),
            _ => drop(writer.term.sequence.rules.renew_spares(&writer).await),
        }
        writer.world.pause(if writer.number == 0 { 30 } else { 600 }).await;
    }
}

pub(super) async fn before_giving(writer: &Writer) -> Result<(), Failure> {
    if !borrows(writer) || writer.world.has(Mutant::SpareUnreported) {
        return Ok(());
    }
    writer.term.sequence.rules.before_giving(writer).await
}

pub(super) async fn before_taking(writer: &Writer) -> Result<(), Failure> {
    if !borrows(writer) || writer.world.has(Mutant::BlockOutlivesMove) {
        return Ok(());
    }
    writer.term.sequence.rules.before_taking(writer).await
}

fn borrows(writer: &Writer) -> bool {
    writer.number > 0 && writer.world.runs(Workload::Loans)
}

/// A row of an `INSERT`, on a present or former writer.
struct Row {
    writer: Writer,
    shard: Option<Shard>,
    version: Version,
}

impl Row {
    fn any(world: &Rc<World>) -> Option<Self> {
        let writer = Writer::asked(world, world.cells[world.choose(world.cells.len())].id)?;
        let own = Vec::from_iter(shards().filter(|shard| writes(&writer, *shard)));
        Some(Row {
            shard: (!own.is_empty()).then(|| own[world.choose(own.len())]),
            version: writer.term.newest().placement.version,
            writer,
        })
    }

    /// Its shard, if it can commit. Its transaction would have held up a move.
    fn standing(&self) -> Option<Shard> {
        let is_unmoved = self.writer.term.newest().placement.version == self.version;
        // Its commit would have taken the earlier ones to a quorum.
        let is_known = self.writer.term.newest().spare == self.writer.term.standing().spare;
        self.shard
            .filter(|shard| is_unmoved && is_known && writes(&self.writer, *shard))
    }

    fn commit(&self, numbers: Block) {
        let world = &self.writer.world;
        if let Some(shard) = self.standing().filter(|_| !explicit::is_refused(&self.writer, numbers)) {
            let before = world.drawn.borrow_mut().last.insert(shard, numbers.upto);
            world.require(Law::IdsAscend, before.is_none_or(|before| before <= numbers.after));
            (numbers.after + 1..=numbers.upto).for_each(|id| explicit::commit(world, id, shard));
        }
    }
}

/// Clients insert rows, one statement after the other.
pub(super) async fn draw(world: Rc<World>) {
    while !world.is_calm() {
        world.pause(15).await;
        let Some(row) = Row::any(&world) else { continue };
        let other = Row::any(&world).filter(|it| it.writer.number != row.writer.number && world.strikes(3));
        let generator = Generator::begin(&row.writer, other.is_some());
        if let Some(other) = other {
            let is_inserted = insert_divided(&row.writer, &other).await.is_ok();
            world.count(Event::DrawnForOther, is_inserted);
        } else if let Ok(numbers) = next(&row.writer).await {
            explicit::dawdle(&world).await;
            row.commit(numbers);
        }
        drop(generator);
    }
}

/// One cell draws the id of another cell's row.
async fn insert_divided(drawing: &Writer, row: &Row) -> Result<(), Failure> {
    let world = &drawing.world;
    if !world.has(Mutant::DrawnBeforeReport) {
        await_report(&row.writer).await?;
    }
    if !world.has(Mutant::DrawnFromOldBlock) {
        await_main(drawing).await?;
    }
    if drawing.number == 0 {
        lender::pass_own_ids(drawing);
    }
    let numbers = next(drawing).await?;
    if !world.has(Mutant::SpareGivenAway) {
        await_report(drawing).await?;
    }
    if row.writer.number > 0 && !world.has(Mutant::GivenIdUnpassed) {
        ask(&row.writer, 0, Passes::Given(numbers.upto)).await?;
    }
    explicit::dawdle(world).await;
    // The branch of the drawing cell has to commit too.
    (drawing.term.is_open() && !drawing.term.is_lost.get())
        .then(|| row.commit(numbers))
        .ok_or(Failure)
}

async fn await_report(writer: &Writer) -> Result<(), Failure> {
    match writer.term.newest().spare {
        Some(spare) if spare.is_used => await_main(writer).await,
        Some(_) | None => Ok(()),
    }
}

async fn await_main(writer: &Writer) -> Result<(), Failure> {
    await_loan(writer, Passes::Nothing).await
}

async fn await_loan(writer: &Writer, passes: Passes) -> Result<(), Failure> {
    let (lent, before) = (&writer.term.sequence.lent, writer.term.sequence.lent.get());
    if writer.number > 0 {
        ask(writer, 0, passes).await?;
    }
    (writer.number == 0 || lent.get() > before).then_some(()).ok_or(Failure)
}

async fn next(writer: &Writer) -> Result<Block, Failure> {
    let numbers = match writer.number {
        0 => lender::draw(writer, 1 + i64::from(writer.world.strikes(10)) * 12).await?,
        _ => borrowed(writer).await?,
    };
    for number in numbers.after + 1..=numbers.upto {
        let is_new = writer.world.drawn.borrow_mut().all.insert(number);
        writer.world.require(Law::NoIdTwice, is_new);
    }
    Ok(numbers)
}

/// Whether a row of this shard would stand.
fn writes(writer: &Writer, shard: Shard) -> bool {
    let term = &writer.term;
    let has_it = [term.newest(), term.standing()].map(|it| it.placement.writes().contains(shard));
    term.is_open() && !term.is_lost.get() && has_it == [true; 2]
}

/// A number above which a loan has to lie.
#[derive(Clone, Copy)]
enum Passes {
    Nothing,
    /// [`Want::floor`].
    Floor(i64),
    /// [`Need::given`].
    Given(i64),
}

async fn ask(writer: &Writer, count: i64, passes: Passes) -> Result<(), Failure> {
    let Sequence {
        block,
        rules,
        is_serving,
        ..
    } = &writer.term.sequence;
    while is_serving.replace(true) {
        writer.world.pause(5).await;
    }
    let (floor, given) = match passes {
        Passes::Nothing => (None, None),
        Passes::Floor(id) => (Some(id), None),
        Passes::Given(id) => (None, Some(id)),
    };
    let extension = block.get().map(|(left, _)| Block {
        after: left.upto,
        upto: left.upto.max(left.after + count),
    });
    let need = Need {
        want: Want {
            name: (),
            count,
            extension,
            floor,
        },
        step: 1,
        is_exact: false,
        spare: writer.term.newest().spare,
        of_main: 0,
        given,
    };
    let served = rules.serve(writer, vec![need]).await;
    is_serving.set(false);
    served.map(drop)
}

async fn borrowed(writer: &Writer) -> Result<Block, Failure> {
    let block = &writer.term.sequence.block;
    let usable = || {
        block
            .get()
            .filter(|(left, is_fresh)| *is_fresh && left.after < left.upto)
    };
    if usable().is_none() || writer.world.strikes(8) {
        ask(writer, 1 + 2 * i64::from(writer.world.strikes(2)), Passes::Nothing).await?;
    }
    let (Block { after, upto }, _) = usable().ok_or(Failure)?;
    block.set(Some((Block { after: after + 1, upto }, true)));
    writer.world.count(Event::Borrowed, true);
    Ok(Block { after, upto: after + 1 })
}
