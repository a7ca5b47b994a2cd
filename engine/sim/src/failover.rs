//! The daemon's own writer protocol, among servers that crash and links that lose or delay messages.
//!
//! Each daemon is a host of [`synapse_engine_failover`], and the metadata log has the daemon's state machine. A transaction has
//! no rows here: it is a position in its node's stream. When the faults end, a random majority runs and is linked, and has to
//! acknowledge a commit. Without rows a seed can afford rarer orders of faults than one of the joined world.

mod clients;
mod daemon;
mod faults;
mod host;
mod load;
mod other_cell;
mod sequence;
mod world;

use std::rc::Rc;

pub use crate::history::Law;
use world::World;

/// A rule that a host breaks on purpose, to show that the laws notice. The protocol itself has no switches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// An acknowledgement does not name its sender's epoch.
    AcknowledgementWithoutEpoch,
    /// A restart forgets the epoch that the node was sealed for.
    SealNotDurable,
    /// A seal does not tell what its node holds.
    SealWithoutPositions,
    /// A renewal binds nobody.
    RenewalWithoutGrant,
    /// A restart forgets the renewals that the node has granted.
    GrantsEndAtRestart,
    /// Peers apply a provisional commit at once.
    AppliedBeforeCertain,
    /// What is certain in one term counts for another.
    CertainWithoutEpoch,
    /// Peers do not store the end of a term.
    EndNotKept,
    /// A seal does not tell that its node may have void commits.
    SealWithoutOwnTerm,
    /// An old writer heeds marks until its term has ended.
    NoEarlyClose,
    /// A writer tells readers its position after its lease has lapsed.
    PositionWithoutLease,
    /// Readers stay on a node whose term has ended.
    ReadersStay,
    /// A seal does not tell how far sequences are reserved.
    SealWithoutReservation,
    /// The answer to a reservation does not name its sender's epoch.
    ReservedWithoutEpoch,
    /// A reservation that comes late replaces a newer one.
    OlderReservationKept,
    /// A server gives numbers that are not reserved yet.
    DrawsBeyondReservation,
    /// The nodes of another cell count as members.
    QuorumOfStrangers,
    /// A majority of the metadata log gives up a member, whichever cells it is of.
    GivenUpByStrangers,
    /// A writer pays no heed to `return-after`.
    WriterStays,
    /// A member takes each silence of `failover-after` for a failure of the writer.
    SilenceIsFailure,
    /// A start takes any later write for a conflict with a key change, and resends the row as an ordinary write.
    ResentAsWrite,
    /// An undo takes the row that has a key now for the one that had it.
    UndoTakesAnotherRow,
}

/// What has happened in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Terms in which a node has taken a transaction.
    pub terms: usize,
    /// Terms whose void commits were undone.
    pub undone: usize,
    /// Commits that were acknowledged.
    pub acknowledged: usize,
}

/// Runs one seed.
///
/// # Errors
/// The first law that is broken.
pub fn run(seed: u64, mutant: Option<Mutant>) -> Result<Counts, Law> {
    run_in(&World::new(seed, mutant, None), faults::run)
}

/// The same with priorities and `return-after`, so that the writer returns in the middle of the faults.
///
/// # Errors
/// The first law that is broken.
pub fn run_returning(seed: u64, mutant: Option<Mutant>) -> Result<Counts, Law> {
    run_in(&World::new(seed, mutant, Some(world::FAILOVER_AFTER)), faults::run)
}

/// The same without a failure, on nodes that lack processor time.
///
/// # Errors
/// The first law that is broken.
pub fn run_loaded(seed: u64, mutant: Option<Mutant>) -> Result<Counts, Law> {
    run_in(&World::new(seed, mutant, None), load::run)
}

fn run_in<F: Future<Output = ()> + 'static>(world: &Rc<World>, faults: fn(Rc<World>) -> F) -> Result<Counts, Law> {
    world
        .tasks
        .spawn(crate::tasks::Owner::World, clients::run(world.clone()));
    if !world.cell.is_main() {
        let main = other_cell::change_writers(world.clone());
        world.tasks.spawn(crate::tasks::Owner::World, main);
    }
    world.tasks.run_until(faults(world.clone()));
    let terms = world.agreed().terms(world.cell).clone();
    world.history.borrow().judge(&terms, &world.journalled())
}

#[cfg(test)]
mod tests;
