//! Texts with several statements, migrations, queues and `WITH` queries that write.

use std::cell::Cell;

use futures_util::future::join_all;
use synapse_wal_testing::cases;

use super::ids::three_cells;
use super::routes::transcript;
use crate::cluster::{Cluster, Server};
use crate::dumps::{run, uri};
use crate::has;

const SHARD: &str = "SELECT synapse.shard_table('org', 'id'), synapse.shard_table('team', 'id'), synapse.reference_table('plan'); \
    SELECT synapse.shard_table(it, 'org') FROM unnest('{project, task, late, job, tally}'::regclass[]) AS it; \
    SELECT synapse.shard_child('remark', 'task')";
const TABLES: &str = include_str!("ordinary.sql");
const CONTENTS: &str = "SELECT code, t.*, body, count FROM project p JOIN task t ON project = p.id JOIN remark ON task = t.id, loads \
    ORDER BY t.id";
const FILL: &str = "DELETE FROM job; INSERT INTO job SELECT i, 1 + i % 3 FROM generate_series(1, 120) AS i";

#[tokio::test]
async fn scripts_migrations_queues_and_writing_with_are_as_on_one_server() {
    let cluster = three_cells(TABLES, SHARD).await;
    let wrong = transcript(&cluster, include_str!("ordinary.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        a_queue_locks_only_the_rows_that_it_gives(&cluster),
        each_job_runs_once_while_shards_move(&cluster),
        dynamic_sql_is_refused_where_scans_are_not_counted(&cluster)
    );
    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");
}

#[tokio::test]
async fn a_new_node_waits_for_a_view_of_all_cells_and_a_dump_replaces_sharded_tables() {
    let mut cluster = three_cells(TABLES, SHARD).await;
    let mut client = cluster.client("n1").await;
    client.value("INSERT INTO remark SELECT id, title FROM task").await;
    client
        .value("CREATE MATERIALIZED VIEW loads AS SELECT count(*) FROM remark")
        .await;
    cluster.add_to("main", "n2", Server::Own).await;
    let schema = run("pg_dump", &["--schema-only", &uri(cluster.port("n1"), "app")]).await;
    cluster.sql_alone("n2", &schema).await;
    cluster.until_status("n2", "warnings", "loads").await;
    has(
        &cluster.try_sql("n2", "TABLE loads").await.unwrap_err().to_string(),
        "not been populated",
    );
    cluster.until_mode("replicate").await;
    let mut client = cluster.client("n1").await;
    client.value("REFRESH MATERIALIZED VIEW loads").await;
    cluster
        .until_value("n2", "SELECT ispopulated FROM pg_matviews", "t")
        .await;
    assert_eq!(cluster.number("n2", "TABLE loads").await, 12);

    let (database, file) = (uri(cluster.port("n1"), "app"), cluster.dir().join("dump"));
    let (file, before) = (file.to_str().unwrap(), client.query(CONTENTS).await);
    run("pg_dump", &["-Fc", "-f", file, &database]).await;
    client.value("DELETE FROM project WHERE org <> 2").await;
    run("pg_restore", &["--clean", "-d", &database, file]).await;
    assert_eq!(client.query(CONTENTS).await, before);
    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");
}

async fn a_queue_locks_only_the_rows_that_it_gives(cluster: &Cluster) {
    cluster.client("n1").await.value(FILL).await;
    let mut workers = Vec::new();
    for job in 1..=5 {
        let mut worker = cluster.client("n1").await;
        worker.value("BEGIN").await;
        let next = "SELECT id FROM job ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
        assert_eq!(worker.value(next).await, job.to_string());
        workers.push(worker);
    }
    // Without SKIP LOCKED it waits for the first row, and tests it again.
    let mut waiter = cluster.client("n1").await;
    let first = "SELECT id FROM job WHERE runs = 0 AND id <> ALL ('{2,3,4,5}') ORDER BY id LIMIT 1 FOR UPDATE";
    workers[0].value("UPDATE job SET runs = 1 WHERE id = 1").await;
    let (found, _) = tokio::join!(waiter.value(first), workers[0].value("COMMIT"));
    assert_eq!(found, "6");
    for worker in &mut workers[1..] {
        worker.value("ROLLBACK").await;
    }
}

/// Only the server's counters show what dynamic SQL has read.
async fn dynamic_sql_is_refused_where_scans_are_not_counted(cluster: &Cluster) {
    cluster.sql_all("GRANT SET ON PARAMETER track_counts TO app").await;
    let script = "Q SET track_counts = off|Q DO $$ BEGIN EXECUTE 'TABLE job'; END $$";
    let mut client = cluster.client("n1").await;
    has(&client.run(script).await, "E0A000");
    client
        .value("COMMENT ON TABLE job IS 'A schema change needs no counters of the session'")
        .await;
}

async fn each_job_runs_once_while_shards_move(cluster: &Cluster) {
    cluster.client("n1").await.value(FILL).await;
    let (is_done, taken) = (Cell::new(false), Cell::new(0));
    let moves = async {
        for (org, cell) in [(1, "c"), (3, "main"), (2, "b")] {
            let shard = cluster
                .value("b1", &format!("SELECT synapse.shard_of({org})"))
                .await
                .unwrap();
            has(&cluster.shard_move("b1", &shard, cell).await, "exit 0");
        }
        is_done.set(true);
    };
    let work = async |worker: u32| {
        let mut client = cluster.client("n1").await;
        let next = "SELECT id FROM job WHERE worker IS NULL ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
        let take = format!("UPDATE job SET worker = {worker}, runs = runs + 1 WHERE id = ({next}) RETURNING id, org");
        // Each job makes a later one, as long as shards move.
        let again = format!("WITH done AS ({take}) INSERT INTO job SELECT id + 120, org FROM done");
        loop {
            let answer = client.query(if is_done.get() { &take } else { &again }).await;
            assert_eq!(client.error, "", "{answer}");
            match answer.contains(" 1 ZI") {
                true => taken.set(taken.get() + 1),
                false if answer.contains("UPDATE 0") => break,
                false => {}
            }
        }
    };
    tokio::join!(moves, join_all((1..=4).map(work)));
    let left = "SELECT concat_ws(' ', count(*), min(runs), max(runs)) FROM job";
    assert_eq!(
        cluster.client("n1").await.value(left).await,
        format!("{} 1 1", taken.get())
    );
}
