//! Sets policies. The node whose name sorts first gives a policy its epoch, once every node has confirmed that the
//! policy can be in force there.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_apply::orphans::InvalidRule;
use synapse_engine_compare::wait::applied_everywhere;
use synapse_engine_context::error::AskError;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Request;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_identity::{Epoch, NodeId};
use synapse_engine_replication::{InvalidPolicy, Policy};
use synapse_engine_setup::Act;
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, Transaction};

use super::agree::{Setting, by_the_first, first, nothing_in_the_way};
use super::{PolicyChange, foreign_keys};

/// How long to wait for the lock on a table that somebody else writes to. Sessions that queue behind this request wait
/// as long.
const LOCK_TIMEOUT_MS: u32 = 3_000;
/// How long to wait until the policy is in force on every node. It gets there even if this time runs out.
const EVERYWHERE_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a policy was not set. In that case nothing has changed on any node.
#[derive(Debug, thiserror::Error)]
pub enum SetError {
    /// The text is not a policy.
    #[error(transparent)]
    Invalid(#[from] InvalidPolicy),
    /// The text is not a rule for foreign keys.
    #[error(transparent)]
    Rule(#[from] InvalidRule),
    /// A node is down.
    #[error(
        "{linked} of {configured} configured peers are linked; a {setting} is set while all nodes are up, so that it means the same everywhere"
    )]
    Missing {
        /// The kind of setting.
        setting: Setting,
        /// Peers with a link.
        linked: usize,
        /// Peers in the configuration.
        configured: usize,
    },
    /// A node did not answer.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// The setting cannot be in force on some node.
    #[error("the {setting} cannot take effect: {}", .problems.join("; "))]
    Problems {
        /// The kind of setting.
        setting: Setting,
        /// The problems in words, each after the names of the nodes that have it.
        problems: Vec<String>,
    },
    /// The node that assigns the epochs refused the setting.
    #[error("{node}: {why}")]
    Refused {
        /// The node.
        node: NodeId,
        /// The reason that it gave.
        why: String,
        /// The hint that it gave.
        hint: Option<String>,
    },
    /// The server of the node that writes the setting returned an error.
    #[error(transparent)]
    Failed(#[from] Error),
}

impl SetError {
    /// What would help.
    pub fn hint(&self) -> Option<&str> {
        match self {
            SetError::Missing { .. } => Some("`synapsectl status` shows who is missing"),
            SetError::Problems { setting, .. } => Some(match setting {
                Setting::Policy => "nothing has changed on any node",
                Setting::ForeignKeys => {
                    "nothing has changed on any node; the rule belongs to the table that refers, of a partitioned table to the whole of it"
                }
            }),
            SetError::Refused { hint, .. } => hint.as_deref(),
            SetError::Ask(_) => Some(AskError::HINT),
            SetError::Invalid(_) | SetError::Rule(_) | SetError::Failed(_) => None,
        }
    }
}

/// The setting that a table is to get.
pub enum PolicyRequest {
    /// Its conflict policy.
    Policy(String),
    /// The rule for its foreign keys.
    ForeignKeys(String),
}

/// Changes a setting of a table, and waits for a while until it is in force on every node. This works on any node of
/// `main`, whose settings the other cells follow.
pub fn set_and_wait<'a>(
    shared: &'a Arc<Shared>,
    schema: &'a str,
    table: &'a str,
    wanted: PolicyRequest,
) -> BoxFuture<'a, Result<PolicyChange, SetError>> {
    if shared.cell().is_main() {
        return set_in_cell(shared, schema, table, wanted);
    }
    Box::pin(std::future::ready(Err(SetError::Refused {
        node: shared.me.node,
        why: format!("cell {} follows the policies of main", shared.cell()),
        hint: Some("set it on a node of main".to_owned()),
    })))
}

/// The same in any cell.
pub fn set_in_cell<'a>(
    shared: &'a Arc<Shared>,
    schema: &'a str,
    table: &'a str,
    wanted: PolicyRequest,
) -> BoxFuture<'a, Result<PolicyChange, SetError>> {
    Box::pin(async move {
        let (epoch, policy, foreign_keys) = match wanted {
            PolicyRequest::Policy(policy) => (set(shared, schema, table, &policy).await?, Some(policy), None),
            PolicyRequest::ForeignKeys(rule) => {
                let epoch = foreign_keys::set(shared, schema, table, &rule).await?;
                (epoch, None, Some(rule))
            }
        };
        let everywhere = applied_everywhere(shared, first(shared), EVERYWHERE_TIMEOUT).await;
        Ok(PolicyChange {
            table: format!("{schema}.{table}"),
            policy,
            foreign_keys,
            epoch: epoch.0,
            everywhere,
        })
    })
}

/// Sets the policy of a table. This works on any node.
async fn set(shared: &Arc<Shared>, schema: &str, table: &str, policy: &str) -> Result<Epoch, SetError> {
    let policy: Policy = policy.parse()?;
    let request = Request::SetPolicy {
        schema: schema.to_owned(),
        table: table.to_owned(),
        policy: policy.to_string(),
    };
    by_the_first(shared, Setting::Policy, request, give(shared, schema, table, &policy)).await
}

/// Sets the policy of a table on the node whose name sorts first. Other nodes ask that node.
pub fn give<'a>(
    shared: &'a Arc<Shared>,
    schema: &'a str,
    table: &'a str,
    policy: &'a Policy,
) -> BoxFuture<'a, Result<Epoch, SetError>> {
    Box::pin(async move {
        // One setting at a time, because each epoch follows the one before.
        let _turn = shared.setting.lock().await;
        let check = Request::CheckPolicy {
            schema: schema.to_owned(),
            table: table.to_owned(),
            policy: policy.to_string(),
        };
        nothing_in_the_way(shared, Setting::Policy, &check).await?;
        let mut client = sql::connect(shared, "policy").await?;
        let epoch = write(&mut client, schema, table, policy).await?;
        tracing::info!(schema, table, %policy, epoch = epoch.0, "set a conflict policy");
        Ok(epoch)
    })
}

/// Writes the policy in one ordinary transaction of this node, which replicates like any other.
async fn write(client: &mut Client, schema: &str, table: &str, policy: &Policy) -> Result<Epoch, Error> {
    let transaction = lock_policies(client).await?;
    if policy.needs_old_rows() {
        let there = "SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                     WHERE n.nspname = $1 AND c.relname = $2 AND c.relreplident <> 'f'";
        if transaction.query_opt(there, &[&schema, &table]).await?.is_some() {
            let tables = [(schema.to_owned(), table.to_owned())];
            synapse_engine_setup::act_on(&transaction, Act::SendOldRows, &tables).await?;
        }
    }
    let sql = "INSERT INTO synapse.policies (epoch, schema_name, table_name, policy) \
               SELECT coalesce(max(epoch), 0) + 1, $1, $2, $3 FROM synapse.policies RETURNING epoch";
    commit(transaction, sql, &[&schema, &table, &policy.to_string()]).await
}

/// Begins the transaction that writes a setting.
pub(super) async fn lock_policies(client: &mut Client) -> Result<Transaction<'_>, Error> {
    let transaction = client.transaction().await?;
    let settings = format!(
        "SET LOCAL synchronous_commit = local; SET LOCAL lock_timeout = {LOCK_TIMEOUT_MS}; \
         LOCK TABLE synapse.policies IN SHARE ROW EXCLUSIVE MODE"
    );
    transaction.batch_execute(&settings).await?;
    Ok(transaction)
}

/// Ends that transaction with `insert`, which returns the setting's epoch.
pub(super) async fn commit(
    transaction: Transaction<'_>,
    insert: &str,
    values: &[&(dyn ToSql + Sync)],
) -> Result<Epoch, Error> {
    let epoch: i32 = transaction.query_one(insert, values).await?.try_get(0)?;
    transaction.commit().await?;
    Ok(Epoch(u32::try_from(epoch).unwrap_or(u32::MAX)))
}
