//! From transactions to statements, without a server.
//!
//! *What it is.* Consecutive transactions of one origin become one [`Batch`]: every change is decided by the kernel,
//! the changes of one row are merged to their net effect, and what is left is grouped into set-based [`Step`]s.
//!
//! *The picture.* [`Table`] (a local table) and [`Mapping`] (an origin's columns onto it) → `RowId` of a tuple →
//! [`Builder`] → [`Batch`] of [`Step`]s and contested rows. A contested row goes through the exact path once it is
//! locked: [`Exact`] (its target) → [`ComputedValues`] (values computed from several writes) → [`RowTarget`] (its
//! values), and [`ExclusionSet`] where rows exclude each other. [`search`] finds values on other nodes. Beside the
//! batches, [`Resends`] has the rows whose values nodes may differ in, and [`undo`] the rows of void commits.
//!
//! *The laws.* A *group* is a run of changes that may be reordered. A row is in at most one step of a group; one
//! that is deleted and inserted again is in two. Deletes come
//! before updates, updates before inserts. A change that cannot be reordered ends a group. If a transaction had not
//! seen some known write to a row, the row is in no step: it goes through the exact path.
//!
//! *What it is not.* No SQL (`engine/statements` renders it), no decisions about conflicts (`engine/replication`).
//!
//! *Where to start.* [`Builder::add`].

mod batch;
mod builder;
mod computed;
mod counter;
mod error;
mod exact;
mod exclusion;
mod key;
mod mapping;
mod net;
mod orphan;
mod resend;
mod row_target;
pub mod search;
mod table;
pub mod undo;
mod whole;
mod writes;
mod written;

pub use batch::{Batch, KeylessStep, Row, Rows, Span, Step, TruncateTable, complete_dropouts};
pub use builder::{Builder, Conflict, DroppedTable, Path, PolicySet, Tables};
pub use computed::{ComputedValues, Counters, Image, Past, Text, images};
pub use counter::{Added, sum};
pub use error::{Error, Undecided};
pub use exact::{Exact, ExactWrite};
pub use exclusion::{DisplacedRow, ExclusionOutcome, ExclusionRow, ExclusionSet};
pub use key::KeyClass;
pub use mapping::Mapping;
pub use orphan::Referring;
pub use resend::{Found, Journalled, Resends, Round, Sent, Unsent};
pub use row_target::{MissingValues, RowTarget, Scope, Values};
pub use table::{Constrained, Owner, Table, TableColumn};
pub use whole::Whole;
pub use writes::{Removal, left_behind, replaces, row_id, row_with_key, rows_of, take_away, writes_of};
pub use written::{Written, places_of, values_brought};

#[cfg(test)]
mod bench;
#[cfg(test)]
mod tests;
