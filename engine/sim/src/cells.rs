//! Runs all that two or three cells do together, at once, while nodes and endpoints fail.
//!
//! The code is the daemon's for moves and loans of ids (`shard/map`), for commits in several cells, restores and deadlocks (`shard/twophase`),
//! for the order of the change feed (`shard/feed`), and for the snapshots of reads. Clients write sharded and reference rows, and change the schema.
//!
//! A server is a model of locks and prepared transactions. A cell is a model of what the other worlds prove: a log whose end may
//! become void, a former writer that does not know it, peers that lag and take writes on their own port, and members that are
//! replaced. Statements and requests outlive the callers that have given up on them.
//!
//! ```text
//! clients, read, point, ids -> branch --.
//! writer -> parts, moves, loans --------+-> cell -> server, database        faults, failover -> cell        verdict
//! ```

mod branch;
mod cell;
mod claims;
mod clients;
mod counts;
mod cut;
mod database;
mod departures;
mod failover;
mod faults;
mod feed;
mod ids;
mod laws;
mod loans;
mod moves;
mod parts;
mod point;
mod read;
mod server;
mod setup;
mod storm;
mod transaction;
mod verdict;
mod world;
mod writer;

use std::rc::Rc;

pub use counts::{Counts, Event};
pub use laws::{Broken, Law};
pub use setup::{Mutant, Setup};
use world::{Workload, World};

/// Runs one seed.
///
/// # Errors
/// The laws that break.
pub fn run(seed: u64, setup: Setup) -> Result<Counts, Broken> {
    let world = Rc::new(World::new(seed, setup));
    for cell in 0..world.cells.len() {
        writer::begin(&world, cell);
        world.spawn(failover::replicate(Rc::clone(&world), cell));
        world.spawn(failover::elect(Rc::clone(&world), cell));
    }
    (0..clients::ENDPOINTS).for_each(|endpoint| clients::start(&world, endpoint));
    if world.runs(Workload::OwnPorts) {
        world.spawn(clients::use_own_ports(Rc::clone(&world)));
    }
    if world.runs(Workload::Reads) {
        world.spawn(read::keep(Rc::clone(&world)));
    }
    if world.runs(Workload::Reads) && world.runs(Workload::Moves) {
        world.spawn(read::wait_for_round_trips(Rc::clone(&world)));
    }
    if world.runs(Workload::Reads) && seed % 4 == 3 {
        world.spawn(read::reuse_looks(Rc::clone(&world)));
    }
    if world.runs(Workload::Points) {
        world.spawn(point::keep(Rc::clone(&world)));
        world.spawn(cut::keep(Rc::clone(&world)));
    }
    if world.runs(Workload::Loans) {
        world.spawn(loans::draw(Rc::clone(&world)));
    }
    if world.runs(Workload::ExplicitIds) {
        world.spawn(loans::explicit::insert(Rc::clone(&world)));
    }
    world.spawn(ids::watch(Rc::clone(&world)));
    world.tasks.run_until(faults::disturb(Rc::clone(&world)));
    verdict::judge(&world);
    world.outcome()
}

#[cfg(test)]
mod tests;
