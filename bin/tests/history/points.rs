//! Restore points of all cells. The last node of each cell archives, and after the round is restored to each point in turn.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;

use crate::cells::Cell;
use crate::checks::Violation;
use crate::checks::points::{self, Restored};
use crate::cluster::{Cluster, What};
use crate::stage::{Stage, patiently, run};
use crate::workloads::{payments, schema};

const SERVED: &str = "SELECT s FROM generate_series(0, 255) s, synapse.present_placement WHERE get_bit(serves, s) = 1";
const IS_SERVED: &str = "get_bit((SELECT serves FROM synapse.present_placement), synapse.shard_of(account)) = 1";

fn archiver(cell: &Cell) -> &str {
    cell.nodes.last().expect("a cell has nodes")
}

fn store(cluster: &Cluster, cell: &Cell) -> String {
    cluster
        .dir()
        .join(format!("archive-{}", cell.name))
        .display()
        .to_string()
}

/// The daemon is down.
pub(crate) fn configure(cluster: &Cluster, cell: &Cell) {
    let (store, path) = (store(cluster, cell), &cluster.node(archiver(cell)).config);
    fs::create_dir(&store).unwrap();
    fs::set_permissions(&store, fs::Permissions::from_mode(0o777)).unwrap();
    let config = fs::read_to_string(path).unwrap();
    fs::write(path, format!("{config}\n[archive]\nstore = \"{store}\"\n")).unwrap();
}

/// Gives the daemon the rights that an archive needs.
pub(crate) async fn prepare(stage: &Stage, cell: &Cell) -> Result<(), String> {
    let node = stage.cluster.node(archiver(cell));
    let arguments = [
        "prepare",
        "--admin-dsn",
        &node.dsn,
        "--config",
        node.config.to_str().unwrap(),
    ];
    run("synapsed", &arguments).await.map(drop)
}

pub(crate) async fn take_backup(stage: &Stage, cell: &Cell) -> Result<(), String> {
    patiently(async || stage.ctl(archiver(cell)).run(&["backup", "take"]).await).await
}

/// Each point that all archives list, by its time.
async fn listed(stage: &Stage) -> BTreeSet<String> {
    let mut lists = Vec::new();
    for cell in &stage.cells {
        let arguments = ["points", "--output=json", "--store", &store(&stage.cluster, cell)];
        let points: Vec<serde_json::Value> =
            serde_json::from_str(&run("wal-archive", &arguments).await.unwrap()).unwrap();
        lists.push(BTreeSet::from_iter(
            points.iter().map(|it| it["time"].as_str().unwrap().to_owned()),
        ));
    }
    lists.into_iter().reduce(|all, list| &all & &list).unwrap_or_default()
}

/// It ends the cluster.
pub(crate) async fn check(stage: &mut Stage) -> Vec<Violation> {
    let last = payments::stored(stage).await;
    patiently(async || stage.ctl("n1").run(&["backup", "point", "last"]).await)
        .await
        .unwrap();
    for node in stage.cluster.names() {
        stage.cluster.kill(&node, What::Both).await;
    }
    let (times, mut found) = (listed(stage).await, Vec::new());
    assert!(!times.is_empty(), "no archive lists the last point");
    for time in &times {
        let mut cells = Vec::new();
        for cell in 0..stage.cells.len() {
            cells.push(restore(stage, cell, time).await);
        }
        let at_point = |Violation { kind, detail }| kind.of(format!("at {time}: {detail}"));
        found.extend(points::check(&cells, &last).into_iter().map(at_point));
    }
    println!("{} restore points are restored", times.len());
    found
}

async fn restore(stage: &mut Stage, cell: usize, time: &str) -> Restored {
    let (store, node) = (
        store(&stage.cluster, &stage.cells[cell]),
        archiver(&stage.cells[cell]).to_owned(),
    );
    let data = stage.cluster.node(&node).data_dir.to_str().unwrap();
    let place = ["--store", &store, "--pgdata", data, "--target-point", time];
    let over = ["--delta", "--discard-wal", "--keep-duties"];
    run("pitr-restore", &[&place[..], &over].concat()).await.unwrap();
    let started = stage.cluster.try_start(&node, What::Postgres).await;
    started.expect_err("the sandbox cannot set a server up that is read-only");
    let paused = "SELECT pg_get_wal_replay_pause_state()";
    stage.cluster.until_value(&node, paused, "paused").await;
    // A migration that was open at the point keeps its locks until the recovery ends.
    let unlock = "SELECT pg_promote() WHERE EXISTS (SELECT FROM pg_locks WHERE mode = 'AccessExclusiveLock')";
    stage.cluster.sql(&node, unlock).await;
    let numbers = async |sql| stage.rows_on(&node, sql).await.concat();
    let restored = Restored {
        shards: numbers(SERVED).await,
        objects: numbers(schema::MADE).await.into_iter().collect(),
        notices: numbers("SELECT author FROM notices").await.into_iter().collect(),
        books: payments::stored_on(stage, &node, IS_SERVED).await,
    };
    stage.cluster.kill(&node, What::Postgres).await;
    restored
}
