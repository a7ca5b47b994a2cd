//! The shards in which the sessions of one endpoint have last seen rows. A wrong guess costs a repeat, so nothing keeps them true.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use synapse_shard_map::Shard;

/// They take 8 MB, from the first guess on.
const SLOTS: usize = 1 << 20;
/// The bits of a slot that have the shard. The others are those of the row's digest.
const SHARD: u64 = 0xff;

/// A shard for each of about a million rows, by the digests of their tables and values.
#[derive(Default)]
pub struct Guesses(OnceLock<Box<[AtomicU64]>>);

impl Guesses {
    pub(super) fn get(&self, row: u64) -> Option<Shard> {
        let slot = self.0.get()?[at(row)].load(Ordering::Relaxed);
        (slot | SHARD == row | SHARD).then(|| Shard(slot.to_le_bytes()[0]))
    }

    pub(super) fn put(&self, row: u64, Shard(shard): Shard) {
        let slots = self.0.get_or_init(|| (0..SLOTS).map(|_| AtomicU64::new(0)).collect());
        slots[at(row)].store(row & !SHARD | u64::from(shard), Ordering::Relaxed);
    }

    pub(super) fn forget(&self, row: u64) {
        if let Some(slots) = self.0.get() {
            slots[at(row)].store(0, Ordering::Relaxed);
        }
    }
}

fn at(row: u64) -> usize {
    usize::try_from(row >> 40).unwrap_or_default() % SLOTS
}

impl fmt::Debug for Guesses {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("Guesses")
    }
}
