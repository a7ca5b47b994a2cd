//! The rules of a cell, which the metadata log keeps. This is the law **a new writer admits the same clients**.
//!
//! They change when the writer's file does, or when a node becomes the writer whose file had them and was changed since. A
//! file that never had them, like that of a node that has joined, or that has missed their last change, does not count.

use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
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

/// The last text of the metadata log, and what it says.
#[derive(Debug, Default)]
pub(super) struct Cache(Mutex<(String, Option<Arc<Agreed>>)>);

impl Cache {
    pub(super) fn get(&self, local: &Local) -> Option<Arc<Agreed>> {
        let state = local.membership.state()?;
        let (text, mut known) = (state.setting(&name(local))?, self.0.lock().expect(UNPOISONED));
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

fn name(local: &Local) -> String {
    format!("hba/{}", local.shared.cell())
}
