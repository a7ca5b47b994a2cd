//! Finds the names in `[endpoint.roles]` that are no roles. They are no error, because a role may be created later.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use synapse_shard_control::{Answer, NodeRequest};
use tokio::time::sleep;

use crate::{Endpoint, lock};

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A role that was found once is not asked for again.
pub(crate) async fn watch(endpoint: Arc<Endpoint>) {
    let mut found = BTreeSet::new();
    loop {
        sleep(POLL_INTERVAL).await;
        let (config, informant) = (endpoint.config(), lock(&endpoint.cells).informant());
        let Some((node, _)) = informant else { continue };
        found.retain(|name| config.roles.contains_key(name));
        let mut unknown = Vec::new();
        for name in config.roles.keys() {
            if found.contains(name) {
                continue;
            }
            match node.ask_within(POLL_INTERVAL, NodeRequest::Role(name.clone())).await {
                Some(Answer::Role(Some(_))) => drop(found.insert(name.clone())),
                Some(Answer::Role(None)) => unknown.push(name.as_str()),
                // The status has its own words for a node that does not answer.
                Some(_) | None => break,
            }
        }
        let warning = (!unknown.is_empty()).then(|| {
            let names = unknown.join(", ");
            format!("[endpoint.roles] names roles that do not exist: {names}; hint: correct these names, or create the roles")
        });
        let before = std::mem::replace(&mut *lock(&endpoint.unknown_roles), warning.clone());
        if let Some(warning) = warning.filter(|text| Some(text) != before.as_ref()) {
            tracing::warn!("{warning}");
        }
    }
}
