//! Three cells, against one cell without shards.

mod moves;
mod transactions;
mod work;

use std::path::PathBuf;

use anyhow::Context;
use tokio::process::Command;
use tokio_postgres::Client;

use crate::measure::Outcome;
use crate::ours::Ours;
use crate::run::Session;
use crate::sql;

const COLUMNS: &str = "(id int PRIMARY KEY, balance int NOT NULL, filler char(84) NOT NULL)";
const HISTORY: &str = "CREATE TABLE history (account int NOT NULL, delta int, id bigserial PRIMARY KEY)";
const SHARD: &str = "SELECT synapse.shard_table('accounts', 'id'), synapse.shard_table('loaded', 'id'),
    synapse.shard_table('history', 'account')";

/// Both clusters. They have the same tables and rows.
struct Bench<'a> {
    session: &'a Session<'a>,
    sharded: Ours,
    unsharded: Ours,
    rows: i32,
}

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let (mut outcome, rows) = (Outcome::default(), session.options.full_or_quick(3_000_000, 60_000));
    outcome.note(format!("Ours: three cells with {rows} accounts. Peer: one cell without shards, unless the case names another. Each cell has one node, so no commit waits for a quorum. All share the cores and one disk."));
    let bench = Bench {
        session,
        sharded: Ours::up_in_cells(session, &session.place("sharded"), 3, 1, Some("")).await?,
        unsharded: Ours::up_with(session, &session.place("unsharded"), 1, Some("")).await?,
        rows,
    };
    bench.fill().await?;
    work::by_key(&bench, 1, &mut outcome).await?;
    moves::idle(&bench, &mut outcome).await?;
    work::by_key(&bench, 2, &mut outcome).await?;
    moves::under_load(&bench, &mut outcome).await?;
    work::by_key(&bench, 3, &mut outcome).await?;
    transactions::commits(&bench, &mut outcome).await?;
    transactions::deadlocks(&bench, &mut outcome).await?;
    work::split_copy(&bench, &mut outcome).await?;
    bench.sharded.down(&session.raw, "sharded").await?;
    bench.unsharded.down(&session.raw, "unsharded").await?;
    Ok(outcome)
}

impl Bench<'_> {
    async fn fill(&self) -> anyhow::Result<()> {
        let table = |name| format!("CREATE TABLE {name} {COLUMNS}");
        let tables = [table("accounts"), table("loaded"), HISTORY.to_owned()];
        let client = endpoint(&self.sharded).await?;
        sql::run(&client, &tables).await?;
        sql::run(&client, &[SHARD]).await?;
        sql::run(&server(&self.unsharded, 0).await?, &tables).await?;
        for ours in [&self.sharded, &self.unsharded] {
            let client = server(ours, 0).await?;
            let rows = format!("INSERT INTO accounts SELECT generate_series(1, {}), 0, ''", self.rows);
            sql::run(&client, &[rows]).await?;
            settle(ours).await?;
        }
        Ok(())
    }

    /// A file that is removed with the sandbox.
    fn file(&self, name: &str) -> PathBuf {
        self.session.place("sharded").join(name)
    }

    /// A psql that runs one command on this port.
    fn psql(&self, port: u16, text: &str) -> Command {
        let mut psql = Command::new(self.session.server.bin.join("psql"));
        psql.args(["-X", "-h", "127.0.0.1", "-U", "postgres", "-p", &port.to_string()]);
        psql.args(["-c", text, sql::DATABASE]);
        psql
    }
}

/// A session on a node's own port.
async fn server(ours: &Ours, index: usize) -> anyhow::Result<Client> {
    sql::connect(ours.record_of(index)?.postgres_port, sql::DATABASE).await
}

pub(super) fn writer_port(ours: &Ours, index: usize) -> anyhow::Result<u16> {
    Ok(ours.record_of(index)?.endpoint_ports()[0])
}

/// A session through the first node's endpoint.
async fn endpoint(ours: &Ours) -> anyhow::Result<Client> {
    sql::connect(writer_port(ours, 0)?, sql::DATABASE).await
}

/// Waits until every daemon has read its server's WAL, so that no backlog falls into the next measurement.
pub(super) async fn settle(ours: &Ours) -> anyhow::Result<()> {
    for index in 0..ours.nodes().len() {
        let client = server(ours, index).await?;
        sql::run(&client, &["CHECKPOINT"]).await?;
        let end = sql::value(&client, "SELECT pg_current_wal_flush_lsn()::text").await?;
        let end = end.parse().ok().with_context(|| format!("{end} is no log position"))?;
        ours.wait_journalled_on(index, end).await?;
    }
    Ok(())
}
