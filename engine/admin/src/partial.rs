//! A server that a restore reads or writes may have only a part of a table: as one of several cells, or as a node that is
//! being copied.

use anyhow::{Context, ensure};
use synapse_engine_context::sql::Server;
use synapse_wal_client::Dsn;
use tokio_postgres::Client;

/// A server may be of an earlier release, or no node. `cell restore` leaves the second schema in place of the first.
const KNOWS: &str = "SELECT EXISTS (SELECT FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace \
    WHERE nspname = 'synapse' AND proname = 'served'), to_regnamespace('synapse_restored') IS NOT NULL";
const LACKS_SHARDS: &str = "SELECT WHERE bit_count(synapse.served()) < length(synapse.served())";
const LACKED_SHARDS: &str = "SELECT FROM synapse_restored.state WHERE bit_count(serves) < length(serves)";
const IS_SHARDED: &str = "SELECT FROM synapse.table_kinds \
    WHERE kind = 'sharded' AND \"table\" = coalesce(pg_partition_root(to_regclass($1)), to_regclass($1))";
const IS_ONE_OF_CELLS: &str = "SELECT WHERE synapse.other_cells() <> '{}'";
const SAYS_IF_WHOLE: &str = "SELECT FROM pg_proc JOIN pg_namespace n ON n.oid = pronamespace \
    WHERE nspname = 'synapse' AND proname = 'is_whole'";

/// What a server has of a table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Share {
    /// It has all shards, or knows none.
    All,
    /// The table is sharded, and this is an endpoint of several cells.
    Routed,
    /// The table is sharded, and other cells have shards.
    Part,
    /// Other cells have shards, and the table is not sharded. Unless it is a reference table, only `main` has its rows.
    AllOrNone,
    /// Other cells had shards, and `cell restore` has removed what says which tables are sharded.
    Unknown,
}

/// An endpoint keeps the option `synapse.pool` to itself, and a server takes it for a setting.
pub(crate) async fn is_endpoint(dsn: &Dsn) -> anyhow::Result<bool> {
    let Server { mut config, tls } = Server::of(dsn)?;
    config.options(format!(
        "{} -c synapse.pool=session",
        config.get_options().unwrap_or_default()
    ));
    let (client, connection) = config
        .connect(tls)
        .await
        .with_context(|| format!("cannot connect to {dsn}"))?;
    tokio::spawn(connection);
    let is_unset = "SELECT current_setting('synapse.pool', true) IS NULL";
    Ok(client.query_one(is_unset, &[]).await?.try_get(0)?)
}

/// Fails for a server that was being copied from a peer. Each of its tables may be empty, or of another moment.
pub(crate) async fn require_whole(server: &Client) -> anyhow::Result<()> {
    if server.query_opt(SAYS_IF_WHOLE, &[]).await?.is_some() {
        ensure!(
            server
                .query_one("SELECT synapse.is_whole()", &[])
                .await?
                .get::<_, bool>(0),
            "at that moment this node was being copied from a peer, so it lacks rows; hint: use the archive of another node \
             (--folder), or a moment before or after that copy"
        );
    }
    Ok(())
}

pub(crate) async fn share(server: &Client, is_endpoint: bool, table: &str) -> anyhow::Result<Share> {
    let knows = server.query_one(KNOWS, &[]).await?;
    let holds = async |sql| anyhow::Ok(server.query_opt(sql, &[]).await?.is_some());
    if knows.get(1) && holds(LACKED_SHARDS).await? {
        return Ok(Share::Unknown);
    } else if !knows.get::<_, bool>(0) {
        return Ok(Share::All);
    }
    let is_sharded = server.query_opt(IS_SHARDED, &[&table]).await?.is_some();
    Ok(match (holds(LACKS_SHARDS).await?, is_sharded) {
        (_, true) if is_endpoint && holds(IS_ONE_OF_CELLS).await? => Share::Routed,
        (false, _) => Share::All,
        (true, true) => Share::Part,
        (true, false) => Share::AllOrNone,
    })
}

/// Of the server that is to be written. An endpoint answers for `main`.
pub(crate) async fn require_all_rows(live: &Client, is_endpoint: bool, table: &str) -> anyhow::Result<Share> {
    let share = share(live, is_endpoint, table).await?;
    ensure!(
        share != Share::Part,
        "{table} is sharded, and other cells serve some of its shards; hint: name the writer port of an endpoint in --dsn"
    );
    Ok(share)
}

/// Of the only server that is read.
pub(crate) async fn require_all_old_rows(old: &Client, is_endpoint: bool, table: &str) -> anyhow::Result<()> {
    let any_row = format!("SELECT FROM {table} LIMIT 1");
    let (is_whole, hint) = match share(old, is_endpoint, table).await? {
        Share::All | Share::Routed => return Ok(()),
        Share::Part => (
            false,
            "leave --from out, and give --at a moment after the first restore point of all cells",
        ),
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
