//! Keeps the head of each node's log in the metadata log. So one node's files are not enough to hide a change.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use synapse_engine_audit::Head;
use synapse_engine_identity::Origin;

use super::{AuditError, Auditor, reading};

pub(super) const SHARE_INTERVAL: Duration = Duration::from_secs(5);

/// The setting `audit-head/NODE`.
#[derive(Serialize, Deserialize)]
struct Shared {
    /// A node that replaces another one begins a new log.
    incarnation: u32,
    #[serde(flatten)]
    head: Head,
}

fn name(node: Origin) -> String {
    format!("audit-head/{}", node.node)
}

fn read(node: Origin, setting: Option<&str>) -> Option<Head> {
    let shared: Shared = serde_json::from_str(setting?).ok()?;
    (shared.incarnation == node.incarnation.0).then_some(shared.head)
}

/// As this node knows it.
pub(super) fn of(auditor: &Auditor, node: Origin) -> Option<Head> {
    read(node, auditor.membership.state()?.setting(&name(node)))
}

pub(super) async fn share(auditor: &Auditor) -> Result<(), AuditError> {
    let Auditor { log, membership, .. } = auditor;
    let me = auditor.shared.me;
    let is_member = membership
        .state()
        .is_some_and(|it| it.origins().any(|origin| origin == me));
    if !is_member || log.head().number == 0 || of(auditor, me) == Some(log.head()) {
        return Ok(());
    }
    if let Some(before) = read(me, membership.setting(&name(me)).await?.as_deref()) {
        let lost = before.lost();
        if !reading(log, move |directory| before.is_in(directory)).await? {
            log.record(lost).await?;
        }
    }
    let shared = Shared {
        incarnation: me.incarnation.0,
        head: log.head(),
    };
    let text = serde_json::to_string(&shared).expect("plain data");
    Ok(membership.put(&name(me), Some(&text)).await?)
}
