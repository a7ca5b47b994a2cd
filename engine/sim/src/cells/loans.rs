//! One sequence that all cells draw from. `main` lends its numbers by the daemon's code in `shard/map`.
//!
//! The application does not set it, and a block lasts until the cell's next loan.

mod borrower;
mod lender;

use std::cell::{Cell as Shared, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use synapse_shard_map::{Block, Borrower, Need, Shard, Version, Want};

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
    rules: Borrower<()>,
}

/// What clients have got.
#[derive(Default)]
pub(super) struct Drawn {
    all: BTreeSet<i64>,
    last: BTreeMap<Shard, i64>,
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

    fn commit(&self, numbers: Block) {
        let Row { writer, shard, version } = self;
        // Its transaction would have held up a move.
        let is_unmoved = writer.term.newest().placement.version == *version;
        if let Some(shard) = shard.filter(|shard| is_unmoved && writes(writer, *shard)) {
            let before = writer.world.drawn.borrow_mut().last.insert(shard, numbers.upto);
            (writer.world).require(Law::IdsAscend, before.is_none_or(|before| before <= numbers.after));
        }
    }
}

/// Clients insert rows, one statement after the other.
pub(super) async fn draw(world: Rc<World>) {
    while !world.is_calm() {
        world.pause(15).await;
        let Some(row) = Row::any(&world) else { continue };
        let other = Row::any(&world).filter(|it| it.writer.number != row.writer.number && world.strikes(3));
        if let Some(other) = other {
            let is_inserted = insert_divided(&row.writer, &other).await.is_ok();
            world.count(Event::DrawnForOther, is_inserted);
        } else if let Ok(numbers) = next(&row.writer).await {
            row.commit(numbers);
        }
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
    let numbers = next(drawing).await?;
    if !world.has(Mutant::SpareGivenAway) {
        await_report(drawing).await?;
    }
    if row.writer.number > 0 && !world.has(Mutant::GivenIdUnpassed) {
        ask(&row.writer, 0, Some(numbers.upto)).await?;
    }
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
    let (lent, before) = (&writer.term.sequence.lent, writer.term.sequence.lent.get());
    if writer.number > 0 {
        ask(writer, 0, None).await?;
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

async fn ask(writer: &Writer, count: i64, given: Option<i64>) -> Result<(), Failure> {
    let Sequence { block, rules, .. } = &writer.term.sequence;
    let extension = block.get().map(|(left, _)| Block {
        after: left.upto,
        upto: left.upto.max(left.after + count),
    });
    let need = Need {
        want: Want {
            name: (),
            count,
            extension,
            floor: None,
        },
        step: 1,
        is_exact: false,
        spare: writer.term.newest().spare,
        of_main: 0,
        given,
    };
    rules.serve(writer, vec![need]).await.map(drop)
}

async fn borrowed(writer: &Writer) -> Result<Block, Failure> {
    let block = &writer.term.sequence.block;
    let usable = || {
        block
            .get()
            .filter(|(left, is_fresh)| *is_fresh && left.after < left.upto)
    };
    if usable().is_none() || writer.world.strikes(8) {
        ask(writer, 1 + 2 * i64::from(writer.world.strikes(2)), None).await?;
    }
    let (Block { after, upto }, _) = usable().ok_or(Failure)?;
    block.set(Some((Block { after: after + 1, upto }, true)));
    writer.world.count(Event::Borrowed, true);
    Ok(Block { after, upto: after + 1 })
}
