//! Sequences follow the writer. It reserves their numbers before it uses them, and its successor goes on above those.
//!
//! The law **ids only grow**: a number that a writer has used is above all that earlier writers have used, late and void commits
//! included. A reservation counts once half of the members have stored it and knew no later epoch afterwards. A successor
//! seals a majority. One of these members has stored the reservation before its seal, and tells it, or a later one.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use synapse_engine_cluster::succession::half;

use crate::messages::Call;
use crate::{DISK_TIMEOUT, Error, Host, Reply, Request};

/// How far the writer may draw from each sequence. A later one replaces it as a whole, so `setval` can go back too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// The epoch of its writer, and a number that grows within that. Both are 0 until a writer has reserved anything.
    pub version: (u64, u64),
    /// The last reserved number, by the name of the sequence.
    pub ends: BTreeMap<String, i64>,
    /// The ids of rows that lie far ahead of a sequence, and which it has to skip.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skips: Vec<Skip>,
}

/// The name of a sequence, and the first and the last of some ids.
pub type Skip = (String, i64, i64);

impl Reservation {
    /// Whether a writer has made it.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.version > (0, 0)
    }
}

/// Returns when the writer of this epoch may use the numbers up to `ends`. One call runs at a time.
///
/// # Errors
/// When too few members have stored them, or another node has the lease.
pub async fn reserve(host: &impl Host, epoch: u64, ends: BTreeMap<String, i64>, skips: Vec<Skip>) -> Result<(), Error> {
    let version = (epoch, host.reservation().await?.version.1 + 1);
    let reservation = Arc::new(Reservation { version, ends, skips });
    // Here first, so that a restart within the epoch uses no version twice.
    host.keep_reservation(Arc::clone(&reservation)).await?;
    let needed = half(host.members().count());
    // Of two nodes the other should have it too, because this one may be lost for good.
    let limit = if needed > 1 {
        DISK_TIMEOUT
    } else {
        host.settings().tick().min(DISK_TIMEOUT / 10)
    };
    let call = Call(Request::Reserve(reservation), limit, Reply::done);
    let mut kept = call.to_all(host, |kept| kept.len() >= needed.max(2)).await;
    kept.insert(host.me().node, ());
    let is_reserved = kept.len() >= needed && host.memory().lock().epoch() == epoch;
    is_reserved.then_some(()).ok_or(Error::NotReserved)
}
