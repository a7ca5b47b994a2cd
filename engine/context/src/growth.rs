//! Notices when logs grow.

use std::collections::BTreeMap;
use std::sync::Mutex;

use synapse_engine_identity::Origin;
use tokio::sync::watch;

use crate::lock_order::UNPOISONED;

/// A separate notice for each log, so that a task that reads one log is not woken for the others. While a single
/// transaction is on its way, every task that is woken in vain costs as much as one that has work.
#[derive(Debug, Default)]
pub struct Growth(Mutex<BTreeMap<Origin, watch::Sender<()>>>);

impl Growth {
    /// A receiver that is notified whenever the log of `origin` grows from now on.
    pub fn of(&self, origin: Origin) -> watch::Receiver<()> {
        let mut logs = self.0.lock().expect(UNPOISONED);
        logs.entry(origin).or_default().subscribe()
    }

    /// The log of `origin` grew.
    pub fn log_appended(&self, origin: Origin) {
        if let Some(log) = self.0.lock().expect(UNPOISONED).get(&origin) {
            log.send_replace(());
        }
    }
}
