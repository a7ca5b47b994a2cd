//! The journal, and the positions and notices that change with it.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use synapse_engine_identity::{Origin, VersionVector};
use synapse_engine_journal::{Journal, Log};
use synapse_engine_replication::Progress;
use synapse_wal_types::Lsn;
use tokio::sync::{Notify, watch};

use crate::damage::{self, Places};
use crate::error::Error;
use crate::growth::Growth;

/// Every origin's log, with notices for the tasks that read and write them.
#[derive(Debug)]
pub struct Logs {
    /// The captured and received transactions.
    pub journal: Journal,
    /// Notices when a log grows.
    pub growth: Growth,
    /// Changes when a log or the progress has something that is to be made durable.
    pub dirty: watch::Sender<u64>,
    /// Asks for an fsync at once, because somebody waits for it.
    pub sync_now: Notify,
    /// Up to where each origin's log is durable.
    pub durable: watch::Sender<VersionVector>,
    /// Up to where this node's own log may be shipped.
    pub shippable: watch::Sender<Lsn>,
    /// Damaged places that are not mended yet.
    pub damaged: watch::Sender<Places>,
    /// The stamper's progress, which the syncer writes into the own log between transactions.
    pub progress: Mutex<OwnProgress>,
    /// Held while logs are pruned.
    pub pruning: tokio::sync::Mutex<()>,
    /// The size up to which the own log may grow although the journal is over its limit.
    pub ceiling_bytes: AtomicU64,
    /// Whether [`Logs::note_blocked_applier`] was called since the last round of pruning.
    pub blocks_applier: AtomicBool,
    /// The feeds that this journal no longer waits for, until the other members know that they are lost.
    pub given_up_feeds: watch::Sender<BTreeSet<String>>,
    /// Whether an application has written a message that no feed can have.
    pub has_loose_message: AtomicBool,
    me: Origin,
}

impl Logs {
    pub(crate) fn new(journal: Journal, me: Origin) -> Result<Self, Error> {
        let durable = journal.origins().into_iter();
        let durable = durable.map(|origin| Ok((origin, journal.log(origin)?.durable())));
        let durable = durable.collect::<Result<Vec<_>, Error>>()?;
        Ok(Logs {
            growth: Growth::default(),
            dirty: watch::Sender::new(0),
            sync_now: Notify::new(),
            durable: watch::Sender::new(VersionVector::from_iter(durable)),
            shippable: watch::Sender::new(journal.log(me)?.durable()),
            damaged: damage::found_at_open(&journal)?,
            progress: Mutex::default(),
            pruning: tokio::sync::Mutex::default(),
            ceiling_bytes: AtomicU64::new(0),
            blocks_applier: AtomicBool::new(false),
            given_up_feeds: watch::Sender::default(),
            has_loose_message: AtomicBool::new(false),
            journal,
            me,
        })
    }

    /// The log of this node's own transactions.
    ///
    /// # Errors
    /// When it cannot be opened.
    pub fn own(&self) -> Result<Arc<Log>, Error> {
        Ok(self.journal.log(self.me)?)
    }

    /// Whether the journal's limit lets the own log grow.
    pub fn limit_allows_more(&self) -> bool {
        let is_below_ceiling = |own: Arc<Log>| own.bytes() < self.ceiling_bytes.load(Ordering::Relaxed);
        self.journal.room() || self.journal.existing(self.me).is_some_and(is_below_ceiling)
    }

    /// An applier has waited in vain for a local transaction: for its values, or for its quorum. A full journal may be why.
    pub fn note_blocked_applier(&self) {
        self.blocks_applier.store(true, Ordering::Relaxed);
    }

    /// Notifies readers and the syncer that a log grew.
    pub fn log_appended(&self, origin: Origin) {
        self.growth.log_appended(origin);
        self.wake_syncer();
    }

    /// Tells the syncer that a log or the progress has something to make durable.
    pub fn wake_syncer(&self) {
        self.dirty.send_modify(|n| *n += 1);
    }

    /// Allows this node's own log to be shipped up to `end`. What was allowed before stays allowed.
    pub fn allow_shipping(&self, end: Lsn) {
        self.shippable
            .send_if_modified(|shippable| std::mem::replace(shippable, end.max(*shippable)) < end);
    }
}

/// The stamper's progress on its way into the own log.
#[derive(Debug, Default)]
pub struct OwnProgress {
    /// The progress that fits the end of the log. The syncer takes it.
    pub latest: Option<Progress>,
    /// The progress that was written into the log last.
    pub written: Option<Progress>,
    /// Whether the log ends within a large transaction. Nothing may be written between its parts.
    pub within_parts: bool,
}

impl OwnProgress {
    /// The progress to write now: the latest, or else the last written one if `now` allows more to be forgotten. At the
    /// journal's limit there is no latest progress.
    pub fn due(&mut self, now: Option<Progress>, me: Origin) -> Option<Progress> {
        let latest = self.latest.take();
        latest.or_else(|| self.written.as_ref()?.forgetting_as(now?, me))
    }
}
