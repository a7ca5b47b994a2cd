//! Schema changes that travel, and where the schemas of the nodes differ.
//!
//! *What it is.* [`Changes`] gives one transaction of the cluster the turn to change the schema, and fences its tables on the
//! other nodes. [`diff`] merges the facts that each node [`describe`]s.
//!
//! *The picture.* event trigger -> `serve` -> `turn` == links ==> `answer` -> `fences` -> `gates`.
//!
//! *The laws.* All nodes make the same changes in the same order. No row meets another schema than the one it was written
//! under. Nodes that ran the same statements do not differ. A node that does not answer is never called equal.
//!
//! *What it is not.* It carries no statement: `setup/sql/ddl` puts these into the stream, and the applier replays them.
//!
//! *Where to start.* docs/internals/decisions/0021-schema-changes.md, then `turn.rs`.

mod changes;

mod mode;

mod serve;

mod record;
mod triggers;
mod turn;

mod answer;
mod majority;

mod fences;

mod gates;

mod jobs;
mod refresh;

mod obstacle;

mod describe;

mod compare;

mod diff;
mod snapshot;

pub use changes::Changes;
pub use compare::{Diff, Difference, Variant};
pub use describe::describe;
pub use diff::diff;
pub use snapshot::Snapshot;
