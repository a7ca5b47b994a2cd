//! Which tables are sharded, and how large the shards are.
//!
//! *What it is.* A [`TableKind`] says how a table lies in the cells. [`propose`] chooses kinds, [`plan`] finds what is in their way, and
//! [`change`] sets them on all nodes. [`sizes`] samples the shards, and [`locate`] finds the shard of a key.
//!
//! *The picture.* Floor 6. `synapsectl` -> HTTP -> this crate -> `engine/setup/sql/shard`, where an owner's SQL arrives too.
//!
//! *The laws.* **The schema fits**: no transaction commits a schema that several cells could not keep. **Equal keys stay
//! together**: a foreign key joins only rows of one shard. The server keeps both without its daemon.
//!
//! *What it is not.* It moves no row, and routes no statement.
//!
//! *Where to start.* `engine/setup/sql/shard/kinds.sql`, then [`plan`].

mod kinds;
mod plan;
mod proposal;
mod sizes;

pub use kinds::{Kind, TableKind, change, export, import, named, record_cell};
pub use plan::{Obstacle, Plan, plan, suppose};
pub use proposal::{Proposal, propose};
pub use sizes::{Location, ShardSize, Sizes, locate, sizes};
