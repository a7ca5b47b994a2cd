//! How far a node has come in joining, for the parts of the daemon that depend on it.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_identity::{NodeId, VersionVector};
use tokio::sync::watch;

use crate::lock_order::UNPOISONED;
use crate::state::{Copies, Join};

/// Copied tables that the journals have not caught up with yet, and the transactions that each copy contains.
#[derive(Debug, Default)]
pub struct CopiedTables {
    tables: HashMap<(String, String), VersionVector>,
    /// Once all of this is applied, the copies are ordinary tables.
    pub target: VersionVector,
}

impl CopiedTables {
    fn of(copies: &Copies) -> Self {
        let tables = copies
            .tables
            .iter()
            .map(|t| ((t.schema.clone(), t.table.clone()), t.context.clone()));
        CopiedTables {
            tables: tables.collect(),
            target: copies.target.clone(),
        }
    }

    /// Whether a transaction is older than the copy. The schema that the node began with has its changes.
    pub fn contain(&self, txn: synapse_engine_identity::TxnId) -> bool {
        self.tables.values().all(|context| context.covers(txn))
    }

    /// The transactions that the copy of this table contains, if the table is such a copy.
    pub fn get(&self, schema: &str, table: &str) -> Option<&VersionVector> {
        self.tables.get(&(schema.to_owned(), table.to_owned()))
    }
}

/// The state of joining, as a running daemon sees it.
#[derive(Debug)]
pub struct Joining {
    /// Whether this node takes blocks from peers. It does so once it knows where their logs begin here.
    follows: watch::Sender<bool>,
    looked: AtomicBool,
    progress: Mutex<Progress>,
    copied: RwLock<Option<Arc<CopiedTables>>>,
}

impl Joining {
    /// The state of joining that `join` describes.
    pub fn new(join: &Join) -> Self {
        let joining = Joining {
            follows: watch::Sender::new(false),
            looked: AtomicBool::new(false),
            progress: Mutex::default(),
            copied: RwLock::default(),
        };
        joining.entered(join);
        joining
    }

    /// Follows a change of the durable state.
    pub(crate) fn entered(&self, join: &Join) {
        let copied = match join {
            Join::Passing(copies) => Some(Arc::new(CopiedTables::of(copies))),
            Join::New { .. }
            | Join::Replacing { .. }
            | Join::Copying { .. }
            | Join::TakingSchema
            | Join::Joined { .. } => None,
        };
        *self.copied.write().expect(UNPOISONED) = copied;
    }

    /// The copies that the journals have not caught up with, while there are any.
    pub fn copied(&self) -> Option<Arc<CopiedTables>> {
        self.copied.read().expect(UNPOISONED).clone()
    }

    /// Takes blocks from peers from now on.
    pub fn follow(&self) {
        self.follows.send_replace(true);
    }

    /// Whether this node takes blocks from peers.
    pub fn follows(&self) -> bool {
        *self.follows.borrow()
    }

    /// Notes that this node has checked whether it holds rows.
    pub fn looked(&self) {
        self.looked.store(true, Ordering::Release);
    }

    /// Whether this node has checked whether it holds rows.
    pub fn has_looked(&self) -> bool {
        self.looked.load(Ordering::Acquire)
    }

    /// The progress to show.
    pub fn progress(&self) -> Progress {
        self.progress.lock().expect(UNPOISONED).clone()
    }

    /// Changes the progress to show.
    pub fn change(&self, change: impl FnOnce(&mut Progress)) {
        change(&mut self.progress.lock().expect(UNPOISONED));
    }
}

/// The progress that is shown while a node joins.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, JsonSchema)]
#[schemars(rename = "Progress2")]
pub struct Progress {
    /// What the node waits for, or why the last attempt failed.
    pub waits: Option<String>,
    /// How many attempts have failed since a table was last copied.
    pub failures: u32,
    /// Why the last one has. It may quote a row.
    #[serde(skip)]
    pub failure: Option<String>,
    /// Tables that must be created here before the node can go on, `schema.table`.
    pub missing_tables: Vec<String>,
    /// The node that it is copied from.
    pub from: Option<NodeId>,
    /// How many tables are copied in all.
    pub tables_total: usize,
    /// How many of them are complete.
    pub tables_done: usize,
    /// Rows that have been copied since the daemon started.
    pub rows: u64,
    /// Bytes of those rows.
    pub bytes: u64,
    /// The tables that are being copied, with their rows so far.
    pub coming: BTreeMap<String, u64>,
}

impl Progress {
    /// So many attempts take longer than a restart of the source.
    const FAILURES_MAX: u32 = 5;

    /// Why the copy does not end by itself, if it seems so.
    pub fn problem(&self) -> Option<String> {
        let missing = self.missing_tables.first().and(self.waits.clone());
        let failure = self.failure.clone().filter(|_| self.failures >= Self::FAILURES_MAX);
        failure
            .or(missing)
            .map(|why| format!("the copy to this node cannot end: {why}"))
    }

    /// The progress in one line. `None` if there is nothing to say.
    pub fn line(&self) -> Option<String> {
        let copying = self.from.map(|from| {
            format!(
                "copying from {from}: {} of {} tables, {} rows, {} bytes",
                self.tables_done, self.tables_total, self.rows, self.bytes
            )
        });
        match (copying, &self.waits) {
            (Some(copying), Some(waits)) => Some(format!("{copying}; {waits}")),
            (copying, waits) => copying.or_else(|| waits.clone()),
        }
    }
}
