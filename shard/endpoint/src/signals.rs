//! What endpoints do for each other: cancel a query, and close an idle connection of a full server.

use std::sync::Arc;
use std::time::Duration;

use synapse_shard_control::{NodeRequest, Signal};
use tokio::time::timeout;

use crate::clients::Client;
use crate::contact::Contact;
use crate::pool::close_longest_idle;
use crate::{Endpoint, lock};

/// How long a cancel request waits for another endpoint. None answers for a client that has left.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);

impl Endpoint {
    /// Behind a load balancer a cancel request reaches any endpoint. It returns when it is done, so that it hits no later query.
    pub(crate) async fn cancel(&self, pid: u32, secret: u32) {
        if let Some(client) = self.client(pid, secret) {
            return client.cancel().await;
        }
        let Some((contact, _)) = lock(&self.cells).informant() else {
            return;
        };
        let mut cancelled = self.cancelled.subscribe();
        contact.signal(Signal::Cancel(pid, secret));
        if timeout(CANCEL_TIMEOUT, async { while cancelled.recv().await != Ok(pid) {} })
            .await
            .is_err()
        {
            tracing::info!(
                pid,
                "no endpoint has answered for a cancel request; its client may have left"
            );
        }
    }

    fn client(&self, pid: u32, secret: u32) -> Option<Arc<Client>> {
        self.clients
            .find(pid, secret)
            .or_else(|| self.consoles.find(pid, secret))
    }

    pub(crate) fn hear_signal(&self, from: &Arc<Contact>, signal: Signal) {
        let all_pools = lock(&self.cells).all_pools();
        // A node that is reached at two addresses sends each signal twice.
        let mut all_pools = all_pools
            .iter()
            .filter(|node_pools| node_pools.contact.number == from.number)
            .peekable();
        match signal {
            _ if all_pools.peek().is_none() => {}
            Signal::Cancel(pid, secret) => {
                if let (Some(client), from) = (self.client(pid, secret), Arc::clone(from)) {
                    tokio::spawn(async move {
                        client.cancel().await;
                        from.signal(Signal::Cancelled(pid));
                    });
                }
            }
            // Mostly nobody here waits for it.
            Signal::Cancelled(pid) => drop(self.cancelled.send(pid)),
            Signal::Full(role) => {
                let pools = all_pools.flat_map(|node_pools| node_pools.pools());
                let pools = pools.filter(|((_, of), _)| role.as_deref().is_none_or(|role| role == &**of));
                close_longest_idle(pools.map(|(_, pool)| pool));
            }
        }
    }
}

impl Contact {
    /// Tells all endpoints of this node, this one too.
    pub(crate) fn signal(&self, signal: Signal) {
        if self.is_subscribed() {
            self.tell(NodeRequest::Signal(signal));
        }
    }
}
