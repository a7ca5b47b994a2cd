//! What a text of SQL does, as far as a pool must know it.
//!
//! *What it is.* A [`Verdict`] says whether a text reads, writes or commits, and what it leaves in its session. PostgreSQL's own
//! grammar reads the text. A [`Cache`] makes that happen once.
//!
//! *The picture.* `text -> fold -> cache -> (on a miss) grammar + catalogue -> verdict`. Floor 1.
//!
//! *The laws.* Only the grammar and the [`Catalog`] may call a text a read. A text that cannot be parsed may do anything. Two texts
//! share a verdict only if they differ in literals and comments. A query leaves its connection clean only if the catalogue knows each
//! of its names, and none leads to the application's code.
//!
//! *What it is not.* It refuses nothing: the server says what is wrong. It does not see a write behind an operator or a cast.
//!
//! *Where to start.* [`Verdict`], then `judge`.

mod body;
mod cache;
mod catalog;
mod code;
mod control;
mod custom;
mod fold;
mod footprints;
mod forwarding;
mod judge;
mod leaves;
mod lookup;
mod proofs;
mod query;
mod reach;
mod released;
mod statement;
mod verdict;

pub use cache::{Cache, Lexing, LongText, Statement};
pub use catalog::{ANSWERING_RULE, Catalog, Freshness, Function};
pub use code::Code;
pub use custom::{CustomNames, CustomSettings};
pub use fold::literals;
pub use footprints::Sources;
pub use forwarding::Forwardable;
pub use leaves::Leaves;
pub use proofs::{Input, Routine};
pub use reach::{Reach, Use};
pub use verdict::{Control, Effect, SessionEffect, Suspicion, Unreplicated, Verdict};

#[cfg(test)]
mod tests;
