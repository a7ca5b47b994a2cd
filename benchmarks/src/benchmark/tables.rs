//! A transaction that writes a few rows into each of many tables, as a migration or an import does if each tenant has a
//! schema.

use std::time::Instant;

use crate::cluster::{self, Cluster};
use crate::measure::{Metric, Outcome, millis};
use crate::run::{Session, say};
use crate::sql;

const ARRIVES: Metric = Metric::lower("commit to visible", "ms").at_most(1.0);
/// Rows in each table.
const ROWS: u32 = 20;
/// How many tables one transaction creates. Each takes an entry in the server's lock table until the transaction ends.
const MADE_AT_ONCE: u32 = 100;

pub(super) async fn measure(session: &Session<'_>) -> anyhow::Result<Outcome> {
    let mut outcome = Outcome::default();
    let mut clusters = cluster::both(session, 2, 1, &mut outcome).await?;
    let count = session.options.full_or_quick(2_000_u32, 300);
    for cluster in &clusters {
        make(session, cluster, count).await?;
    }
    outcome.note(format!(
        "{count} tables with a key and two columns. One transaction on the first node inserts {ROWS} rows into each; the next one \
         updates all of them. Each is timed from the return of its commit to the moment in which the second node shows it."
    ));
    for round in 0..session.options.rounds() {
        for cluster in cluster::in_order(session, &mut clusters, round) {
            let side = cluster.side();
            say(&format!("  round {}, {}", round + 1, side.name()));
            let client = sql::connect(cluster.source()?.port, sql::DATABASE).await?;
            for (case, statement) in [
                (
                    "insert",
                    format!("INSERT INTO %I SELECT i, {round}, i::text FROM generate_series(1, {ROWS}) i"),
                ),
                ("update", "UPDATE %I SET v = v + 1".to_owned()),
            ] {
                sql::run(&client, &[each(count, &statement)]).await?;
                let committed = Instant::now();
                cluster.catch_up().await?;
                outcome.add(case, ARRIVES, side, millis(committed.elapsed()));
            }
            sql::run(&client, &[each(count, "DELETE FROM %I")]).await?;
            cluster.catch_up().await?;
            cluster.tidy().await?;
        }
    }
    Ok(outcome)
}

async fn make(session: &Session<'_>, cluster: &Cluster, count: u32) -> anyhow::Result<()> {
    say(&format!("  making {count} tables, {}", cluster.side().name()));
    for node in cluster.ddl_nodes() {
        let client = sql::connect(node.port, sql::DATABASE).await?;
        for first in (0..count).step_by(MADE_AT_ONCE as usize) {
            let last = (first + MADE_AT_ONCE).min(count);
            let make = "CREATE TABLE %I (id int PRIMARY KEY, v int, a text)";
            sql::run(&client, &[between(first, last, make)]).await?;
        }
    }
    cluster.learn_tables(session, "tables").await
}

/// Runs the statement once for each table, in one transaction.
fn each(count: u32, statement: &str) -> String {
    between(0, count, statement)
}

fn between(first: u32, last: u32, statement: &str) -> String {
    format!(
        "DO $$ BEGIN FOR i IN {first}..{last} - 1 LOOP EXECUTE format('{statement}', 'tenant_' || i); END LOOP; END $$"
    )
}
