//! The writer's gate, as the protocol sees it.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_failover::Fence;
use synapse_engine_replication::Monotonic;
use synapse_shard_control::Gate;
use tokio::time::Instant;

/// The gate of one term.
#[derive(Clone, Debug)]
pub(crate) struct WriteFence {
    pub(crate) gate: Arc<Gate>,
    /// The protocol's clock counts from here.
    pub(crate) zero: Instant,
}

impl Fence for WriteFence {
    fn hold_until(&self, until: Monotonic) {
        self.gate.hold_until(self.zero + Duration::from_micros(until.0));
    }

    fn is_held(&self) -> bool {
        self.gate.is_held()
    }

    fn set_closing(&self, closing: bool) {
        self.gate.set_closing(closing);
    }

    fn shut(&self) {
        self.gate.shut();
    }

    async fn until_shut(&self) {
        self.gate.until_shut().await;
    }

    fn connections(&self) -> usize {
        *self.gate.connections().borrow()
    }

    async fn until_empty(&self) {
        self.gate.until_empty().await;
    }
}
