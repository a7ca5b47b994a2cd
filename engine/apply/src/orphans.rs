//! Rows whose foreign key refers to nothing, because nodes wrote at the same time: found by the applier, mended by the
//! node that wrote them, in an ordinary transaction of its own (`docs/internals/decisions/0013-foreign-keys.md`).

mod delete;
mod entry;
mod keys;
mod mend;
mod note;
mod restore;
mod rule;

use std::sync::{Arc, RwLock};

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::telemetry::Counter;
use tokio::sync::{Notify, watch};

pub use keys::{Keys, read, refresh};
pub use mend::run;
pub(crate) use note::{KIND, stamp_json};
pub use rule::{InvalidRule, Rule, in_force};

/// What the parts of the daemon share about foreign keys.
#[derive(Debug, Default)]
pub struct Orphans {
    keys: RwLock<Arc<Keys>>,
    /// Signals that the applier has noted orphans.
    found: Notify,
    /// Orphans that were seen here and that another node mends.
    pub left_to_others: Counter,
    /// Rows that were brought back because others refer to them.
    pub restored: Counter,
    /// Rows that were deleted because the row that they refer to is gone.
    pub deleted: Counter,
    /// The entries of `synapse.orphans`, counted by state.
    pub counts: watch::Sender<OrphanCounts>,
}

/// The entries of `synapse.orphans`, counted by state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrphanCounts {
    /// Entries that are mended next.
    pub waiting: u64,
    /// Entries that stay as they are, because that is the table's rule.
    pub reported: u64,
    /// Entries that wait for a displaced row to come back, or to be given up.
    pub displaced: u64,
    /// Entries that cannot be mended.
    pub stuck: u64,
    /// Why they cannot be mended, for the first few.
    pub problems: Vec<String>,
}

impl Orphans {
    /// The foreign keys as they were read last.
    pub fn keys(&self) -> Arc<Keys> {
        Arc::clone(&self.keys.read().expect(UNPOISONED))
    }

    /// Wakes the task that mends: the applier has noted orphans, and has committed that.
    pub fn noted(&self) {
        self.found.notify_one();
    }
}
