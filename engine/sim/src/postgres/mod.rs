//! An in-memory PostgreSQL with the difficulties of the real one. Statements process rows one by one, writers wait for
//! each other, commits become visible in another order than in the log, and a crash loses what was not flushed.

mod commit;
mod copy;
mod decode;
mod execute;
mod foreign_key;
mod heap;
mod keep;
mod locks;
mod migration;
mod recovery;
mod schema;
mod server;
mod session;
mod slot;
mod statement;
mod wal;
mod xact;

pub(crate) use decode::{Relations, decode};
pub(crate) use foreign_key::{OnDelete, orphan};
pub(crate) use migration::Migrated;
pub use schema::Table;
pub(crate) use schema::{Datum, Row};
pub(crate) use server::{Server, Temper};
pub(crate) use session::{Kind, SessionId};
pub(crate) use statement::{Answer, Durability, Guard, OnConflict, SqlState, Statement, Step, Target};
pub(crate) use wal::{Commit, Effect, Item, Tag};

/// The local number of a replication origin; 0 means none.
pub(crate) type Roident = u16;

#[cfg(test)]
mod tests;
