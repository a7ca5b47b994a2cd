//! What PostgreSQL offers by itself: hash partitions that are foreign tables.

use futures_util::future::try_join_all;

use super::workload::{REFERENCE, SHARDED};
use super::{CELLS, copy, run_on, start_plain};
use crate::plain::PlainServer;
use crate::run::Session;
use crate::sql;

pub(super) const OPTIONS: &str = "async_capable 'true', use_remote_estimate 'true', fetch_size '10000'";
const COORDINATOR: [&str; 4] = [
    "CREATE EXTENSION postgres_fdw",
    "ALTER SYSTEM SET enable_partitionwise_join = on",
    "ALTER SYSTEM SET enable_partitionwise_aggregate = on",
    "SELECT pg_reload_conf()",
];

/// The coordinator has the small tables, and each remote server a partition of the large ones.
#[derive(Debug)]
pub(super) struct Foreign {
    pub(super) coordinator: PlainServer,
    pub(super) remotes: Vec<PlainServer>,
}

impl Foreign {
    /// Starts the servers, and loads the generated rows.
    pub(super) async fn up(session: &Session<'_>) -> anyhow::Result<Foreign> {
        let remotes = try_join_all((0..CELLS).map(|index| remote(session, index))).await?;
        let coordinator = start_plain(&session.place("coordinator"), &session.server.bin).await?;
        let port = coordinator.port;
        run_on(port, &COORDINATOR).await?;
        for table in REFERENCE {
            run_on(port, &[table.create()]).await?;
            copy(session, port, table.name, "").await?;
            run_on(port, &table.create_indexes()).await?;
        }
        run_on(port, &["VACUUM (ANALYZE)"]).await?;
        run_on(port, &partitions(&remotes)).await?;
        Ok(Foreign { coordinator, remotes })
    }
}

/// Its table is partitioned like the coordinator's, so that it can tell its own rows while it loads.
async fn remote(session: &Session<'_>, index: usize) -> anyhow::Result<PlainServer> {
    let server = start_plain(&session.place(&format!("remote-{index}")), &session.server.bin).await?;
    for table in SHARDED {
        let (name, key) = (table.name, table.shard_key());
        let parent = format!("{} PARTITION BY HASH ({key})", table.create());
        run_on(
            server.port,
            &[parent, format!("CREATE TABLE {}", partition(name, index))],
        )
        .await?;
        let filter = format!("WHERE satisfies_hash_partition('{name}'::regclass, {CELLS}, {index}, {key})");
        copy(session, server.port, name, &filter).await?;
        run_on(server.port, &table.create_indexes()).await?;
    }
    run_on(server.port, &["VACUUM (ANALYZE)", "CHECKPOINT"]).await?;
    Ok(server)
}

fn partition(table: &str, index: usize) -> String {
    format!("{table}_{index} PARTITION OF {table} FOR VALUES WITH (MODULUS {CELLS}, REMAINDER {index})")
}

/// The statements that give the coordinator its large tables.
fn partitions(remotes: &[PlainServer]) -> Vec<String> {
    let mut statements = Vec::new();
    for (index, remote) in remotes.iter().enumerate() {
        let place = format!("host '127.0.0.1', port '{}', dbname '{}'", remote.port, sql::DATABASE);
        statements.push(format!(
            "CREATE SERVER remote_{index} FOREIGN DATA WRAPPER postgres_fdw OPTIONS ({place}, {OPTIONS});
             CREATE USER MAPPING FOR postgres SERVER remote_{index}"
        ));
    }
    for table in SHARDED {
        let (name, columns, key) = (table.name, table.columns, table.shard_key());
        statements.push(format!("CREATE TABLE {name} ({columns}) PARTITION BY HASH ({key})"));
        let create = |index| format!("CREATE FOREIGN TABLE {} SERVER remote_{index}", partition(name, index));
        statements.extend((0..remotes.len()).map(create));
        statements.push(format!("ANALYZE {name}"));
    }
    statements.push("CHECKPOINT".to_owned());
    statements
}
