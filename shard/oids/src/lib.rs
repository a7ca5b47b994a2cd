//! The numbers of types, which each node gives by itself.
//!
//! *What it is.* A driver looks up the numbers (OIDs) of enums, composite types and the types of extensions once, and keeps them.
//! When its session goes on at another node, a [`Translator`] lets it keep them.
//!
//! *The picture.* Floor 0.
//!
//! ```text
//! Types of the last node + Types of the next -> Renumbering -> Translator -> numbers and binary values, either way
//! ```
//!
//! *The laws.* **Kept numbers**: after a move, a type that both nodes have has the number that the client knows. **One to one**: no
//! two numbers of a node become the same, also those of types that are made later.
//!
//! *What it is not.* It reads no message and no SQL. It does not look into ranges.
//!
//! *Where to start.* [`Renumbering::after_move`].

mod renumbering;
mod translator;
mod types;

pub use renumbering::{Renumbering, Way};
pub use translator::{Cell, Format, Translator};
pub use types::{FIRST_USER_OID, Form, Type, Types, may_differ};

#[cfg(test)]
mod tests;
