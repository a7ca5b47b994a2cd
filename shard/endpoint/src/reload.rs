//! The configuration of a running endpoint.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use synapse_engine_context::config::ConfigError;
use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_context::config::reload::Reloaded;
use synapse_engine_identity::NodeId;

use crate::pool::{Cap, Slot, close_longest_idle};
use crate::tls::{Tls, Unusable};
use crate::{Endpoint, lock};

pub(crate) struct Configured {
    config: Arc<EndpointSection>,
    /// `max-connections`.
    caps: HashMap<NodeId, Arc<Cap>>,
    /// How the file differs from what counts.
    warning: Option<String>,
}

impl Configured {
    pub(crate) fn new(config: EndpointSection) -> Self {
        Configured {
            config: Arc::new(config),
            caps: HashMap::new(),
            warning: None,
        }
    }
}

/// Why an endpoint keeps the configuration that it has.
#[derive(Debug, thiserror::Error)]
pub enum NotReloaded {
    /// The file is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate or a key that it names is wrong.
    #[error(transparent)]
    Tls(#[from] Unusable),
}

impl Endpoint {
    pub(crate) fn config(&self) -> Arc<EndpointSection> {
        Arc::clone(&lock(&self.configured).config)
    }

    /// Reads the file again. No client is closed. Returns the changed keys that need a restart.
    ///
    /// # Errors
    /// What is wrong with the file. Nothing changes then.
    pub fn reload(&self) -> Result<Vec<String>, NotReloaded> {
        let Some(file) = &self.cluster.file else {
            return Ok(Vec::new());
        };
        let read = file.reload().map_err(NotReloaded::from);
        let read = read.and_then(|reloaded| Ok((Tls::load(&reloaded.endpoint, &self.cluster.keys)?, reloaded)));
        let (tls, Reloaded { endpoint: new, pending }) = read.inspect_err(|_| {
            // The reason may quote a line with a password.
            let warning = "the configuration is wrong, and was not reloaded; hint: `synapsed --check` says why";
            lock(&self.configured).warning = Some(warning.to_owned());
        })?;
        let old = self.config();
        // The usual check of the same files keeps a certificate that is better than theirs.
        if (&old.certificate, &old.key, &old.client_ca) != (&new.certificate, &new.key, &new.client_ca) {
            *lock(&self.tls) = Some(tls);
        } else if let Some(tls) = &mut *lock(&self.tls) {
            tls.reload(&new, &self.cluster.keys, SystemTime::now());
        }
        let mut configured = lock(&self.configured);
        configured.config = Arc::new(new.clone());
        configured.warning = (!pending.is_empty()).then(|| {
            let keys = pending.join(", ");
            format!("the configuration has changed in {keys}, which a reload cannot apply; hint: restart synapsed")
        });
        let has_other_cap = old.max_connections != new.max_connections;
        if has_other_cap {
            configured.caps.clear();
        }
        drop(configured);
        self.update(|cells| {
            cells.reconfigure(&new);
            cells.close_pools(|(_, role)| has_other_cap || old.pool_size_of(role) != new.pool_size_of(role));
        });
        Ok(pending)
    }

    pub(crate) fn reload_warning(&self) -> Option<String> {
        lock(&self.configured).warning.clone()
    }

    /// Waits until one more connection to this node is allowed. `None` if there is no limit.
    pub(crate) async fn slot(&self, node: NodeId) -> Option<Slot> {
        let cap = {
            let mut configured = lock(&self.configured);
            let size = configured.config.max_connections?.get().into();
            Arc::clone(configured.caps.entry(node).or_insert_with(|| Cap::new(size)))
        };
        let evict = || {
            let all_pools = lock(&self.cells).all_pools();
            let of_node = all_pools.iter().filter(|node_pools| node_pools.origin.node == node);
            close_longest_idle(of_node.flat_map(|node_pools| node_pools.pools().into_values()));
        };
        Some(cap.slot(evict).await)
    }
}
