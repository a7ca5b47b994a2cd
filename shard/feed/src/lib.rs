//! The change feed: one order for the commits of all cells, and their form for consumers (decision 52).
//!
//! *What it is.* The [`Sequencer`] decides the order, a [`Round`] at a time. The [`Weave`] makes one transaction of the branches
//! of a commit in several cells. The [`Encoder`] writes `pgoutput`, and [`Command`] is what a consumer asks.
//!
//! *The picture.* Floor 3.
//!
//! ```text
//! journals of all cells -> Summary -> Sequencer -> Round, stored with a quorum -> Weave -> Encoder -> consumer
//! ```
//!
//! *The laws.* **Whole**: each commit that stands is in one round, and no void commit is. **One numbering**: a round is stored
//! before any of it is sent, so a change has one position. **Moves are invisible**: no transaction of a mover is in a round, and
//! a target's writes of a shard follow those of its source.
//!
//! *What it is not.* It has no IO, and knows no feed: all feeds read the same rounds.
//!
//! *Where to start.* [`Sequencer`].

mod command;
mod encoder;
mod marks;
mod pending;
mod round;
mod sequencer;
mod summary;
mod weave;

pub use command::{Command, Refusal, Snapshot, Start};
pub use encoder::{Actions, Attribute, Encoder, Table};
pub use marks::{DEPARTS, MERGED, Marks, ONE_CELL, PUBLISHED, TRUNCATES, begins_truncate, message_of};
pub use round::{Reach, Round, Span, Step};
pub use sequencer::{CellGone, Host, Look, Sequencer, Summaries};
pub use summary::{Id, MESSAGES, MOVE, SCHEMA, Summary, Tie};
pub use weave::Weave;

#[cfg(test)]
mod tests;
