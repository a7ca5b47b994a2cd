//! What operators ask for: the writer's lease to another node, and all clients away from this one.

use futures_util::future::BoxFuture;
use synapse_engine_failover::handover::{Move, hand_over};
use synapse_engine_failover::{DISK_TIMEOUT, Server, Unfinished, witness};
use synapse_engine_identity::NodeId;
use synapse_engine_local::error::Error;
use synapse_engine_local::provisional::committing;
use synapse_shard_gate::Gate;
use synapse_shard_span::Part;
use tokio::time::{Instant, timeout_at};

use crate::Writer;
use crate::messages::WriterRequest;

const PREPARED: &str =
    "SELECT ARRAY(SELECT gid FROM pg_prepared_xacts WHERE database = current_database() ORDER BY prepared)";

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
            let holder = witness::lease(self).and_then(|lease| lease.holder);
            let holder = holder.ok_or(NotMoved::NoLease)?;
            if witness::misses_writer(self) {
                return Err(NotMoved::Silent(holder.node));
            }
            let limit = wanted.patience + 12 * DISK_TIMEOUT;
            Ok(self.ask(holder, &WriterRequest::Move(wanted), limit).await?)
        })
    }

    pub(crate) async fn read_unfinished(&self) -> Result<Unfinished, Error> {
        let session = self.session().await?;
        // In this order, because PREPARE takes a transaction from one to the other.
        let is_committing = committing(&session).await?.is_some();
        let names: Vec<String> = session.query_one(PREPARED, &[]).await?.try_get(0)?;
        // The next writer has the rows of a part.
        let (parts, prepared): (Vec<_>, Vec<_>) = names.into_iter().partition(|it| Part::named(it).is_some());
        // The endpoints hear of them before the next writer begins.
        self.note_prepared(&prepared);
        Ok(Unfinished {
            prepared,
            is_committing: is_committing || !parts.is_empty(),
        })
    }

    /// Sends all clients of this node's server to other nodes, until [`Writer::admit`].
    pub fn empty(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let deadline = Instant::now() + Move::AWAY.patience;
            let general = {
                let mut state = self.state();
                state.leaving = true;
                state.general.clone().inspect(|gate| gate.set_closing(true))
            };
            self.announce();
            if let Err(why) = hand_over(self, Move::AWAY).await
                && let Some(gate) = self.write_gate()
            {
                tracing::warn!(%why, "the writer leaves without a successor");
                gate.set_closing(true);
                self.announce();
                let_end(&gate, deadline).await;
            }
            if let Some(gate) = general {
                let_end(&gate, deadline).await;
            }
            self.shut_gates();
        })
    }

    /// Takes clients again.
    pub fn admit(&self) {
        self.state().leaving = false;
    }
}

async fn let_end(gate: &Gate, deadline: Instant) {
    if timeout_at(deadline, gate.until_empty()).await.is_err() {
        tracing::debug!("transactions are still open; the endpoints retry them on another node");
    }
}
