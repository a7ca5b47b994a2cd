//! Clusters of one cell.

use std::path::Path;
use std::process::Command;

use synapse_engine_sandbox::PgBin;

use crate::cluster::{Cluster, Server};
use crate::load::{self, Load};
use crate::release::{Release, SERVERS, UPGRADED, choose};

const FIRST: Release = Release::new("f56b5d0", "0.1.0");
const SECOND: Release = Release::new("2613dd2", "0.1.0");
const LAST: Release = Release::new("e65a94c1", "0.3.0");
const TABLES: &str = "CREATE TABLE t (id serial PRIMARY KEY, by text, n int NOT NULL DEFAULT 0); \
     CREATE TABLE u (id int PRIMARY KEY, a text UNIQUE); CREATE TABLE gone (id int PRIMARY KEY, a text)";

const SHARD: [&str; 5] = ["table", "shard", "t:id", "paid:id", "--confirm"];

/// On every node this inserts rows, changes a common row, and records what each node should contain.
async fn write(cluster: &Cluster, rows: &mut i64) {
    for node in cluster.names() {
        let insert = format!(
            "INSERT INTO t (by) SELECT '{node}' FROM generate_series(1, 20); UPDATE t SET n = n + 1 WHERE id = 1"
        );
        cluster.sql(&node, &insert).await;
        *rows += 20;
    }
    cluster.equal(&["t", "u", "gone"]).await;
    assert_eq!(
        cluster.number("n1", "SELECT count(*) FROM t").await,
        *rows,
        "a number was drawn twice"
    );
}

async fn is_agreed(cluster: &Cluster, node: &str) -> bool {
    let members = cluster.get(node, "/v1/members").await.map(|answer| answer.json());
    members.is_ok_and(|members| members["agreed"] == true)
}

/// Upgrades a node. Another node writes a row while it is down.
async fn upgrade(from: Release, cluster: &mut Cluster, node: &str, rows: &mut i64) {
    let other = cluster.names().into_iter().find(|other| other != node).unwrap();
    let write = async |cluster: &Cluster| cluster.sql(&other, "INSERT INTO t (by) VALUES ('down')").await;
    from.upgrade(cluster, node, write).await;
    *rows += 1;
}

#[tokio::test]
async fn many_writers_of_e65a94c1_are_upgraded_node_by_node_and_stay_many() {
    let (mut cluster, mut rows) = (LAST.start(None).await, 0);
    cluster.until_mode("replicate").await;
    cluster.ddl(TABLES).await;
    let mut versions = [LAST.version; SERVERS.len()];
    for (at, node) in cluster.names().iter().enumerate() {
        upgrade(LAST, &mut cluster, node, &mut rows).await;
        versions[at] = env!("CARGO_PKG_VERSION");
        assert_eq!(planned_versions(&cluster).await, versions);
        for from in cluster.names() {
            let change = format!("ALTER TABLE gone ADD {node}_{from} int DEFAULT 1");
            cluster.sql(&from, &change).await;
        }
        write(&cluster, &mut rows).await;
    }
    // Its file says nothing of writers, like those of the others.
    choose(cluster.dir(), "n4", Path::new(UPGRADED));
    let server = PgBin::All(Server::Own.bin());
    cluster.sandbox_mut().add("n4", &server, &|_| {}).await.unwrap();
    let columns = "SELECT string_agg(format('ALTER TABLE gone ADD %I int DEFAULT 1', attname), ';' ORDER BY attnum) \
        FROM pg_attribute WHERE attrelid = 'gone'::regclass AND attnum > 2";
    let columns = cluster.value("n1", columns).await.unwrap();
    cluster.sql_alone("n4", &format!("{TABLES}; {columns}")).await;
    cluster.until_ready().await;
    write(&cluster, &mut rows).await;
}

#[tokio::test]
async fn a_cluster_of_2613dd2_keeps_its_rows_and_then_gets_a_second_cell() {
    let mut cluster = SECOND.start(Some(String::new())).await;
    cluster.until_mode("replicate").await;
    cluster.ddl(&format!("{TABLES}; {}", load::TABLE)).await;
    let mut rows = 0;
    write(&cluster, &mut rows).await;
    SECOND.upgrade_all(&mut cluster).await;
    let load = Load::start(&cluster, |id| format!("({id})"));
    // The sequences follow the writer, above all that was drawn before.
    for node in cluster.names() {
        cluster
            .until_value(
                &node,
                "SELECT count(*) FROM synapse.reserved WHERE counts = 'alone'",
                "0",
            )
            .await;
    }
    for node in cluster.names() {
        let moved = async || {
            cluster
                .synapsectl("n1", &["writer", "move", "--to", &node])
                .status
                .success()
                .then_some(())
        };
        cluster.until("the writer has moved", moved).await;
        let grows = "INSERT INTO t (by) VALUES ('writer') RETURNING id - (SELECT max(id) FROM t WHERE id < 1600000000) BETWEEN 1 AND 1000000";
        assert_eq!(cluster.value(&node, grows).await.as_deref(), Some("t"));
    }
    let sharded = cluster.synapsectl("n1", &SHARD);
    assert!(sharded.status.success(), "{sharded:?}");
    rows += 3;
    cluster.equal(&["t", "u", "gone"]).await;
    let diff = cluster.synapsectl("n1", &["schema", "diff", "gone"]);
    assert!(diff.status.success(), "{diff:?}");
    add_a_cell(&mut cluster).await;
    the_cells_share_all_rows(&cluster, load, rows).await;
}

async fn the_cells_share_all_rows(cluster: &Cluster, load: Load, rows: i64) {
    load.goes_on(cluster).await;
    for (table, wanted) in [("paid", load.stop().await), ("t", rows)] {
        let has_all = async || {
            let sql = format!("SELECT count(*) FROM {table}");
            let counts = [cluster.number("n1", &sql).await, cluster.number("b1", &sql).await];
            (counts[0] + counts[1] == wanted && counts[1] > wanted / 8).then_some(())
        };
        cluster
            .until(&format!("the cells share all rows of {table}"), has_all)
            .await;
    }
    let verified = cluster.synapsectl("n1", &["cell", "verify"]);
    assert!(verified.status.success(), "{verified:?}");
}

/// As the manual says. Returns when the cell has its share.
async fn add_a_cell(cluster: &mut Cluster) {
    choose(cluster.dir(), "b1", Path::new(UPGRADED));
    let (cell, server) = ("b".parse().unwrap(), PgBin::All(Server::Own.bin()));
    cluster
        .sandbox_mut()
        .add_to(cell, "b1", &server, &|_| {})
        .await
        .unwrap();
    cluster.until_mode("replicate").await;
    let mut dump = Command::new(Server::Own.bin().join("pg_dump"));
    let dump = dump.args(["--schema-only", &cluster.node("n1").dsn]).output();
    let dump = String::from_utf8(dump.unwrap().stdout).unwrap();
    let schema = Vec::from_iter(dump.lines().filter(|line| !line.starts_with('\\'))).join("\n");
    cluster.sql("b1", &schema).await;
    let is_added = async || {
        let added = cluster.synapsectl("n1", &["cell", "add", "b", "--confirm"]);
        println!("{added:?}");
        added.status.success().then_some(())
    };
    cluster.until("the cell is added", is_added).await;
    let is_even = "SELECT (SELECT settings -> 'due' FROM synapse.balance)";
    cluster.until_value("n1", is_even, "false").await;
}

/// The daemons' versions by node, as `upgrade plan` shows them once nothing stands in its way.
async fn planned_versions(cluster: &Cluster) -> Vec<String> {
    let plan = async || {
        Some(cluster.synapsectl("n1", &["upgrade", "plan", "--output", "json"])).filter(|done| done.status.success())
    };
    let plan = cluster.until("nothing stands in the way", plan).await;
    let plan: serde_json::Value = serde_json::from_slice(&plan.stdout).unwrap();
    let mut steps = plan["steps"].as_array().unwrap().clone();
    steps.sort_by_key(|step| step["node"].to_string());
    steps
        .iter()
        .map(|step| step["version"].as_str().unwrap().to_owned())
        .collect()
}

#[tokio::test]
async fn a_cluster_of_f56b5d0_keeps_its_rows_and_its_many_writers() {
    let mut cluster = FIRST.start(None).await;
    let mut rows = 0;
    cluster.sql_all(TABLES).await;
    write(&cluster, &mut rows).await;
    // The released version divides numbers by the sequences' increment. Later versions leave that increment as it is.
    let steps = "SELECT max(seqincrement) FROM pg_sequence";
    assert!(cluster.number("n1", steps).await > 1);
    // A displaced row is part of the upgrade.
    cluster.hold_all().await;
    cluster.sql("n1", "INSERT INTO u VALUES (1, 'same')").await;
    cluster.sql("n2", "INSERT INTO u VALUES (2, 'same')").await;
    cluster.resume_all().await;
    cluster.equal(&["u"]).await;
    FIRST.upgrade_all(&mut cluster).await;
    write(&cluster, &mut rows).await;
    for node in cluster.names() {
        let agreed = async || is_agreed(&cluster, &node).await.then_some(());
        cluster.until("the members are agreed", agreed).await;
    }
    for node in cluster.names() {
        assert_eq!(cluster.number(&node, steps).await, 1);
    }
    cluster.sql("n3", "DELETE FROM u WHERE id = (SELECT id FROM u)").await;
    cluster.equal(&["u"]).await;
    assert_eq!(
        cluster.number("n1", "SELECT count(*) FROM u").await,
        1,
        "what was kept out stands"
    );
    // These changes did not work in the released version.
    cluster
        .sql_all("DROP TABLE gone; CREATE TABLE gone (id int PRIMARY KEY, b int)")
        .await;
    cluster.sql("n2", "INSERT INTO gone VALUES (1, 1)").await;
    write(&cluster, &mut rows).await;
    switch_on(&mut cluster).await;
}

/// Schema changes have stayed on their nodes so far.
async fn switch_on(cluster: &mut Cluster) {
    assert_eq!(cluster.status("n2").await["schema_changes"], "manual");
    cluster
        .reconfigure("n1", |text| format!("{text}\n[schema]\nchanges = \"replicate\"\n"))
        .await;
    let replicates = async || (cluster.status("n2").await["schema_changes"] == "replicate").then_some(());
    cluster.until("schema changes travel", replicates).await;
    cluster
        .sql("n2", "ALTER TABLE gone RENAME b TO c; UPDATE gone SET c = 2")
        .await;
    cluster.equal(&["gone"]).await;
}
