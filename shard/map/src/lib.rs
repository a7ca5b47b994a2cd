//! Which cell holds a row, and how that changes.
//!
//! *What it is.* A *cell* is a group of nodes that hold the same rows, with one writer. A [`Key`] hashes to one of 256
//! [`Shard`]s. Each cell stores its own [`Placement`] beside its rows. A [`Mover`] takes shards to another cell, whose writer
//! [`answer`]s. A [`Layout`] says which moves even the cells out. An endpoint finds a
//! transaction's cell in its [`Map`].
//!
//! *The picture.* Floor 2. The stages of a move:
//!
//! ```text
//! source   none -> Sending <-> Closed -> Given -> none      an undo leads from Sending or Closed to none
//! target           none -> Receiving  ->  none              an undo leads through Discarding
//! ```
//!
//! *The laws.* **One owner**: at most one cell serves a shard. **Nothing is left behind**: the target has every write before
//! it serves. **The last copy stays**: a cell deletes rows only when the other cell no longer names the move. **A reader's rows
//! stay**: rows come or go only when the transactions that saw an earlier placement have ended. **Moves end**: after any crash,
//! [`Mover::recover`] alone ends or undoes a move. **Prepared branches come first**: a writer begins no move before it
//! has ended the branches of transactions that it has inherited. **Ids never meet**: see [`IdWatch`].
//! **No number is lent twice**, and **a tenant's ids ascend**: see [`Borrower`]. **A value has one row**: see [`find_claimed`].
//! `engine/sim/src/cells` shows that each promise of [`Host`] is needed.
//!
//! *What it is not.* It has no SQL, reads no statement, and stores no progress: a copy is never resumed.
//!
//! *Where to start.* [`Mover::send`].

mod balance;
mod claims;
mod error;
mod hash;
mod host;
mod ids;
mod loans;
mod located;
mod map;
mod mover;
mod order;
mod placement;
mod shard;
mod target;
mod whole;

pub use balance::{Layout, Planned, Usage};
pub use claims::{LoanRole, Searching, SearchingIds, Sighting, find_claimed, find_explicit_id};
pub use error::Error;
pub use hash::Key;
pub use host::{Host, Reply, Request};
pub use ids::{IdWatch, Sequences, Written};
pub use loans::borrower::{Borrower, Borrowing, Loan, Need, Reached};
pub use loans::lender::{Lending, Settled, make_room};
pub use loans::pace::Pace;
pub use loans::{Block, Recall, Recalls, Returned, Set, Spare, SpareId, Stock, Want};
pub use located::{Place, Rows, place_of};
pub use map::{Found, Map, Needs};
pub use mover::Mover;
pub use order::must_be_current;
pub use placement::{Move, MoveId, Placement, Stage, Version};
pub use shard::{Shard, ShardSet};
pub use target::answer;
pub use whole::{Discord, Snapshot};
