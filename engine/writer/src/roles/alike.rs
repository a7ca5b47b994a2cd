//! What has to be alike on all nodes. A difference shows only at a failover, so each node looks for it beforehand.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hash;
use std::sync::Mutex;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_failover::DISK_TIMEOUT;
use synapse_engine_identity::{NodeId, Origin};
use synapse_shard_control::Appended;
use synapse_wal_retry::Failures;
use tokio::time::{sleep, timeout};

use super::NAMED_MAX;
use crate::digest::digest;
use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::messages::PeerRequest;
use crate::roles;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const HAS_RIGHTS: &str = "SELECT WHERE to_regproc('synapse.role_digests') IS NOT NULL";

/// What a node with `[endpoint]` compares.
#[derive(Debug, Hash, Serialize, Deserialize)]
pub(crate) struct Profile {
    /// The keys on which promises to clients rest, with their values.
    keys: BTreeMap<String, String>,
    /// The roles that may sign in.
    roles: BTreeSet<String>,
    /// A digest of each role's memberships, settings and grants. The database has the empty name.
    rights: Appended<BTreeMap<String, Vec<u8>>>,
}

/// Compares this node's profile with those of the others.
#[derive(Debug, Default)]
pub(crate) struct Profiles {
    /// Warnings of what other nodes do not have as this one.
    differences: Mutex<Vec<String>>,
}

impl Profiles {
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.differences.lock().expect(UNPOISONED).clone()
    }

    pub(crate) async fn compare(&self, host: &FailoverHost) {
        let mut failures = Failures::to("compare roles and settings with the other nodes").if_lasting();
        loop {
            sleep(POLL_INTERVAL).await;
            if let Some(own) = failures.note(profile(&host.local).await) {
                let others: BTreeMap<NodeId, Option<Profile>> =
                    host.ask_all(&PeerRequest::Profile(digest(&own)), DISK_TIMEOUT).await;
                let differing = others
                    .iter()
                    .filter_map(|(node, theirs)| Some((*node, theirs.as_ref()?)));
                let differences = differing
                    .flat_map(|(node, theirs)| own.warnings(node, theirs))
                    .collect();
                *self.differences.lock().expect(UNPOISONED) = differences;
            }
        }
    }
}

/// How the roles of a successor differ from those here. A difference that the next look does not show was on its way.
pub(crate) async fn roles_lacking_on(host: &FailoverHost, to: Origin) -> Result<Vec<String>, Error> {
    let mut lasting: Option<Vec<String>> = None;
    for _ in 0..2 {
        let own = profile(&host.local).await?;
        let caught_up = PeerRequest::CatchUp(host.positions.committed().await?);
        host.ask::<()>(to, &caught_up, DISK_TIMEOUT)
            .await
            .map_err(Error::Protocol)?;
        let theirs = host.ask(to, &PeerRequest::Profile(digest(&own)), DISK_TIMEOUT).await;
        let theirs: Option<Profile> = theirs.map_err(Error::Protocol)?;
        let mut found = theirs.map_or_else(Vec::new, |theirs| own.other_roles(to.node, &theirs));
        found.retain(|it| lasting.as_ref().is_none_or(|before| before.contains(it)));
        if lasting.insert(found).is_empty() {
            break;
        }
    }
    Ok(lasting.unwrap_or_default())
}

pub(crate) async fn own_unless(local: &Local, known: u64) -> Result<Option<Profile>, Error> {
    if !local.has_endpoint() {
        return Ok(None);
    }
    // Questions that wait for a server that hangs would fill the link.
    let profile = timeout(DISK_TIMEOUT, profile(local))
        .await
        .map_err(|_| Error::Silent)??;
    Ok((digest(&profile) != known).then_some(profile))
}

async fn profile(local: &Local) -> Result<Profile, Error> {
    let (config, (passwords, _)) = (&local.config, roles::passwords(local).await?);
    let time = |time: Duration| humantime::format_duration(time).to_string();
    let keys = [
        ("writes", Some(format!("{:?}", config.writes).to_lowercase())),
        ("quorum", Some(format!("{:?}", config.quorum).to_lowercase())),
        ("quorum-size", config.quorum_size.map(|size| size.to_string())),
        ("quorum-degrade-after", config.quorum_degrade_after.map(time)),
    ];
    let keys = keys.map(|(key, value)| (key.to_owned(), value.unwrap_or_else(|| "not set".to_owned())));
    let roles = passwords.into_iter().filter(|(_, (_, _, login))| *login);
    Ok(Profile {
        keys: keys.into(),
        roles: roles.map(|(role, _)| role).collect(),
        rights: Appended(rights(local).await?),
    })
}

async fn rights(local: &Local) -> Result<BTreeMap<String, Vec<u8>>, Error> {
    let session = local.session().await?;
    if session.query_typed(HAS_RIGHTS, &[]).await?.is_empty() {
        return Ok(BTreeMap::new());
    }
    let rows = session.query_typed("SELECT * FROM synapse.role_digests()", &[]).await?;
    rows.iter().map(|row| Ok((row.try_get(0)?, row.try_get(1)?))).collect()
}

impl Profile {
    fn warnings(&self, node: NodeId, other: &Profile) -> Vec<String> {
        let keys = self.keys.iter().filter_map(|(key, own)| {
            let theirs = other.keys.get(key).filter(|theirs| *theirs != own)?;
            Some(format!(
                "[endpoint] {key} is {own} here and {theirs} on {node}; hint: give all nodes the same value"
            ))
        });
        keys.chain(self.other_roles(node, other)).collect()
    }

    fn other_roles(&self, node: NodeId, other: &Profile) -> Vec<String> {
        let lacking: Vec<&str> = self.roles.difference(&other.roles).map(String::as_str).collect();
        let roles = lacking.chunks(NAMED_MAX).next().map(|named| {
            format!(
                "roles that sign in here cannot do so on {node}, and fail when it is the writer: {}; hint: create them on every node",
                named.join(", ")
            )
        });
        let differs =
            |(role, own): &(&String, &Vec<u8>)| other.rights.0.get(*role).is_some_and(|theirs| theirs != *own);
        let unlike = self.rights.0.iter().filter(differs);
        let unlike = Vec::from_iter(unlike.map(|(role, _)| if role.is_empty() { "the database" } else { role }));
        let rights = unlike.chunks(NAMED_MAX).next().map(|named| {
            format!(
                "these have other rights or settings on {node} than here: {}; hint: synapsectl schema diff",
                named.join(", ")
            )
        });
        roles.into_iter().chain(rights).collect()
    }
}
