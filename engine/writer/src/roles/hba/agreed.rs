//! The rules of a cell, which the metadata log keeps. This is the law **a new writer admits the same clients**.
//!
//! They change when the writer's file does, or when a node becomes the writer whose file had them and was changed since. A
//! file that never had them, like that of a node that has joined, or that has missed their last change, does not count.

use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};

use serde::{Deserialize, Serialize};
use synapse_engine_context::files;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::NodeId;
use synapse_shard_control::HbaReport;

use super::loaded::Loaded;
use super::rule::Rule;
use crate::digest::digest;
use crate::error::Error;
use crate::local::Local;

/// The metadata log has this as JSON.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Agreed {
    /// The writer whose file had them.
    pub(super) by: NodeId,
    pub(super) rules: Vec<Rule>,
    is_local_only: bool,
    /// Of `rules`. Builds compute it differently.
    #[serde(skip)]
    pub(super) digest: u64,
}

impl Agreed {
    /// Whether these count on a server that has loaded others.
    pub(super) fn overrules(&self, own: &Loaded) -> bool {
        own.follows != Some(self.digest) && own.digest().is_some_and(|it| it != self.digest)
    }

    /// For such a server.
    pub(super) fn report(&self) -> HbaReport {
        let by = self.by;
        HbaReport {
            digest: Some(self.digest),
            is_local_only: self.is_local_only,
            trouble: Some(format!(
                "has other host lines than the endpoints apply, which are those that {by} had as the writer; hint: give it the same, \
                 and reload; a change on the writer replaces those of the endpoints"
            )),
        }
    }
}

/// A restore leaves the old cell's rules in this file of the data directory, for the new metadata log.
const RESTORED: &str = "hba-restored.json";

#[derive(Debug, Default)]
pub(super) struct Cache {
    /// The last text of the metadata log, and what it says.
    last: Mutex<(String, Option<Arc<Agreed>>)>,
    restored: OnceLock<Option<String>>,
}

impl Cache {
    fn restored(&self, local: &Local) -> Option<&str> {
        let read = || std::fs::read_to_string(local.shared.config.node.data_dir.join(RESTORED)).ok();
        self.restored.get_or_init(read).as_deref()
    }

    /// Gives a new metadata log the rules that a restore has left.
    pub(super) async fn put_restored(&self, local: &Local) -> Result<(), Error> {
        if let Some(text) = self.restored(local).filter(|_| agreed_text(local).is_none()) {
            local.membership.catch_up().await?;
            if agreed_text(local).is_none() {
                local.membership.put(&name(local), Some(text)).await?;
            }
        }
        Ok(())
    }

    pub(super) fn get(&self, local: &Local) -> Option<Arc<Agreed>> {
        let state = local.membership.state();
        let stored = state.as_ref().and_then(|state| state.setting(&name(local)));
        let (text, mut known) = (
            stored.or_else(|| self.restored(local))?,
            self.last.lock().expect(UNPOISONED),
        );
        if known.0 != text {
            let read = serde_json::from_str::<Agreed>(text).inspect_err(
                |error| tracing::warn!(%error, "cannot read the cell's pg_hba.conf; this server's counts"),
            );
            let agreed = read.ok().map(|agreed| Agreed {
                digest: digest(&agreed.rules),
                ..agreed
            });
            *known = (text.to_owned(), agreed.map(Arc::new));
        }
        known.1.clone()
    }
}

/// Makes this node's rules those of its cell.
pub(super) async fn put(local: &Local, rules: &[Rule], is_local_only: bool) -> Result<(), Error> {
    let agreed = Agreed {
        by: local.shared.me.node,
        rules: rules.to_vec(),
        is_local_only,
        digest: 0,
    };
    let text = serde_json::to_string(&agreed).expect("it has no map");
    Ok(local.membership.put(&name(local), Some(&text)).await?)
}

pub(crate) fn agreed_text(local: &Local) -> Option<String> {
    Some(local.membership.state()?.setting(&name(local))?.to_owned())
}

/// Has the node with this data directory apply the rules of the cell that it is restored from.
///
/// # Errors
/// When the directory cannot be written.
pub fn restore_hba(data_dir: &Path, text: &str) -> std::io::Result<()> {
    files::replace(data_dir, RESTORED, 0o600, text.as_bytes())
}

fn name(local: &Local) -> String {
    format!("hba/{}", local.shared.cell())
}
