//! Clusters of the released versions. Their nodes are upgraded one after the other while all of them are written to.
//! `make upgrade` builds the programs of each release, and runs the test with that commit in its name.
#![cfg(test)]

#[path = "../cluster/mod.rs"]
#[expect(dead_code, unused_imports, reason = "other tests use the rest of it")]
mod cluster;
mod load;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster::{Cluster, Programs, Server, What};
use load::Load;
use synapse_engine_sandbox::PgBin;

const SERVERS: [Server; 3] = [Server::Own, Server::Eighteen, Server::Own];
const UPGRADED: &str = env!("CARGO_BIN_EXE_synapsed");
/// Both releases call themselves so.
const RELEASED_VERSION: &str = "0.1.0";
const TABLES: &str = "CREATE TABLE t (id serial PRIMARY KEY, by text, n int NOT NULL DEFAULT 0); \
     CREATE TABLE u (id int PRIMARY KEY, a text UNIQUE); CREATE TABLE gone (id int PRIMARY KEY, a text)";

const SHARD: [&str; 5] = ["table", "shard", "t:id", "paid:id", "--confirm"];

/// The daemon of the release that the test begins with.
fn released() -> PathBuf {
    let path = std::env::var_os("SYNAPSE_RELEASED").expect("`make upgrade` builds the released programs");
    Path::new(&path).canonicalize().unwrap()
}

/// Makes a node run this program from its next start on.
fn choose(dir: &Path, node: &str, program: &Path) {
    let programs = dir.join("programs");
    fs::create_dir_all(&programs).unwrap();
    fs::set_permissions(&programs, fs::Permissions::from_mode(0o755)).unwrap();
    // The copy is where the servers' user can run it.
    let copy = programs.join(program.as_os_str().len().to_string());
    if !copy.exists() {
        fs::copy(program, &copy).unwrap();
    }
    fs::write(programs.join(node), copy.display().to_string()).unwrap();
}

/// A wrapper that runs the program chosen for the node whose configuration it is given.
fn synapsed(dir: &Path) -> PathBuf {
    let program = dir.join("synapsed");
    let chosen = dir.join("programs").display().to_string();
    let script = format!("#!/bin/sh\nexec \"$(cat {chosen}/\"$(basename \"$(dirname \"$2\")\")\")\" \"$@\"\n");
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    program
}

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

/// A cluster of the released programs, with these keys of `[endpoint]`.
async fn start(endpoint: Option<String>) -> Cluster {
    Cluster::start_with(&SERVERS, |dir| {
        for node in 1..=SERVERS.len() {
            choose(dir, &format!("n{node}"), &released());
        }
        let bins = (1..)
            .zip(SERVERS)
            .map(|(node, server)| (format!("n{node}"), server.bin()));
        Programs {
            schema_changes: None,
            endpoint,
            servers: bins.collect(),
            synapsed: synapsed(dir),
        }
    })
    .await
}

/// Upgrades a node as the manual says. Another node writes a row while it is down.
async fn upgrade(cluster: &mut Cluster, node: &str, rows: &mut i64) {
    assert_eq!(cluster.status(node).await["version"], RELEASED_VERSION);
    cluster.stop(node, What::Engine).await;
    choose(cluster.dir(), node, Path::new(UPGRADED));
    let other = cluster.names().into_iter().find(|other| other != node).unwrap();
    cluster.sql(&other, "INSERT INTO t (by) VALUES ('down')").await;
    *rows += 1;
    let (config, mut script) = (&cluster.node(node).config, Command::new(UPGRADED));
    let script = script.arg("--config").arg(config).arg("--admin-script").output();
    let script = String::from_utf8(script.unwrap().stdout).unwrap();
    cluster.sql(node, &script).await;
    cluster.start_again(node, What::Engine).await;
    cluster.until_ready().await;
    assert_eq!(cluster.status(node).await["version"], env!("CARGO_PKG_VERSION"));
}

#[tokio::test]
async fn a_cluster_of_2613dd2_is_upgraded_under_load_and_then_gets_a_second_cell() {
    let mut cluster = start(Some(String::new())).await;
    cluster.until_mode("replicate").await;
    cluster.ddl(&format!("{TABLES}; {}", load::TABLE)).await;
    let (mut rows, load) = (0, Load::start(&cluster));
    write(&cluster, &mut rows).await;
    let mut versions = [RELEASED_VERSION; SERVERS.len()];
    for (at, node) in cluster.names().iter().enumerate() {
        if at > 0 {
            let refused = cluster.synapsectl("n1", &SHARD);
            let said = String::from_utf8_lossy(&refused.stderr);
            assert!(
                said.contains(&format!("{node} cannot have sharded tables")),
                "{refused:?}"
            );
        }
        upgrade(&mut cluster, node, &mut rows).await;
        versions[at] = env!("CARGO_PKG_VERSION");
        assert_eq!(planned_versions(&cluster).await, versions);
        for from in cluster.names() {
            let change = format!("ALTER TABLE gone ADD {node}_{from} int DEFAULT 1");
            cluster.sql(&from, &change).await;
            let client = load::connect(&cluster.node(&from).endpoint_ports()[..1]).await.unwrap();
            client
                .batch_execute("INSERT INTO t (by) VALUES ('endpoint')")
                .await
                .unwrap();
            rows += 1;
        }
        write(&cluster, &mut rows).await;
        load.goes_on(&cluster).await;
    }
    // The last upgrade lets the sequences follow the writer, above all that was drawn before.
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
    write(&cluster, &mut rows).await;
    let diff = cluster.synapsectl("n1", &["schema", "diff", "gone"]);
    assert!(diff.status.success(), "{diff:?}");
    add_a_cell(&mut cluster).await;
    load.goes_on(&cluster).await;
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
async fn a_cluster_of_f56b5d0_is_upgraded_node_by_node() {
    let mut cluster = start(None).await;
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
    for node in cluster.names() {
        upgrade(&mut cluster, &node, &mut rows).await;
        write(&cluster, &mut rows).await;
        // The metadata log begins once the last node knows it.
        if node != "n3" {
            assert!(!is_agreed(&cluster, &node).await, "{node}");
        }
    }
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
