//! How a node joins: with its own rows, or with a copy of another node.
//!
//! *What it is.* [`join()`] asks every member for its state, decides how this node begins, and fills an empty node
//! while the others go on working. [`finish_join`] ends joining when the journals have caught up with the copies.
//!
//! *The laws.* Two nodes never both begin with rows of their own. Rows are replaced only if an operator asks for it.
//! One node of a new cell takes the schema of `main`, and the others copy that node.
//!
//! *What it is not.* The donor's side is not here: it answers requests, in `engine/node`.
//!
//! *Where to start.* [`join()`].

mod join;

pub mod copy;

pub use join::{allow_writes, clear, count_rows, finish_join, join, member_status, only_on, refuse_writes, replace};
