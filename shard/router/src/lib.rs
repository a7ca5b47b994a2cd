//! Where one statement has to run.
//!
//! *What it is.* A statement's [`Route`](synapse_shard_sql::Route) and its [`Values`] give its [`Demand`]. That and a shard map give
//! one [`Decision`].
//!
//! *The picture.* Floor 3. It is pure. A route is cached for all statements of one shape, so only the last two steps cost each time.
//!
//! ```text
//! route + values -> keys -> demand + map -> decision
//! ```
//!
//! *The laws.* **Only plain values are hashed**: a key whose spelling or type a server might read otherwise needs all shards. While one
//! cell has all that a statement needs, nothing is refused.
//!
//! *What it is not.* It parses nothing, and knows no transaction and no connection. `shard/coordinator` runs its decisions.
//!
//! *Where to start.* [`Demand::decide`].

mod decision;
mod keys;
mod refusal;

pub use decision::{Decision, Demand, Schema, Target};
pub use keys::{Parameter, Values, has_key_of_other_use};
pub use refusal::Refusal;

#[cfg(test)]
mod tests;
