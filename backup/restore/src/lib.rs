//! Point-in-time recovery: makes a data directory from an archive, in which PostgreSQL recovers
//! to the target that was asked for.
//!
//! *What it is.* [`Restore::prepare`] finds the backup and the last record to recover, and says what would be done
//! ([`Plan`]). [`Restore::carry_out`] writes the data directory. [`Restore::start`] starts the server and waits until
//! recovery has reached the target.
//!
//! *The picture.*
//!
//! ```text
//! Target -> backup, history, last record -> Plan -> frames -> files -> settings -> pg_control -> postgres -> Reached
//! ```
//!
//! *The laws.* Everything that can be checked in advance is checked before anything is written. A directory is
//! written only if it is empty, or released with [`Existing::Reuse`], or left by an interrupted restore; never
//! while a server runs in it. An incomplete directory has no `global/pg_control`, without which PostgreSQL
//! does not start. That file gets its name when everything else is durable. The record at which recovery stops
//! is known before recovery begins.
//!
//! *What it is not.* It takes no backups. It replays no WAL: the server does that, and gets the WAL through
//! `restore_command`. It does not notice a server that runs in another container with the same directory mounted.
//!
//! *Where to start.* [`Restore`].

mod error;
mod options;

mod ahead;
mod begins;
mod choose;
mod clocks;
mod databases;
mod late;
mod lineage;
mod plan;
mod route;
mod unneeded;
mod window;

mod directory;
mod disk;
mod owner;
mod programs;

mod command;
mod conf;
mod control;
mod fill;
mod tree;

mod rescue;
mod restore;
mod start;

pub use command::{command, setting, shell};
pub use error::{Error, Result};
pub use lineage::lineage;
pub use options::{Action, Durability, Duties, Existing, Options, Relocation, Timeline};
pub use plan::{Contents, Disk, Moved, Plan, Wal};
pub use programs::{programs_of, version_of};
pub use rescue::unarchived;
pub use restore::{Progress, Restore};
pub use start::{Reached, Replay, Standing, Starting};
pub use unneeded::Unneeded;
pub use window::{Window, restorable, windows};
