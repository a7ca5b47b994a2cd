//! Finds, while the registers are rebuilt, the rows that may have waited when the daemon ended.

use std::collections::HashMap;

use synapse_engine_identity::{RowId, TxnId, VersionVector};
use synapse_engine_replication::{Kernel, Overflow};

use super::{Journalled, Unsent};
use crate::rows_of;

/// The key changes that another write met, and this node's attempts to resend. Two writes meet only if neither has seen
/// the other.
#[derive(Debug, Default)]
pub struct Found {
    /// The key changes that no write has met so far, under their old and their new key.
    unmet: HashMap<RowId, Vec<(TxnId, Unsent)>>,
    /// In order. An attempt has what it had seen, and its own position.
    pub(super) rows: Vec<(Unsent, Option<VersionVector>)>,
}

impl Found {
    /// Takes the change that the kernel has just noted. It has noted none that has seen this one.
    pub fn note<O: Overflow>(&mut self, kernel: &mut Kernel<O>, journalled: Journalled<'_>) {
        let Journalled {
            stamp, mapping, change, ..
        } = journalled;
        if journalled.is_resent {
            let own = Unsent::by(journalled).filter(|_| stamp.txn.origin == kernel.me());
            let seen = || {
                stamp
                    .context
                    .iter()
                    .chain([(stamp.txn.origin, stamp.txn.lsn)])
                    .collect()
            };
            return self.rows.extend(own.map(|unsent| (unsent, Some(seen()))));
        }
        if !self.unmet.is_empty() {
            for row in rows_of(mapping, change).into_iter().flatten() {
                let Some(came) = self.unmet.get_mut(&row) else { continue };
                let met = came.extract_if(.., |(txn, _)| !stamp.saw(*txn));
                self.rows.extend(met.map(|(_, unsent)| (unsent, None)));
            }
        }
        let Some(unsent) = Unsent::by(journalled) else {
            return;
        };
        for key in rows_of(mapping, change).into_iter().flatten() {
            if kernel.registers_mut().met_other_origins(stamp, key).is_some() {
                return self.rows.push((unsent, None));
            }
            let came = self.unmet.entry(key).or_default();
            came.retain(|(txn, known)| (txn.origin, known.row) != (stamp.txn.origin, unsent.row));
            came.push((stamp.txn, unsent.clone()));
        }
    }
}
