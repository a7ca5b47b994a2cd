//! This machine's clocks.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use synapse_engine_identity::{Hlc, Incarnation};
use synapse_engine_replication::Monotonic;
use synapse_wal_types::PgTimestamp;

/// A monotonic clock that counts from its creation.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    /// Starts a clock.
    pub fn start() -> Self {
        Clock { start: Instant::now() }
    }

    /// The time since its start.
    pub fn monotonic(&self) -> Monotonic {
        Monotonic(u64::try_from(self.start.elapsed().as_micros()).unwrap_or(u64::MAX))
    }
}

/// The wall clock.
pub fn now() -> PgTimestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    PgTimestamp::from_unix_micros(i64::try_from(since.as_micros()).unwrap_or(i64::MAX))
}

/// The wall clock's time as a hybrid time.
pub fn now_hlc() -> Hlc {
    Hlc(now().0.max(0).cast_unsigned())
}

/// The incarnation that begins now: the seconds since 1970.
pub fn now_incarnation() -> Incarnation {
    Incarnation(u32::try_from(now().unix_micros() / 1_000_000).unwrap_or(u32::MAX))
}
