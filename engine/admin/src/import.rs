//! Takes over a running database from servers on which we are no superuser (decision 50).
//!
//! PostgreSQL's own subscription feeds the first node, whose daemon takes those rows as local writes.
//!
//! ```text
//! Intake: plan -> schema -> publish -> first copy -> the daemon starts, nodes join -> Import: verify -> switch
//!                                                                                     Import: cancel
//! ```
//!
//! The laws. **One side writes**: the endpoints open only after the sources are stopped. **Nothing acknowledged is missing**:
//! they open only when a quorum has each source's last commit. **A source is not harmed**: `cancel` removes all that was made
//! there, and no statement there waits long behind one of ours.
//!
//! A command keeps no state. Both sides have theirs in a schema `synapse_import`, so each step can be repeated.

mod copy;
mod intake;
mod merging;
mod passfile;
mod roles;
mod running;
mod schema;
mod sequences;
mod source;
mod status;
mod switch;
mod verify;
mod views;
mod way_back;

use std::time::Duration;

use anyhow::{Context, bail};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

pub use intake::{Intake, Sources};
pub use running::{Import, release_sources};
pub use status::ImportStatus;
pub use switch::{Switch, Switched};
pub use verify::Verified;
pub use way_back::{Feed, WAY_BACK, WayBack};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The letters of "SyImport" as a number.
const ADVISORY_LOCK: i64 = 0x5379_496D_706F_7274;
/// The most names in a message.
const NAMED_MAX: usize = 10;

/// One command at a time. The server may still run the last statement of one that was killed.
async fn exclude_others(client: &Client) -> anyhow::Result<()> {
    let lock = format!("SET lock_timeout = '10s'; SELECT pg_advisory_lock({ADVISORY_LOCK}); SET lock_timeout = 0");
    match client.batch_execute(&lock).await {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
            bail!("another command works on this import; hint: wait for it, or end it")
        }
        locked => locked.context("cannot lock the import"),
    }
}

fn named(names: &[String]) -> String {
    match names.split_at_checked(NAMED_MAX) {
        Some((first, more)) if !more.is_empty() => format!("{} and {} more", first.join(", "), more.len()),
        _ => names.join(", "),
    }
}
