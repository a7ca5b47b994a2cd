//! The law **whole at the point**: a cluster that is restored to a restore point has each transaction in all cells or in none.

use std::path::Path;

use tokio::process::Command;

use super::bank::{self, Load, Told};
use super::start_cells;
use crate::cluster::{Cluster, Server, What};
use crate::has;

/// `n2` is no writer, so it has to catch up for each point.
const ARCHIVERS: [&str; 2] = ["n2", "b1"];
const COPIED: &str = "SELECT count(*) FROM accounts WHERE k = 2";
const SUMS: &str = "SELECT concat_ws(' ', count(*) > 160, count(*) - count(DISTINCT id), sum(amount), (SELECT count(*) FROM accounts)) FROM entries";

async fn run(program: &str, arguments: &[&str]) -> String {
    let program = Path::new(env!("CARGO_BIN_EXE_synapsed")).with_file_name(program);
    let done = Command::new(program).args(arguments).output().await.unwrap();
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    format!("exit {}: {said}", done.status.code().unwrap())
}

impl Cluster {
    async fn prepare(&self, node: &str) {
        let (dsn, config) = (&self.node(node).dsn, self.node(node).config.to_str().unwrap());
        has(
            &run("synapsed", &["prepare", "--admin-dsn", dsn, "--config", config]).await,
            "exit 0",
        );
    }

    async fn archive(&mut self, node: &str) {
        self.add_store(node).await;
        self.prepare(node).await;
        has(&self.ctl(node, &["backup", "take"]).await, "exit 0");
    }

    async fn until_point(&self, name: &str, wanted: &str) {
        let is_made = async || {
            let said = self.ctl("b1", &["backup", "point", name]).await;
            println!("{said}");
            said.contains(wanted).then_some(())
        };
        self.until(&format!("a point says {wanted}"), is_made).await;
    }

    async fn restore(&mut self, node: &str, point: &str) {
        self.kill(node, What::Both).await;
        let (store, data) = (self.store(node), self.node(node).data_dir.to_str().unwrap());
        let place = ["--store", &store, "--pgdata", data, "--target-point", point];
        let over = ["--delta", "--discard-wal", "--keep-duties"];
        has(&run("pitr-restore", &[&place[..], &over].concat()).await, "exit 0");
        // The sandbox would set the server up.
        has(
            &self.try_start(node, What::Postgres).await.unwrap_err().to_string(),
            "read-only",
        );
        self.until_value(node, "SELECT pg_get_wal_replay_pause_state()", "paused")
            .await;
    }

    async fn cell_restore(&self, nodes: &[&str]) -> String {
        let servers = nodes.iter().flat_map(|it| ["--server", &self.node(it).dsn]);
        run(
            "synapsectl",
            &Vec::from_iter(["cell", "restore", "--confirm"].into_iter().chain(servers)),
        )
        .await
    }

    /// The node forgets its cluster and its archive.
    async fn begin_anew(&mut self, node: &str, join: &str) {
        let path = self.node(node).config.clone();
        let config = std::fs::read_to_string(&path).unwrap();
        let (before, list) = config.split_once("join = [").unwrap();
        let after = list.split_once(']').unwrap().1.split_once("[archive]").unwrap().0;
        std::fs::write(path, format!("{before}join = [{join}]{after}")).unwrap();
        let mut find = Command::new("find");
        find.arg(self.data_dir(node)).args(["-mindepth", "1", "-delete"]);
        assert!(find.status().await.unwrap().success());
        self.prepare(node).await;
        self.start_again(node, What::Engine).await;
    }
}

#[tokio::test]
async fn a_new_cluster_from_a_point_amid_transfers_and_a_move_has_whole_transactions_and_new_ids() {
    let mut cluster = start_cells(
        &[Server::Own; 2],
        &[Server::Eighteen],
        "wait-timeout = '3m', failover-after = '1m'",
    )
    .await;
    bank::open(&cluster, &["n1", "b1"]).await;
    cluster.archive("n2").await;
    cluster.until_point("early", "no node of cell b").await;
    cluster.archive("b1").await;
    has(&cluster.ctl("n1", &["backup", "point", "latest"]).await, "exit 2");
    let mut load = Load::start(&[cluster.port("n1")]);
    load.goes_on(&cluster).await;
    cluster.until_point("early", "exit 0").await;

    // The lock holds a move up when both cells have its rows.
    let lock = "SELECT pg_advisory_xact_lock_shared(1400456220, synapse.shard_of(2))";
    let lock = cluster.open("n1", lock).await;
    let shards = "SELECT concat_ws(',', synapse.shard_of(2), synapse.shard_of(5))";
    let moved = tokio::spawn(cluster.shard_move("n1", &cluster.value("n1", shards).await.unwrap(), "b"));
    cluster.until_value("b1", COPIED, "1").await;
    load.goes_on(&cluster).await;
    cluster.until_point("wanted", "exit 0").await;
    drop(lock);
    has(&moved.await.unwrap(), "exit 0");
    load.goes_on(&cluster).await;
    let told = Told::from_iter(
        load.stop()
            .await
            .into_iter()
            .map(|(it, told)| (it, told.filter(|it| !it))),
    );
    cluster.client("n1").await.value("DROP TABLE entries").await;
    has(
        &run("wal-archive", &["points", "--store", &cluster.store("b1")]).await,
        "wanted  n2 b1",
    );
    has(&cluster.cell_restore(&ARCHIVERS).await, "it is a node");

    cluster.kill("n1", What::Both).await;
    cluster.restore("n2", "wanted").await;
    cluster.restore("b1", "early").await;
    has(&cluster.cell_restore(&ARCHIVERS).await, "different restore points");
    has(
        &cluster.cell_restore(&["n2"]).await,
        "shards are in none of these cells",
    );
    cluster.value("b1", "SELECT pg_promote()").await;
    has(&cluster.cell_restore(&ARCHIVERS).await, "server 2: it was promoted");
    cluster.restore("b1", "wanted").await;
    assert_eq!(cluster.number("b1", COPIED).await, 1);
    for _ in 0..2 {
        has(&cluster.cell_restore(&ARCHIVERS).await, "exit 0");
    }
    cluster.begin_anew("n2", "").await;
    let misses_b = async || {
        cluster
            .status("n2")
            .await
            .to_string()
            .contains("has not joined")
            .then_some(())
    };
    cluster.until("main misses its other cell", misses_b).await;
    cluster
        .begin_anew("b1", &format!("{:?}", cluster.node("n2").link))
        .await;
    cluster.writer_of(&["b1"]).await;
    bank::audit(&cluster, &[&["n2"], &["b1"]], &told).await;
    has(&cluster.ctl("b1", &["cell", "verify"]).await, "exit 0");
    goes_on(&cluster).await;
}

async fn goes_on(cluster: &Cluster) {
    let mut client = cluster.client("n2").await;
    for (number, from, to) in [(1, 3, 2), (2, 5, 9)] {
        for sql in bank::transfer(number, from, to)
            .iter()
            .map(String::as_str)
            .chain(["COMMIT"])
        {
            client.value(sql).await;
        }
    }
    client.value("ALTER TABLE entries ADD note text").await;
    let shards = "SELECT string_agg(DISTINCT synapse.shard_of(k)::text, ',') FROM accounts";
    has(
        &cluster
            .shard_move("n2", &cluster.value("b1", shards).await.unwrap(), "main")
            .await,
        "exit 0",
    );
    assert_eq!(cluster.value("n2", SUMS).await.unwrap(), "t 0 0 9");
}
