//! The other cells follow the conflict policies of `main`, and its rules for foreign keys.
//!
//! Each writer compares regularly. So a cell that was down, or is added later, needs no further step.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_identity::CellName;
use synapse_engine_policies::set::{PolicyRequest, set_in_cell};
use tokio::time::sleep;

use crate::error::Error;
use crate::messages::OfWriter;
use crate::node::Node;
use crate::writers::ASK_TIMEOUT;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const IS_ADDED: &str = "SELECT synapse.other_cells() <> '{}'";
const LATEST: &str = "SELECT schema_name, table_name, (array_agg(policy ORDER BY epoch DESC))[1], \
        (array_agg(foreign_keys ORDER BY epoch DESC) FILTER (WHERE foreign_keys IS NOT NULL))[1] \
    FROM synapse.policies JOIN pg_class c ON relname = table_name JOIN pg_namespace n ON (n.oid, nspname) = (relnamespace, schema_name) \
    GROUP BY 1, 2";

/// By schema and table: the policy, and the rule for foreign keys.
pub(crate) type Policies = BTreeMap<(String, String), (String, Option<String>)>;

/// Keeps this cell's policies equal to those of `main`.
#[derive(Debug, Default)]
pub(crate) struct PolicyFollower {
    /// Why this cell lacks a policy of `main`.
    failure: Mutex<Option<String>>,
}

impl PolicyFollower {
    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.lock().expect(UNPOISONED).clone()
    }

    pub(crate) async fn run(&self, node: &Node) {
        loop {
            sleep(POLL_INTERVAL).await;
            // Whether `main` answers is told elsewhere.
            let asked = node.ask_writer(CellName::MAIN, OfWriter::Policies, ASK_TIMEOUT).await;
            if let Ok(wanted) = asked {
                let why = take_policies(node, wanted).await.err().map(|error| error.to_string());
                *self.failure.lock().expect(UNPOISONED) = why;
            }
        }
    }
}

pub(crate) async fn read(node: &Node) -> Result<Policies, Error> {
    let rows = node.rows(LATEST, &[]).await?;
    let entry =
        |row: &tokio_postgres::Row| Ok(((row.try_get(0)?, row.try_get(1)?), (row.try_get(2)?, row.try_get(3)?)));
    rows.iter().map(entry).collect()
}

async fn take_policies(node: &Node, wanted: Policies) -> Result<(), Error> {
    if wanted.is_empty() || !node.value::<bool>(IS_ADDED, &[]).await? {
        return Ok(());
    }
    let own = read(node).await?;
    for (name, (policy, rule)) in wanted {
        let (own_policy, own_rule) = own
            .get(&name)
            .map_or((None, None), |(policy, rule)| (Some(policy), rule.as_ref()));
        let policy = Some(policy)
            .filter(|policy| Some(policy) != own_policy)
            .map(PolicyRequest::Policy);
        let rule = rule
            .filter(|rule| Some(rule) != own_rule)
            .map(PolicyRequest::ForeignKeys);
        for request in policy.into_iter().chain(rule) {
            let set = set_in_cell(&node.shared, &name.0, &name.1, request).await;
            set.map_err(|error| Error::Policy {
                schema: name.0.clone(),
                table: name.1.clone(),
                error: Box::new(error),
            })?;
        }
    }
    Ok(())
}
