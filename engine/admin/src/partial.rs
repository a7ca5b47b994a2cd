//! `table restore` reads one server and writes one. With several cells either may have only a part of the table.

use anyhow::ensure;
use tokio_postgres::Client;

/// A server may be of an earlier release, or no node. `cell restore` leaves the second schema in place of the first.
const KNOWS: &str = "SELECT EXISTS (SELECT FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace \
    WHERE nspname = 'synapse' AND proname = 'served'), to_regnamespace('synapse_restored') IS NOT NULL";
const LACKS_SHARDS: &str = "SELECT WHERE bit_count(synapse.served()) < length(synapse.served())";
const LACKED_SHARDS: &str = "SELECT FROM synapse_restored.state WHERE bit_count(serves) < length(serves)";
const IS_SHARDED: &str = "SELECT FROM synapse.table_kinds \
    WHERE kind = 'sharded' AND \"table\" = coalesce(pg_partition_root(to_regclass($1)), to_regclass($1))";
const BY_HAND: &str = "restore a server of each cell with pitr-restore, and copy the rows by hand";

/// What a server has of a table.
#[derive(PartialEq, Eq)]
enum Share {
    /// It has all shards, or knows none.
    All,
    /// The table is sharded, and other cells have shards.
    Part,
    /// Other cells have shards, and the table is not sharded. Unless it is a reference table, only `main` has its rows.
    AllOrNone,
    /// Other cells had shards, and `cell restore` has removed what says which tables are sharded.
    Unknown,
}

async fn share(server: &Client, table: &str) -> anyhow::Result<Share> {
    let knows = server.query_one(KNOWS, &[]).await?;
    if knows.get(1) && server.query_opt(LACKED_SHARDS, &[]).await?.is_some() {
        Ok(Share::Unknown)
    } else if !knows.get::<_, bool>(0) || server.query_opt(LACKS_SHARDS, &[]).await?.is_none() {
        Ok(Share::All)
    } else if server.query_opt(IS_SHARDED, &[&table]).await?.is_some() {
        Ok(Share::Part)
    } else {
        Ok(Share::AllOrNone)
    }
}

/// Of the server that is to be written. An endpoint answers for `main`.
pub(crate) async fn require_one_cell(live: &Client, table: &str) -> anyhow::Result<()> {
    ensure!(
        share(live, table).await? != Share::Part,
        "{table} is sharded, and other cells serve some of its shards; hint: {BY_HAND}"
    );
    Ok(())
}

/// Of the server that is to be read.
pub(crate) async fn require_all_old_rows(old: &Client, table: &str) -> anyhow::Result<()> {
    let any_row = format!("SELECT FROM {table} LIMIT 1");
    let (is_whole, hint) = match share(old, table).await? {
        Share::All => return Ok(()),
        Share::Part => (false, BY_HAND),
        Share::AllOrNone => (
            old.query_opt(&any_row, &[]).await?.is_some(),
            "unsharded tables are in the cell main, so use a server of that",
        ),
        Share::Unknown => (false, "use a server on which `cell restore` has not run"),
    };
    ensure!(
        is_whole,
        "the restored server is of one of several cells, and may lack rows of {table}; hint: {hint}"
    );
    Ok(())
}
