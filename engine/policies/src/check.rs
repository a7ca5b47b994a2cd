//! Whether a policy can be in force on this node.

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::tables::catalog;
use synapse_engine_identity::NodeId;
use synapse_engine_replication::{Order, Policy};
use synapse_engine_setup::{Catalog, ReplicaIdentity, Table};
use tokio_postgres::Client;

/// The types whose sums are exact: `smallint`, `integer`, `bigint` and `numeric`, by their fixed OIDs.
const NUMBERS: [u32; 4] = [21, 23, 20, 1700];

/// What prevents `policy` from being in force for a table on this node. Empty if nothing does.
///
/// # Errors
/// When the server cannot be asked.
pub fn problems<'a>(
    shared: &'a Shared,
    schema: &'a str,
    name: &'a str,
    policy: &'a Policy,
) -> BoxFuture<'a, Result<Vec<String>, Error>> {
    Box::pin(async move {
        let catalog = catalog(shared).await?;
        let Some(table) = catalog.find(schema, name) else {
            return Ok(vec![missing(&catalog, schema, name)]);
        };
        let mut problems = of_table(table, policy);
        // Rows that it fetches for that must not hold additions to a new counter.
        problems.extend(
            shared
                .is_in_doubt()
                .then(|| "it may have void commits to undo; try again".to_owned()),
        );
        problems.extend(of_nodes(policy, &shared.nodes().into_iter().collect::<Vec<_>>()));
        let client = sql::connect(shared, "policy").await?;
        if policy.needs_old_rows() && table.replica_identity != ReplicaIdentity::Full {
            problems.extend(not_ours(&client, schema, name).await?);
        }
        if let Policy::Custom { function, .. } = policy {
            problems.extend(of_function(&client, function).await?);
        }
        Ok(problems)
    })
}

fn missing(catalog: &Catalog, schema: &str, name: &str) -> String {
    let left_out = catalog
        .why_not_replicated
        .iter()
        .find(|left| left.schema == schema && left.name == name);
    match left_out {
        Some(left) => format!("{schema}.{name} is not replicated: {}", left.reason),
        None => format!("there is no table {schema}.{name}"),
    }
}

/// What prevents the policy because of the table itself.
pub(crate) fn of_table(table: &Table, policy: &Policy) -> Vec<String> {
    let Some(key) = table.key() else {
        return vec![format!(
            "{}.{} has no key, so that its rows have no conflicts; hint: give it a primary key",
            table.schema, table.name
        )];
    };
    let of_counter = |name: &String| match table.column(name) {
        None => Some(format!("there is no column {name}")),
        Some(_) if key.columns.contains(name) => {
            Some(format!("column {name} is part of the key, and cannot be a counter"))
        }
        Some(column) if !NUMBERS.contains(&column.base.oid.0) => Some(format!(
            "column {name} is of type {}: counters are smallint, integer, bigint or numeric",
            column.type_name
        )),
        Some(_) => None,
    };
    policy.counters().iter().filter_map(of_counter).collect()
}

fn of_nodes(policy: &Policy, nodes: &[NodeId]) -> Vec<String> {
    let Policy::Order {
        order: Order::Priority(named),
        ..
    } = policy
    else {
        return Vec::new();
    };
    let unknown = named.iter().filter(|node| !nodes.contains(node));
    let all: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
    unknown
        .map(|node| format!("there is no node {node}; the nodes are {}", all.join(", ")))
        .collect()
}

/// The policy needs REPLICA IDENTITY FULL, which only the table's owner can set. Returns a problem if this node's role
/// can set it neither as owner nor through `synapse.on_tables`.
async fn not_ours(client: &Client, schema: &str, name: &str) -> Result<Option<String>, Error> {
    let sql = "SELECT pg_has_role(c.relowner, 'USAGE') OR coalesce(has_function_privilege(\
                        to_regprocedure('synapse.on_tables(text, text[], text[])'), 'EXECUTE'), false), \
                      current_user::text FROM pg_class c \
               JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = $1 AND c.relname = $2";
    let Some(row) = client.query_opt(sql, &[&schema, &name]).await? else {
        return Ok(None);
    };
    let (may, role): (bool, String) = (row.try_get(0)?, row.try_get(1)?);
    Ok((!may).then(|| {
        format!("the policy needs whole old rows, and role {role} does not own {schema}.{name}; hint: ALTER TABLE {schema}.{name} REPLICA IDENTITY FULL")
    }))
}

/// What prevents this node from using the function in a policy.
pub(crate) async fn of_function(client: &Client, function: &str) -> Result<Option<String>, Error> {
    let signature = format!("{function}(jsonb,jsonb,jsonb,jsonb)");
    let sql = "SELECT p.prorettype = 'jsonb'::regtype, has_function_privilege(p.oid, 'EXECUTE'), p.prokind = 'f' \
               FROM pg_proc p WHERE p.oid = to_regprocedure($1)";
    let Some(row) = client.query_opt(sql, &[&signature]).await? else {
        return Ok(Some(format!("there is no function {signature}")));
    };
    let (jsonb, may, plain): (bool, bool, bool) = (row.try_get(0)?, row.try_get(1)?, row.try_get(2)?);
    Ok(match (jsonb && plain, may) {
        (false, _) => Some(format!("{signature} does not return jsonb")),
        (true, false) => Some(format!("this node's role may not execute {signature}")),
        (true, true) => None,
    })
}

#[cfg(test)]
mod tests;
