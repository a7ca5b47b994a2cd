//! Conflicts as this node decided them: counted, and as far as the rate allows kept in `synapse.conflict_log`.

mod list;
mod policy;
mod rate;
mod recent;
mod retention;
mod stats;

use std::collections::BTreeMap;
use std::sync::Mutex;

use synapse_engine_context::config::ConflictsSection;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_replication::Monotonic;

pub use list::{Filter, Listed, Page, list};
pub use policy::{KINDS, VERDICTS, policy_named};
pub(crate) use policy::{NO_POLICY, policy_of};
use rate::Rate;
use recent::Recent;
pub use retention::run;
pub use stats::{Group, stats};

/// The class by which conflicts are counted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Class {
    /// `schema.table`.
    pub table: String,
    /// The kind, as `synapse.conflict_log` names it.
    pub kind: &'static str,
    /// The policy that decided.
    pub policy: String,
}

/// Numbers of conflicts by class.
pub type Counts = BTreeMap<Class, u64>;

/// The conflicts of one transaction of the applier.
#[derive(Debug, Default)]
pub(crate) struct Met {
    /// All of them.
    pub found: Counts,
    /// Those that are not in the log.
    pub left_out: Counts,
    /// How many are in the log.
    pub(crate) logged: u64,
}

impl Met {
    /// Adds the conflicts of another part of the transaction.
    pub(crate) fn and(&mut self, more: Met) {
        add(&mut self.found, more.found);
        add(&mut self.left_out, more.left_out);
        self.logged += more.logged;
    }
}

/// The conflicts that one daemon has counted. The counts start at zero when it starts.
#[derive(Debug)]
pub struct Conflicts(Mutex<Book>);

#[derive(Debug)]
struct Book {
    found: Counts,
    left_out: Counts,
    recent: Recent,
    rate: Rate,
    /// Whether the server refused to log the last conflicts.
    refused: bool,
}

impl Conflicts {
    /// With no conflicts yet.
    pub fn new(config: &ConflictsSection) -> Self {
        Conflicts(Mutex::new(Book {
            found: Counts::new(),
            left_out: Counts::new(),
            recent: Recent::default(),
            rate: Rate::new(config.log_rate, config.log_burst),
            refused: false,
        }))
    }

    /// How many conflicts the log may take `now`.
    pub fn room(&self, now: Monotonic) -> u64 {
        self.0.lock().expect(UNPOISONED).rate.room(now)
    }

    /// Counts the conflicts of a transaction, once it is committed.
    pub(crate) fn count(&self, now: Monotonic, met: Met) {
        let mut book = self.0.lock().expect(UNPOISONED);
        book.recent.add(now, met.found.values().sum());
        book.rate.take(now, met.logged);
        add(&mut book.found, met.found);
        add(&mut book.left_out, met.left_out);
    }

    /// Notes that the server has logged conflicts.
    pub(crate) fn log_takes(&self) {
        self.0.lock().expect(UNPOISONED).refused = false;
    }

    /// Notes that the server refused to log conflicts. Returns whether this is news.
    pub(crate) fn log_refuses(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().expect(UNPOISONED).refused, true)
    }

    /// All conflicts.
    pub fn found(&self) -> Counts {
        self.0.lock().expect(UNPOISONED).found.clone()
    }

    /// Those that are not in the log.
    pub fn left_out(&self) -> Counts {
        self.0.lock().expect(UNPOISONED).left_out.clone()
    }

    /// Conflicts per second, as the average of the last minute.
    pub fn per_second(&self, now: Monotonic) -> f64 {
        self.0.lock().expect(UNPOISONED).recent.per_second(now)
    }
}

fn add(to: &mut Counts, more: Counts) {
    for (class, count) in more {
        *to.entry(class).or_default() += count;
    }
}

#[cfg(test)]
mod tests;
