//! The cell `main` lends the numbers of its sequences to the other cells, in ascending order.
//!
//! ```text
//!  ... drawn in main, or lent ... | reserved ahead |        | spare of b | spare of c |
//!                                 ^ the sequence of main
//! ```
//!
//! A cell draws from one [`Block`] for a moment, and then asks for the next. While `main` does not answer, it takes its blocks
//! from its [`Spare`] numbers, which lie ahead. Before the sequence of `main` gets there, `main` recalls them. It goes on through
//! those that come back unused, so they leave no gap, and leaps over the others. Its successor goes on above them all.

pub(crate) mod borrower;
pub(crate) mod lender;
pub(crate) mod pace;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synapse_engine_identity::CellName;

/// The numbers of a sequence above `after`, up to `upto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    /// The number before its first one.
    pub after: i64,
    /// Its last number. An empty block says where the sequence of `main` stands.
    pub upto: i64,
}

/// A random number that names some spare numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SpareId(pub i64);

/// The numbers that a cell may use while `main` does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spare {
    /// `main` sends no spare numbers twice.
    pub id: SpareId,
    /// Those that are left.
    pub numbers: Block,
    /// Whether some were taken.
    pub is_used: bool,
}

/// A sequence, with a cell's spare numbers of it if there are any.
pub type Stock<Name> = (Name, Option<Spare>);

/// What a cell asks of one sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want<Name> {
    /// The sequence.
    pub name: Name,
    /// How many numbers.
    pub count: i64,
    /// The numbers by which its present block is to grow instead, if nobody has drawn since that.
    pub extension: Option<Block>,
    /// An id of its rows, which the sequence has to pass first.
    pub floor: Option<i64>,
}

/// What `main` asks back of one sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall<Name> {
    /// The sequence.
    pub name: Name,
    /// The cell's spare numbers.
    pub spare: Option<SpareId>,
    /// If the application has set the sequence, the cell ends its block too.
    pub set: Option<Set>,
}

/// What `main` asks back of each cell.
pub type Recalls<Name> = BTreeMap<CellName, Vec<Recall<Name>>>;

/// The application has set a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Set {
    /// The numbers that it would give again.
    pub again: Block,
    /// Whether some of these were lent. Open transactions may have them.
    pub is_back: bool,
}

/// A cell's answer to a [`Recall`]. The default is what a cell counts for that does not answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Returned {
    /// No writer of the cell has used those spare numbers, and none will.
    pub is_unused: bool,
    /// The cell has heard of [`Recall::set`], and draws from no earlier block any more.
    pub has_heard: bool,
    /// The highest of [`Set::again`] that one of its rows has.
    pub highest_id: Option<i64>,
}
