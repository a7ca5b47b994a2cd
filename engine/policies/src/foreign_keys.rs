//! The rules for foreign keys. They are set like policies and stored in the same rows. The kernel reads only the
//! policies from these rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_apply::orphans::{self, Rule};
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Request;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_identity::Epoch;
use synapse_engine_replication::Policy;
use tokio_postgres::Client;

use super::agree::{Setting, by_the_first, nothing_in_the_way};
use super::set::{SetError, commit, lock_policies};

/// The rule of each table, by schema and name.
pub type Rules = BTreeMap<(String, String), Rule>;

/// Sets the rule of a table. This works on any node.
pub async fn set(shared: &Arc<Shared>, schema: &str, table: &str, rule: &str) -> Result<Epoch, SetError> {
    let rule: Rule = rule.parse()?;
    let request = Request::SetForeignKeys {
        schema: schema.to_owned(),
        table: table.to_owned(),
        rule: rule.to_string(),
    };
    by_the_first(shared, Setting::ForeignKeys, request, give(shared, schema, table, rule)).await
}

/// Sets the rule of a table on the node whose name sorts first. Other nodes ask that node.
pub fn give<'a>(
    shared: &'a Arc<Shared>,
    schema: &'a str,
    table: &'a str,
    rule: Rule,
) -> BoxFuture<'a, Result<Epoch, SetError>> {
    Box::pin(async move {
        // One setting at a time, because each epoch follows the one before.
        let _turn = shared.setting.lock().await;
        let check = Request::CheckForeignKeys {
            schema: schema.to_owned(),
            table: table.to_owned(),
        };
        nothing_in_the_way(shared, Setting::ForeignKeys, &check).await?;
        let mut client = sql::connect(shared, "policy").await?;
        let epoch = write(&mut client, schema, table, rule).await?;
        tracing::info!(schema, table, %rule, epoch = epoch.0, "set a rule for foreign keys");
        Ok(epoch)
    })
}

/// What prevents a rule for a table on this node. Empty if nothing does.
///
/// # Errors
/// When the server cannot be asked.
pub fn problems<'a>(shared: &'a Shared, schema: &'a str, table: &'a str) -> BoxFuture<'a, Result<Vec<String>, Error>> {
    Box::pin(async move {
        let client = sql::connect(shared, "policy").await?;
        let keys = orphans::read(&client).await?;
        let has_keys =
            |key: &synapse_engine_statements::ForeignKey| key.child.schema == schema && key.child.name == table;
        Ok(match keys.all().iter().any(has_keys) {
            true => Vec::new(),
            false => vec![format!("there is no table {schema}.{table} with a foreign key")],
        })
    })
}

/// The rule of each table that holds rows with foreign keys. Of a partitioned table these are the partitions.
///
/// # Errors
/// When the server cannot be asked.
pub fn rules<'a>(shared: &'a Shared) -> BoxFuture<'a, Result<Rules, Error>> {
    Box::pin(async move {
        let client = sql::connect(shared, "policy").await?;
        let keys = orphans::read(&client).await?;
        let mut rules = BTreeMap::new();
        for key in keys.all() {
            let rule = orphans::in_force(&client, &key.child.schema, &key.child.name).await?;
            rules.extend(key.child.leaves.iter().map(|leaf| (leaf.clone(), rule)));
        }
        Ok(rules)
    })
}

/// Writes the rule in one ordinary transaction of this node, which replicates like any other.
async fn write(client: &mut Client, schema: &str, table: &str, rule: Rule) -> Result<Epoch, Error> {
    let transaction = lock_policies(client).await?;
    let sql = "INSERT INTO synapse.policies (epoch, schema_name, table_name, policy, foreign_keys) \
               SELECT coalesce(max(epoch), 0) + 1, $1, $2, coalesce((SELECT policy FROM synapse.policies \
               WHERE schema_name = $1 AND table_name = $2 ORDER BY epoch DESC LIMIT 1), $3), $4 \
               FROM synapse.policies RETURNING epoch";
    let default = Policy::default().to_string();
    commit(transaction, sql, &[&schema, &table, &default, &rule.name()]).await
}
