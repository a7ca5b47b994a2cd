//! Runs the moves of `shard/map` between two or three cells, while clients write and writers fail.
//!
//! A cell is a model of what the other worlds prove: a log whose end may become void, a former writer that does not know it,
//! and a peer that lags and takes writes on its own port. Commits and requests outlive the callers that have given up on them.

mod cell;
mod clients;
mod host;
mod ids;
mod read;
mod world;

use std::rc::Rc;

use synapse_shard_map::{Mover, ShardSet};

use crate::tasks::Owner;
use host::Writer;
use world::World;

/// One of so many seeds has transfers and reads of several cells, which make a run slower.
const SEEDS_PER_READER: u64 = 4;

/// What must hold in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Law {
    /// Checked at each commit.
    #[error("at most one cell serves a shard")]
    OneOwner,
    /// Checked by each read on a writer, and at the end.
    #[error("the cell that serves a shard has all its rows and writes, and no other cell has any")]
    NothingIsLeftBehind,
    /// Checked whenever a quorum has a commit.
    #[error("some cell holds each shard")]
    LastCopyStays,
    /// Checked by each read.
    #[error("no move changes which rows an open transaction reads")]
    ReadersRowsStay,
    /// Checked at the end.
    #[error("every move ends or is undone by itself")]
    MovesEnd,
    /// Checked at the end.
    #[error("a schema change has reached every row")]
    OneSchema,
    /// Checked at the end.
    #[error("a sequence has passed the ids of all cells")]
    IdsNeverMeet,
    /// Checked by each accepted read of several cells.
    #[error("an accepted read has each shard once, from a cell that has all its rows")]
    EachShardOnce,
    /// Checked by each accepted read of several cells.
    #[error("an accepted read has both halves of a transfer or none")]
    WholeOrNotAtAll,
}

/// A promise that a host breaks on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A cell tells its stage by a plain read.
    TakenOnVoid,
    /// A source undoes a move after it has given.
    UndoneAfterGiving,
    /// The writer does not wait for its open writes.
    NotDrained,
    /// It does not wait for those of its peer.
    PeerNotDrained,
    /// An old snapshot's placement admits a write.
    OldSnapshotWrites,
    /// The target acknowledges rows before its quorum has them.
    GivenEarly,
    /// The target takes a request for one of its present move.
    StepOfAnotherMove,
    /// The target takes rows while it discards, as it would without that stage.
    WrittenAfterUndo,
    /// All digests are equal.
    NotVerified,
    /// A target that gets no answer discards.
    GivenUpAlone,
    /// A source that gets no answer deletes.
    DeletedBeforeTaken,
    /// Rows come and go under open transactions.
    ReadersNotAwaited,
    /// A table is rewritten while its shards move.
    ChangedUnderMove,
    /// A sequence looks at the rows of its own cell only.
    OwnCellAsked,
    /// A read accepts a shard that two of its snapshots serve. A move leaves no note either, which would reject that read too.
    OverlapAccepted,
    /// It accepts one that none of them serves.
    GapAccepted,
    /// It takes no snapshot after that of its statement.
    NoSecondSnapshot,
    /// A transfer leaves no note in its cells.
    TransferNotesNothing,
    /// A move leaves none.
    MoveNotesNothing,
    /// A read does not ask a cell that serves nothing by its map.
    EmptyCellUnasked,
}

/// What a run has come by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Moves whose source has given.
    pub moved: usize,
    /// Moves whose target has discarded.
    pub undone: usize,
    /// Writers that were replaced.
    pub failovers: usize,
    /// Writes that were acknowledged.
    pub writes: usize,
    /// Reads whose snapshots have agreed.
    pub accepted: usize,
    /// Those of them that have asked several cells.
    pub accepted_of_several: usize,
    /// Reads whose snapshots have not agreed.
    pub rejected: usize,
}

impl Counts {
    /// Whether so few reads were accepted that their laws say little.
    #[must_use]
    pub const fn starves_reads(&self) -> bool {
        self.accepted_of_several * 4 <= self.rejected
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.moved += other.moved;
        self.undone += other.undone;
        self.failovers += other.failovers;
        self.writes += other.writes;
        self.accepted += other.accepted;
        self.accepted_of_several += other.accepted_of_several;
        self.rejected += other.rejected;
    }
}

/// Runs one seed.
///
/// # Errors
/// The first law that breaks.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<Counts, Law> {
    let world = Rc::new(World::new(seed, mutant));
    for cell in 0..world.cells.len() {
        world
            .tasks
            .spawn(Owner::Daemon(cell), lead(Writer::present(&world, cell)));
        world.tasks.spawn(Owner::World, replicate(Rc::clone(&world), cell));
    }
    for _ in 0..world.clients.get() {
        world.tasks.spawn(Owner::World, clients::work(Rc::clone(&world)));
    }
    world.tasks.spawn(Owner::World, clients::migrate(Rc::clone(&world)));
    world.tasks.spawn(Owner::World, ids::watch(Rc::clone(&world)));
    if seed.is_multiple_of(SEEDS_PER_READER) {
        world.tasks.spawn(Owner::World, clients::transfer(Rc::clone(&world)));
        world.tasks.spawn(Owner::World, read::keep(Rc::clone(&world)));
    }
    world.tasks.run_until(disturb(Rc::clone(&world)));
    world.verdict()
}

async fn disturb(world: Rc<World>) {
    let typical = [300, 1_500, 5_000][world.choose(3)];
    while !world.is_calm() {
        world.pause(typical).await;
        let cell = world.choose(world.cells.len());
        // Otherwise the former writer is cut off from its cell, and goes on talking to the others.
        if world.choose(2) == 0 {
            world.tasks.kill(Owner::Daemon(cell));
        }
        world.cells[cell].fail_over(|bound| world.choose(bound));
        world
            .tasks
            .spawn(Owner::Daemon(cell), lead(Writer::present(&world, cell)));
    }
    world.require(Law::MovesEnd, world.comes_to_rest(|| world.is_at_rest()).await);
    // A look that has begun at rest has to end.
    let wanted = world.looks.get() + 2;
    let has_looked = world.comes_to_rest(|| world.looks.get() >= wanted).await;
    world.require(Law::IdsNeverMeet, has_looked);
}

/// A writer's term. Its errors are those that the world has put in, and the laws judge what they leave.
async fn lead(writer: Writer) {
    let (world, mut mover) = (&writer.world, Mover::new(&writer));
    while writer.is_present() || world.choose(4) > 0 {
        mover.recover().await.ok();
        world.pause(60).await;
        if !world.is_calm() && world.choose(4) == 0 {
            let serves = writer.term.newest().placement.serves;
            let shards = cell::shards().filter(|shard| world.choose(8) < if serves.contains(*shard) { 6 } else { 1 });
            let (shards, target) = (
                ShardSet::from_iter(shards),
                world.cells[world.choose(world.cells.len())].id,
            );
            mover.send(shards, target).await.ok();
        }
    }
}

/// Lets a cell's commits reach its quorum and its peer, and the peer's writes its writer.
async fn replicate(world: Rc<World>, cell: usize) {
    let cell = &world.cells[cell];
    loop {
        world.changed.until(|| (!cell.has_settled()).then_some(())).await;
        world.pause(10).await;
        cell.replicate(|bound| world.choose(bound));
        world.check_placements();
    }
}

#[cfg(test)]
mod tests;
