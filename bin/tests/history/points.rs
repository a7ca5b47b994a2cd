//! Restore points of all cells. The last node of each cell archives, and after the round is restored to random moments, and to each
//! point in turn.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::time::SystemTime;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::cells::Cell;
use crate::checks::points::{self, Restored};
use crate::checks::{Kind, Violation};
use crate::cluster::{Cluster, Server, What};
use crate::settings::Settings;
use crate::stage::{Stage, patiently, run};
use crate::workloads::{payments, schema};

const SERVED: &str = "SELECT s FROM generate_series(0, 255) s, synapse.present_placement WHERE get_bit(serves, s) = 1";
const IS_SERVED: &str = "get_bit((SELECT serves FROM synapse.present_placement), synapse.shard_of(account)) = 1";

fn archiver(cell: &Cell) -> &str {
    cell.nodes.last().expect("a cell has nodes")
}

fn archives(cluster: &Cluster) -> String {
    cluster.dir().join("archives").display().to_string()
}

fn store(cluster: &Cluster, cell: &Cell) -> String {
    format!("{}/{}-1", archives(cluster), archiver(cell))
}

/// The daemon is down.
pub(crate) fn configure(cluster: &Cluster, cell: &Cell) {
    let (store, path) = (store(cluster, cell), &cluster.node(archiver(cell)).config);
    fs::create_dir_all(&store).unwrap();
    // Beside its own folder the daemon notes which cell that is of.
    for folder in [&store, &archives(cluster)] {
        fs::set_permissions(folder, fs::Permissions::from_mode(0o777)).unwrap();
    }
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
pub(crate) async fn check(stage: &mut Stage, settings: &Settings, began: SystemTime) -> Vec<Violation> {
    let last = payments::stored(stage).await;
    patiently(async || stage.ctl("n1").run(&["backup", "point", "last"]).await)
        .await
        .unwrap();
    let (mut times, mut found) = (listed(stage).await, to_moments(stage, settings, began).await);
    // The daemons take their first backups, and make points, before the tables exist.
    times.retain(|time| humantime::parse_rfc3339_weak(time.trim_end_matches("+00")).unwrap() > began);
    for node in stage.cluster.names() {
        stage.cluster.kill(&node, What::Both).await;
    }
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

/// The law **whole at any moment**. `table restore` puts the balances of all cells back, so no later point has whole books.
async fn to_moments(stage: &Stage, settings: &Settings, began: SystemTime) -> Vec<Violation> {
    let (mut random, span) = (StdRng::seed_from_u64(settings.seed), began.elapsed().unwrap());
    let (store, bin) = (archives(&stage.cluster), Server::Major(settings.major).bin());
    let dsn = format!("host=127.0.0.1 port={} user=app dbname=app", stage.endpoints()[0].0[0]);
    // It belongs to a user who may run a server.
    let scratch = stage.cluster.node("n1").data_dir.with_file_name("");
    let (mut found, mut states, mut refused) = (Vec::new(), Vec::new(), 0);
    while states.len() < settings.restores && refused <= states.len() + 5 {
        let at = humantime::format_rfc3339_micros(began + span.mul_f64(random.random())).to_string();
        let rows = [
            "table",
            "restore",
            "app.accounts",
            "--where",
            "true",
            "--overwrite",
            "--confirm",
            "--at",
            &at,
        ];
        let places = ["--dsn", &dsn, "--store", &store, "--pg-bin", bin.to_str().unwrap()];
        let scratch = ["--scratch", scratch.to_str().unwrap()];
        match stage.ctl("n1").run(&[&rows[..], &places, &scratch].concat()).await {
            Ok(()) => states.push(BTreeSet::from_iter(
                stage.pairs("SELECT account, balance FROM accounts").await,
            )),
            Err(why) if why.contains("the restored cells") => found.push(Kind::Partial.of(format!("at {at}: {why}"))),
            // A clock may have been wrong then, so that no backup or point lies before.
            Err(why) => {
                println!("no restore to {at}: {why}");
                refused += 1;
            }
        }
        let sum: i64 = states.last().into_iter().flatten().map(|(_, balance)| balance).sum();
        found.extend((sum != 0).then(|| Kind::Partial.of(format!("at {at} the balances sum up to {sum}"))));
        if !found.is_empty() {
            return found;
        }
    }
    let different = BTreeSet::from_iter(&states).len();
    println!(
        "{} moments are restored, with {different} different states, and {refused} refused",
        states.len()
    );
    assert!(states.len() == settings.restores && different >= settings.restores.min(2));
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
