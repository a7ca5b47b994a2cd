//! Statements that need three cells, against one server and against partitions over `postgres_fdw`.

mod cost;
mod foreign;
mod lookup;
mod tpch;
mod vectors;
mod workload;

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};

use anyhow::Context;
use synapse_engine_sandbox::Server;
use tokio::process::Command;
use tokio_postgres::Client;

use crate::measure::Outcome;
use crate::ours::{Ours, synapsectl};
use crate::plain::PlainServer;
use crate::run::Session;
use crate::sql;

const CELLS: usize = 3;
/// `main` keeps the first third of the shards.
const MOVES: [(&str, &str); 2] = [("85-169", "b"), ("170-255", "c")];
/// For every server. All share the cores, so none works in parallel. Compiling begins at a fixed cost of a plan, which
/// a third of the rows may stay below.
const SETTINGS: [&str; 6] = [
    "ALTER SYSTEM SET max_parallel_workers_per_gather = 0",
    "ALTER SYSTEM SET max_parallel_maintenance_workers = 0",
    "ALTER SYSTEM SET jit = off",
    "ALTER SYSTEM SET work_mem = '64MB'",
    "ALTER SYSTEM SET maintenance_work_mem = '512MB'",
    "SELECT pg_reload_conf()",
];

/// Three cells and one plain server, of one version.
struct Bench<'a> {
    session: &'a Session<'a>,
    label: &'static str,
    ours: Ours,
    plain: PlainServer,
}

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let with_vectors = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.servers/vector/bin");
    let with_vectors =
        Server::in_dir(&with_vectors).context("no server with pgvector; hint: run .ci/prerequisites test")?;
    let mut outcome = Outcome::default();
    outcome.note("Ours: three cells of one node each, through the endpoint of `main`. Peer: one plain server, unless the case names another. All share the cores and one disk. Parallel query and JIT are off, and `work_mem` is 64 MB.");
    outcome.note(cost::METHOD);
    std::fs::create_dir(session.place("rows")).context("cannot create a directory for the rows")?;

    let bench = Bench::up(session, &session.server.bin, "tables").await?;
    tpch::measure(&bench, &mut outcome).await?;
    lookup::measure(&bench, &mut outcome).await?;
    bench.down().await?;

    outcome.note(format!("The vectors are on PostgreSQL {}.", with_vectors.version));
    let bench = Bench::up(session, &with_vectors.bin, "vectors").await?;
    vectors::measure(&bench, &mut outcome).await?;
    bench.down().await?;
    Ok(outcome)
}

impl<'a> Bench<'a> {
    async fn up(session: &'a Session<'a>, bin: &Path, label: &'static str) -> anyhow::Result<Bench<'a>> {
        let ours = Ours::up_on(session, bin, &session.place(label), CELLS, 1, Some("")).await?;
        for node in ours.nodes() {
            run_on(node.port, &SETTINGS).await?;
        }
        let plain = start_plain(&session.place(&format!("{label}-plain")), bin).await?;
        Ok(Bench {
            session,
            label,
            ours,
            plain,
        })
    }

    async fn down(self) -> anyhow::Result<()> {
        self.ours
            .down(&self.session.raw, &format!("queries-{}", self.label))
            .await
    }

    fn endpoint_port(&self) -> anyhow::Result<u16> {
        self.ours.writer_port(0)
    }

    /// A session through the endpoint, and one of the plain server.
    async fn clients(&self) -> anyhow::Result<[Client; 2]> {
        let ours = sql::connect(self.endpoint_port()?, sql::DATABASE).await?;
        Ok([ours, sql::connect(self.plain.port, sql::DATABASE).await?])
    }

    async fn run_on_both(&self, statements: &[impl AsRef<str>]) -> anyhow::Result<()> {
        tokio::try_join!(
            run_on(self.endpoint_port()?, statements),
            run_on(self.plain.port, statements)
        )?;
        Ok(())
    }

    /// Gives each cell its shards. That is quick while the tables are empty.
    async fn spread(&self) -> anyhow::Result<()> {
        for (shards, to) in MOVES {
            let arguments = ["shard", "move", shards, "--to", to, "--confirm"];
            let mut command = synapsectl(self.session, &self.ours.record_of(0)?.config, &arguments);
            let name = format!("queries-{}-move-{to}", self.label);
            self.session.raw.run(&name, &mut command).await?;
        }
        Ok(())
    }

    /// Loads the rows that [`write_rows`] has written.
    async fn load(&self, table: &str) -> anyhow::Result<()> {
        let into = |port| copy(self.session, port, table, "");
        tokio::try_join!(into(self.endpoint_port()?), into(self.plain.port))?;
        Ok(())
    }

    /// Leaves nothing of a load for the measurements.
    async fn settle(&self) -> anyhow::Result<()> {
        for node in self.ours.nodes() {
            run_on(node.port, &["VACUUM (ANALYZE)"]).await?;
        }
        run_on(self.plain.port, &["VACUUM (ANALYZE)", "CHECKPOINT"]).await?;
        self.ours.settle().await
    }
}

async fn start_plain(place: &Path, bin: &Path) -> anyhow::Result<PlainServer> {
    let server = PlainServer::start(place, bin).await?;
    run_on(server.port, &SETTINGS).await?;
    Ok(server)
}

async fn run_on(port: u16, statements: &[impl AsRef<str>]) -> anyhow::Result<()> {
    sql::run(&sql::connect(port, sql::DATABASE).await?, statements).await
}

fn file_of(session: &Session<'_>, table: &str) -> PathBuf {
    session.place("rows").join(table)
}

/// A row has `|` between its values, and may have one at its end.
fn write_rows(session: &Session<'_>, table: &str, rows: impl IntoIterator<Item: ToString>) -> anyhow::Result<()> {
    let path = file_of(session, table);
    let mut file = BufWriter::new(File::create(&path).with_context(|| format!("cannot create {}", path.display()))?);
    for row in rows {
        let row = row.to_string();
        writeln!(file, "{}", row.trim_end_matches('|'))?;
    }
    Ok(file.flush()?)
}

/// Loads the written rows of a table. `filter` is a `WHERE` clause, or empty.
async fn copy(session: &Session<'_>, port: u16, table: &str, filter: &str) -> anyhow::Result<()> {
    let file = file_of(session, table);
    let text = format!("\\copy {table} FROM '{}' (DELIMITER '|') {filter}", file.display());
    let mut psql = Command::new(session.server.bin.join("psql"));
    psql.args(["-X", "-h", "127.0.0.1", "-U", "postgres", "-p", &port.to_string()]);
    psql.args(["-c", &text, sql::DATABASE]);
    session
        .raw
        .run(&format!("queries-copy-{table}-{port}"), &mut psql)
        .await?;
    Ok(())
}
