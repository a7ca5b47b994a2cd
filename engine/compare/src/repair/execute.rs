//! One repair transaction on this node's server: lock the rows, read them again on every node, write them, log them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::future::try_join_all;
use synapse_engine_context::error::AskError;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Act, Answer, RepairRows, RowKey, RowValues};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::tables::catalog;
use synapse_engine_identity::NodeId;
use synapse_engine_setup::Catalog;
use synapse_engine_statements::{Until, see_names};
use tokio_postgres::{Client, Transaction};

use super::record::{Record, record};
use super::{overwritten, statement, within};
use crate::verify::collect;
use crate::verify::compare::Readings;
use crate::verify::read;
use crate::verify::read::tables_with;

/// How long the other nodes may take to return their rows, while the rows are locked here.
const LOOK_MAX: Duration = Duration::from_secs(10);
/// The entries of the log go to the server whenever they have more bytes.
const LOG_BYTES_MAX: usize = 4 << 20;

/// Row values by node and key.
type Values = BTreeMap<NodeId, BTreeMap<RowKey, RowValues>>;

/// Repairs the rows in one transaction. Rows that are locked, or have changed since the comparison, are left out. If
/// the transaction fails, no row is repaired.
pub fn execute<'a>(shared: &'a Arc<Shared>, wanted: &'a RepairRows) -> BoxFuture<'a, Result<Answer, Error>> {
    Box::pin(async move {
        let (catalog, directory) = (catalog(shared).await?, tables_with(shared, &wanted.part).await?);
        let mut client = connect(shared).await?;
        let transaction = client.transaction().await?;
        sql::keep_shards(shared, transaction.client()).await?;
        let compared: BTreeMap<&RowKey, &Readings> =
            wanted.rows.iter().map(|(key, readings)| (key, readings)).collect();
        if let Some(table) = directory.get(&wanted.part.schema, &wanted.part.table) {
            see_names(&transaction, table, Until::Commit).await?;
        }
        let locked = lock(&transaction, wanted, &catalog).await?;
        let looked = tokio::time::timeout(LOOK_MAX, look(shared, &transaction, wanted, &catalog, locked)).await;
        let looked = looked.map_err(|_| Error::TryAgain("a node took too long to read its rows".to_owned()))??;
        let rows: Vec<RowKey> = looked
            .into_iter()
            .filter(|(key, readings)| compared.get(key) == Some(&readings))
            .map(|(key, _)| key)
            .collect();
        if !rows.is_empty() {
            let values = values(shared, &transaction, wanted, &catalog, &rows).await?;
            write(&transaction, wanted, &catalog, &rows).await?;
            note(shared, &transaction, wanted, &rows, &values).await?;
        }
        transaction.commit().await?;
        let (repaired, left) = (rows.len() as u64, (wanted.rows.len() - rows.len()) as u64);
        let table = format!("{}.{}", wanted.part.schema, wanted.part.table);
        tracing::info!(table, source = %wanted.source, act = ?wanted.act, repaired, left, "repaired rows");
        Ok(Answer::Repaired { repaired, left })
    })
}

async fn connect(shared: &Shared) -> Result<Client, Error> {
    let client = sql::connect(shared, "repair").await?;
    // Application triggers and foreign keys do not act on rows that are only written again; they do not at the peers
    // either. Row security is off because a policy that hides rows would leave them unrepaired. The session sets no
    // replication origin and writes no marker, so its transaction counts as a local one.
    client.batch_execute(sql::WITHOUT_TRIGGERS).await?;
    let row = client
        .query_one("SELECT to_regclass('synapse.repair_log') IS NOT NULL", &[])
        .await?;
    if row.try_get(0)? {
        return Ok(client);
    }
    Err(Error::Refused(
        "table synapse.repair_log is missing: this database was set up by an earlier version; hint: start synapsed once \
         as a superuser, or run the script for an administrator again"
            .to_owned(),
    ))
}

/// Locks the rows, and returns the keys of those that exist and could be locked.
async fn lock(transaction: &Transaction<'_>, wanted: &RepairRows, catalog: &Catalog) -> Result<Vec<RowKey>, Error> {
    let keys: Vec<RowKey> = wanted.rows.iter().map(|(key, _)| key.clone()).collect();
    let columns = read::by_column(&wanted.part, &keys)?;
    let sql = statement::lock(&wanted.part, catalog, wanted.act);
    let rows = transaction.query(&sql, &read::parameters(&columns)).await?;
    let width = read::key_width(&wanted.part);
    rows.iter().map(|row| read::key(row, width)).collect()
}

/// Reads rows that are locked here on every node. On this node the statement begins after the locks were taken, so it
/// sees the row versions that they protect.
async fn look(
    shared: &Arc<Shared>,
    transaction: &Transaction<'_>,
    wanted: &RepairRows,
    catalog: &Catalog,
    keys: Vec<RowKey>,
) -> Result<Vec<(RowKey, Readings)>, Error> {
    let others = wanted.nodes.iter().filter(|node| **node != shared.me.node);
    let others = others
        .map(|node| async { Ok::<_, AskError>((*node, collect::rows(shared, *node, &wanted.part, &keys).await?)) });
    let others: BTreeMap<NodeId, Readings> = try_join_all(others).await.map_err(Error::from)?.into_iter().collect();
    let own = within::readings(transaction, &wanted.part, catalog, &keys).await?;
    let nodes = wanted.nodes.iter().map(|node| others.get(node).unwrap_or(&own).clone());
    let rows = collect::by_key(nodes.collect(), keys.len());
    Ok(keys.into_iter().zip(rows).collect())
}

async fn values(
    shared: &Arc<Shared>,
    transaction: &Transaction<'_>,
    wanted: &RepairRows,
    catalog: &Catalog,
    keys: &[RowKey],
) -> Result<Values, Error> {
    let others = wanted.nodes.iter().filter(|node| **node != shared.me.node);
    let others = others
        .map(|node| async { Ok::<_, AskError>((*node, collect::values(shared, *node, &wanted.part, keys).await?)) });
    let others = tokio::time::timeout(LOOK_MAX, try_join_all(others)).await;
    let others = others.map_err(|_| Error::TryAgain("a node took too long to give its rows".to_owned()))?;
    let mut values: Values = others.map_err(Error::from)?.into_iter().collect();
    let own = within::values(transaction, &wanted.part, catalog, keys).await?;
    values.insert(shared.me.node, own);
    Ok(values)
}

async fn write(
    transaction: &Transaction<'_>,
    wanted: &RepairRows,
    catalog: &Catalog,
    keys: &[RowKey],
) -> Result<(), Error> {
    let part = &wanted.part;
    let sql = match wanted.act {
        Act::Delete => Some(statement::delete(part, catalog)),
        Act::Send => statement::send(part, catalog),
    };
    let name = format!("{}.{}", part.schema, part.table);
    let sql = sql.ok_or_else(|| {
        Error::Refused(format!(
            "{name} has no column that an UPDATE may set: all are generated; hint: delete and insert the row"
        ))
    })?;
    let columns = read::by_column(part, keys)?;
    let written = transaction.execute(&sql, &read::parameters(&columns)).await?;
    if written != keys.len() as u64 {
        return Err(Error::Refused(format!(
            "{written} of {} rows of {name} were written: an ENABLE ALWAYS trigger prevents the rest",
            keys.len()
        )));
    }
    Ok(())
}

async fn note(
    shared: &Arc<Shared>,
    transaction: &Transaction<'_>,
    wanted: &RepairRows,
    keys: &[RowKey],
    values: &Values,
) -> Result<(), Error> {
    let (part, me) = (&wanted.part, shared.me.node);
    let (mut records, mut bytes) = (Vec::new(), 0);
    for (at, key) in keys.iter().enumerate() {
        let of_node = |node: NodeId| values.get(&node).and_then(|rows| rows.get(key));
        let after = match wanted.act {
            Act::Delete => None,
            Act::Send => of_node(me),
        };
        let mut before = Vec::new();
        for node in wanted.nodes.iter().copied() {
            let mut row = of_node(node).cloned();
            if let Some(row) = &mut row {
                overwritten::complete(shared, node, part, row, after).await?;
            }
            before.push((node, row));
        }
        let before = Vec::from_iter(before.iter().map(|(node, row)| (*node, row.as_ref())));
        let record = record(part, key, &before, after);
        bytes += record.before.len();
        records.push(record);
        if bytes > LOG_BYTES_MAX || at + 1 == keys.len() {
            insert(transaction, me, wanted, &std::mem::take(&mut records)).await?;
            bytes = 0;
        }
    }
    Ok(())
}

async fn insert(
    transaction: &Transaction<'_>,
    me: NodeId,
    wanted: &RepairRows,
    records: &[Record],
) -> Result<(), Error> {
    let keys: Vec<&str> = records.iter().map(|record| record.key.as_str()).collect();
    let before: Vec<&str> = records.iter().map(|record| record.before.as_str()).collect();
    let after: Vec<Option<&str>> = records.iter().map(|record| record.after.as_deref()).collect();
    let table = format!("{}.{}", wanted.part.schema, wanted.part.table);
    transaction
        .execute(
            statement::LOG,
            &[&table, &wanted.source.as_str(), &me.as_str(), &keys, &before, &after],
        )
        .await?;
    Ok(())
}
