//! What operators ask for: the writer's lease to another node, and all clients away from this one.

use futures_util::future::BoxFuture;
use synapse_engine_failover::handover::{Move, hand_over};
use synapse_engine_failover::{DISK_TIMEOUT, witness};
use synapse_engine_identity::NodeId;
use synapse_shard_control::Gate;
use tokio::time::{Instant, timeout_at};

use crate::messages::PeerRequest;
use crate::writer::Writer;

/// Why the writer has not moved.
#[derive(Debug, thiserror::Error)]
pub enum NotMoved {
    /// The cluster has never had a writer.
    #[error("no node has the writer lease")]
    NoLease,
    /// A failover is due.
    #[error(
        "{0} does not renew the writer lease, so it cannot hand over; a majority of the members chooses the next writer by \
         itself; `synapsectl writer show` says which answer"
    )]
    Silent(NodeId),
    /// The writer has refused, or has not answered.
    #[error(transparent)]
    Refused(#[from] synapse_engine_failover::Error),
}

impl Writer {
    /// Has the writer hand over. Returns the node that writes now.
    ///
    /// # Errors
    /// Why not, for an operator.
    pub fn move_writer(&self, wanted: Move) -> BoxFuture<'_, Result<NodeId, NotMoved>> {
        Box::pin(async move {
            let holder = witness::lease(&*self.host).and_then(|lease| lease.holder);
            let holder = holder.ok_or(NotMoved::NoLease)?;
            if witness::misses_writer(&*self.host) {
                return Err(NotMoved::Silent(holder.node));
            }
            let limit = wanted.patience + 12 * DISK_TIMEOUT;
            Ok(self.host.ask(holder, &PeerRequest::Move(wanted), limit).await?)
        })
    }

    /// Sends all clients of this node's server to other nodes, until [`Writer::admit`].
    pub fn empty(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (gates, deadline) = (&self.host.local.gates, Instant::now() + Move::AWAY.patience);
            let general = gates.leave();
            gates.announce();
            if let Err(why) = hand_over(&*self.host, Move::AWAY).await
                && let Some(gate) = gates.writer()
            {
                tracing::warn!(%why, "the writer leaves without a successor");
                gate.set_closing(true);
                gates.announce();
                let_end(&gate, deadline).await;
            }
            if let Some(gate) = general {
                let_end(&gate, deadline).await;
            }
            gates.shut();
        })
    }

    /// Takes clients again.
    pub fn admit(&self) {
        self.host.local.gates.general().leaving = false;
    }
}

async fn let_end(gate: &Gate, deadline: Instant) {
    if timeout_at(deadline, gate.until_empty()).await.is_err() {
        tracing::debug!("transactions are still open; the endpoints retry them on another node");
    }
}
