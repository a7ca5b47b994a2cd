//! What an endpoint does for the nodes' audit: it vouches for its clients, and lets its own log be read.

use std::net::SocketAddr;
use std::sync::Arc;

use synapse_engine_audit::{Audit, Filter, Seal};
use synapse_shard_control::NodeRequest;
use synapse_shard_relay::Vouch;

use crate::contact::Contact;

#[derive(Debug)]
pub(crate) struct Voucher {
    pub(crate) seal: Seal,
    pub(crate) process: u32,
}

impl Vouch for Voucher {
    fn stamp(&self, client: SocketAddr) -> String {
        self.seal.stamp(&client.to_string(), self.process)
    }
}

/// Answers a node that lists the entries of all logs. The filter and the entries are JSON.
pub(crate) async fn list(log: Audit, node: Arc<Contact>, number: u64, filter: Vec<u8>) {
    if let Err(error) = log.flush().await {
        tracing::warn!(%error, "the audit log is read without its latest entries");
    }
    let read = tokio::task::spawn_blocking(move || {
        let filter: Filter = serde_json::from_slice(&filter).map_err(|_| "it runs an older program".to_owned())?;
        let entries = filter.list(log.directory()).map_err(|error| error.to_string())?;
        serde_json::to_vec(&entries).map_err(|error| error.to_string())
    });
    let entries = read.await.unwrap_or_else(|error| Err(error.to_string()));
    if !node.tell(NodeRequest::Entries(number, entries)) {
        tracing::warn!("a node does not take the entries of the audit log that it has asked for");
    }
}
