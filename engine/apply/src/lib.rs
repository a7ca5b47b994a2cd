//! Peers' transactions, applied to this node's database.
//!
//! *What it is.* [`applier::Applier`] takes the next transactions that may be applied, lets the kernel decide, and
//! writes; [`Applying`](applying::Applying) holds the work that follows: what is to be counted, reported, mended or
//! sent.
//!
//! *The picture.* `feed` reads journals -> `applier` chooses -> `batch` writes, row by row where nodes wrote
//! concurrently -> `orphans`, `left_behind` and `conflicts` follow up. `unsent` keeps
//! what no other node has, when this one is copied again.
//!
//! *The laws.* A transaction is applied whole and once, and after everything that it had seen. The kernel
//! decides conflicts, and the planner turns its decisions into steps.
//!
//! *What it is not.* SQL is written in `engine/statements`; this crate says what and when.
//!
//! *Where to start.* [`applier::Applier::run`].

pub mod applying;

pub mod applier;
pub mod feed;

pub mod batch;
mod columns;
pub mod displaced;
pub mod rebuild;
mod rewind;
mod walk;

pub mod conflicts;
pub mod left_behind;
pub mod orphans;

pub mod unsent;
