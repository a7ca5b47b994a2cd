//! Time limits, on the host's clock.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use synapse_engine_replication::Monotonic;

use crate::Clock;

/// How long a node may take for an answer that needs its disk.
pub const DISK_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an answer waits for a position. The asker asks again.
pub const POLL_TIMEOUT: Duration = Duration::from_secs(1);
/// After so many times `failover-after`, clients stop waiting for a node that is silent and has no successor.
pub const GIVE_UP: u32 = 5;
/// How often a node looks whether the writer has fallen silent, and retries a step of its succession.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(25);

pub(crate) fn after(moment: Monotonic, time: Duration) -> Monotonic {
    Monotonic(
        moment
            .0
            .saturating_add(u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
    )
}

/// Zero if `to` is the earlier one.
pub(crate) const fn between(from: Monotonic, to: Monotonic) -> Duration {
    Duration::from_micros(to.0.saturating_sub(from.0))
}

/// The result of the one that ends first. The other is dropped.
pub(crate) async fn first<T>(one: impl Future<Output = T>, other: impl Future<Output = T>) -> T {
    select(pin!(one), pin!(other)).await.factor_first().0
}

pub(crate) async fn timeout<T>(clock: &impl Clock, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
    first(async { Some(work.await) }, async {
        clock.sleep(limit).await;
        None
    })
    .await
}
