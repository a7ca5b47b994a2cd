//! The audit log of one node: who did what, when, from where, and with which outcome (decision 36).
//!
//! *What it is.* Lines of JSON in a few files. Each line has the hash of the one before it.
//!
//! *The picture.*
//!
//! ```text
//! Act -- record (waits for the disk) --+
//!     -- note (never waits) -----------+--> one thread --> Chain --> audit/NUMBER.jsonl --> list, verify
//! ```
//!
//! *The laws.* **The chain is whole**: after a kill at any moment it verifies, and has each act that `record` has confirmed.
//! **Damage is named**: an entry that was changed or removed is found. **It is bounded**: in files, in memory, and in entries
//! a minute for what strangers can cause.
//!
//! *What it is not.* The chain has no secret, so whoever rewrites all later hashes is found only by a [`Head`] that is kept
//! elsewhere. It does not know what an act means, nor which of its values are secret.
//!
//! *Where to start.* [`Audit`].

mod entry;

mod chain;
mod log;
mod rate;

mod read;
mod verify;

mod seal;

pub use chain::Error;
pub use entry::{Act, Entry, Head, Outcome};
pub use log::Audit;
pub use read::{Filter, Lines};
pub use seal::Seal;
pub use verify::Verdict;

#[cfg(test)]
mod tests;
