//! Runs the commits of `shard/span` between two or three cells, while endpoints and writers fail.
//!
//! A cell is a model of what the other worlds prove: a log whose end may become void, and a former writer that does not know it.
//! A final commit is never void: it arrives late, or is lost with a former writer that is removed.
//! Statements and requests outlive the callers that have given up on them.

mod branch;
mod cell;
mod host;
mod point;
mod read;
mod world;

use std::rc::Rc;

use synapse_shard_span::{Settler, forget};

use crate::tasks::Owner;
use cell::{Node, Term};
use host::Writer;
use world::World;

const ENDPOINTS: usize = 3;

/// What must hold in every run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Law {
    /// Checked at the end.
    #[error("a transaction is in each of its cells once, or in none")]
    AllOrNothing,
    /// Checked at the end.
    #[error("a client is told what has happened")]
    OutcomeIsTrue,
    /// Checked by each client.
    #[error("a commit that was told is seen on every open writer")]
    ToldIsSeen,
    /// Checked at the end.
    #[error("no part and no decision is left")]
    PartsEnd,
    /// Checked at the end.
    #[error("a change of all cells is in all of them, or in none")]
    OneSchema,
    /// Checked at the end.
    #[error("a restore point has each transaction in all of its cells or in none, and none that is void")]
    WholeAtThePoint,
    /// Checked at the end.
    #[error("an accepted read has each transaction of several cells in all of them or in none, and none that is void")]
    WholeOrNotAtAll,
    /// Checked at the end.
    #[error("a read is accepted when all is at rest")]
    ReadsAgreeAgain,
}

/// A promise that a host breaks on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A part counts as prepared before a quorum has its rows.
    PreparedWithoutQuorum,
    /// The decider's commit counts before a quorum has it.
    SecondPhaseEarly,
    /// A new writer takes clients before it has ended the stored parts.
    GateOpensFirst,
    /// An endpoint's `COMMIT PREPARED` on a former writer reaches the next one.
    LateCommitStands,
    /// A former writer commits its prepared parts itself, and that reaches the next one.
    OldWriterCommits,
    /// A writer overlooks parts that were stored before the term of its predecessor.
    LastTermOnly,
    /// A former writer tells its decisions.
    AnyWriterAnswers,
    /// A decider that is still open counts as aborted.
    DeciderStillOpen,
    /// A decision is told before a quorum has it.
    UncertainRowAnswers,
    /// A writer that gets no answer rolls back.
    LostAnswerIsAbort,
    /// An endpoint in doubt looks for the decision's row.
    EndpointAsksForRow,
    /// An endpoint that cannot learn the outcome rolls back.
    UnknownIsAbort,
    /// A client is told although its `COMMIT PREPARED` has failed.
    ToldBeforeFinished,
    /// The end of a part is told before a quorum has it.
    ForgottenBeforeCertain,
    /// A former writer says that it stores no part.
    ForgottenOnOldWord,
    /// A writer looks for a final transaction on its own server only.
    OwnServerOnly,
    /// It hears all members, and does not wait for their commits.
    LateCommitNotAwaited,
    /// It writes a final part from its stored rows without the turn.
    RedoneWithoutTurn,
    /// `main` commits a change of all cells that some cell has not followed.
    OutboxLeft,
    /// A cell is marked although it lacks its part of a decided commit.
    MarkedWithoutPart,
    /// It waits until as many parts have ended, whichever these are.
    AnyPartsAwaited,
    /// A cell decides commits while it is held.
    DecidedWhileHeld,
    /// A writer releases a hold that has lapsed, or that its predecessor has had.
    LapseUnseen,
    /// It releases without a quorum.
    ReleasedWithoutQuorum,
    /// A point is made while a final part is open.
    FinalPartAtPoint,
    /// A read compares no digests.
    NoDigest,
    /// It compares how many commits two cells have in common, whichever these are.
    CountForDigest,
    /// It takes no snapshot after that of its statement.
    NoSecondSnapshot,
    /// A part that is written from its stored rows leaves no note.
    RedoNotesNothing,
    /// The notes of parts leave the digest when they are swept.
    SweepDropsDigest,
    /// Those of decisions leave it when they are forgotten.
    ForgetDropsDigest,
}

/// What a run has come by.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Transactions that have committed in several cells.
    pub committed: usize,
    /// Those that have not.
    pub aborted: usize,
    /// Parts that a writer has committed from their stored rows.
    pub rewritten: usize,
    /// Final commits that have reached a later writer.
    pub late: usize,
    /// Writers that were replaced.
    pub failovers: usize,
    /// Restore points that were made.
    pub points: usize,
    /// Reads whose snapshots have agreed.
    pub accepted: usize,
    /// Those whose snapshots have not.
    pub rejected: usize,
}

impl Counts {
    /// Whether so few reads were accepted that their law says little.
    #[must_use]
    pub const fn starves_reads(&self) -> bool {
        self.accepted * 4 <= self.rejected
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.committed += other.committed;
        self.aborted += other.aborted;
        self.rewritten += other.rewritten;
        self.late += other.late;
        self.failovers += other.failovers;
        self.points += other.points;
        self.accepted += other.accepted;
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
        begin_term(&world, cell);
        world.tasks.spawn(Owner::World, replicate(Rc::clone(&world), cell));
    }
    for endpoint in 0..ENDPOINTS {
        world
            .tasks
            .spawn(Owner::Server(endpoint), branch::serve(Rc::clone(&world)));
    }
    world.tasks.spawn(Owner::World, point::keep(Rc::clone(&world)));
    world.tasks.spawn(Owner::World, read::keep(Rc::clone(&world)));
    world.tasks.run_until(disturb(Rc::clone(&world)));
    world.verdict()
}

async fn disturb(world: Rc<World>) {
    let typical = [200, 1_000, 4_000][world.choose(3)];
    while !world.is_calm() {
        world.pause(typical).await;
        if world.choose(3) == 0 {
            let endpoint = Owner::Server(world.choose(ENDPOINTS));
            world.tasks.kill(endpoint);
            world.tasks.spawn(endpoint, branch::serve(Rc::clone(&world)));
            continue;
        }
        let cell = world.choose(world.cells.len());
        // Otherwise the former writer is cut off from its cell, and goes on talking to the others.
        if world.choose(2) == 0 {
            world.tasks.kill(Owner::Daemon(cell));
        }
        let former = world.cells[cell].term();
        world.cells[cell].fail_over(|bound| world.choose(bound));
        world
            .tasks
            .spawn(Owner::World, come_back(Rc::clone(&world), cell, former));
        begin_term(&world, cell);
    }
    world.require(Law::PartsEnd, world.comes_to_rest(|| world.is_at_rest()).await);
}

/// A former writer is back, and rolls back its prepared parts. Or it is removed, with the commits that only it has.
async fn come_back(world: Rc<World>, cell: usize, former: Rc<Term>) {
    world.pause([20, 300, 3_000][world.choose(3)]).await;
    if world.choose(4) == 0 {
        former.node.set(Node::Removed);
        world.cells[cell].lose_finals_of(&former);
    } else {
        former.node.set(Node::Answers);
        world.pause(300).await;
    }
    former.prepared.set(0);
    world.changed.wake();
}

/// Its errors are those that the world has put in, and the laws judge what they leave.
fn begin_term(world: &Rc<World>, cell: usize) {
    let (settling, forgetting) = (Writer::present(world, cell), Writer::present(world, cell));
    world.tasks.spawn(Owner::Daemon(cell), async move {
        let (world, term, mut settler) = (&settling.world, &settling.term, Settler::default());
        term.is_open.set(world.has(Mutant::GateOpensFirst));
        while term.is_present() || world.choose(8) > 0 {
            let left = settler.settle(&settling, term.urgent.take()).await;
            term.is_open.update(|was| was || left.is_ok_and(|it| it.is_empty()));
            world.pause(100).await;
        }
    });
    world.tasks.spawn(Owner::Daemon(cell), async move {
        while forgetting.term.is_present() || forgetting.world.choose(8) > 0 {
            forgetting.world.pause(100).await;
            forget(&forgetting).await.ok();
        }
    });
}

/// Lets a cell's commits reach its quorum.
async fn replicate(world: Rc<World>, cell: usize) {
    let cell = &world.cells[cell];
    loop {
        world.changed.until(|| (!cell.has_settled()).then_some(())).await;
        world.pause(if world.strikes(30) { 1_000 } else { 10 }).await;
        let term = cell.term();
        if world.choose(4) == 0 {
            cell.deliver_finals();
        }
        term.certain
            .update(|before| term.end() - world.choose(term.end() - before + 1));
        world.changed.wake();
    }
}

#[cfg(test)]
mod tests;
