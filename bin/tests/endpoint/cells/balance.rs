//! Shards follow the cells that come and go, their capacities, pins and load.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use super::start_cells;
use crate::cluster::{Cluster, Server, What};
use crate::has;

const TABLES: &str = "CREATE TABLE t (id bigint PRIMARY KEY, v int); CREATE TABLE s (k int PRIMARY KEY)";
const SERVED: &str = "SELECT bit_count(serves) FROM synapse.present_placement WHERE stage IS NULL";

impl Cluster {
    async fn says(&self, arguments: &str, wanted: &str) {
        has(&self.ctl("b1", &Vec::from_iter(arguments.split(' '))).await, wanted);
    }

    async fn until_even(&self) {
        let is_done = async || {
            let rebalancing = self.get("n1", "/v1/shards/rebalancing").await.ok()?.json();
            (rebalancing["settings"]["due"] == false).then_some(())
        };
        self.until("rebalancing has ended", is_done).await;
    }
}

#[tokio::test]
async fn a_new_cell_gets_its_share_through_a_pause_and_a_crash_and_then_follows_pins_and_load() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Own], "wait-timeout = '3m'").await;
    let mut client = cluster.client("n1").await;
    client
        .value("CREATE TABLE s (k int PRIMARY KEY); SELECT synapse.shard_table('s', 'k')")
        .await;
    client.value("INSERT INTO s SELECT generate_series(1, 5000)").await;
    cluster.cell_client("b1").await.value(TABLES).await;

    // A reader holds the first move up.
    let reader = cluster.open("b1", "SELECT FROM synapse.placement").await;
    cluster.says("cell add b --confirm", "shards move now").await;
    cluster.until_cells("n1", "receiving").await;
    has(&client.query("ALTER TABLE s ADD v int").await, "E55000");
    client.value("DO $$ BEGIN PERFORM count(*) FROM s; END $$").await;
    let is_shown =
        async || (cluster.metric("b1", "synapse_cell_moving_shards", "cell=\"b\"").await > 0.0).then_some(());
    cluster.until("the metrics show the move", is_shown).await;
    let is_heard = async || (cluster.metric("n1", "synapse_endpoint_moving_shards", "").await > 0.0).then_some(());
    cluster.until("the endpoint's metrics show the move", is_heard).await;
    cluster.says("status", "from main to b: receiving").await;
    let paused = tokio::spawn(cluster.ctl("b1", &["shard", "pause"]));
    cluster.until_cells("n1", "discarding").await;
    drop(reader);
    has(&paused.await.unwrap(), "no shard moves");
    client.value("ALTER TABLE s ADD v int").await;
    cluster
        .says("shard rebalance --confirm", "synapsectl shard resume")
        .await;

    cluster.says("shard resume", "exit 0").await;
    cluster.kill("n1", What::Both).await;
    cluster.start_again("n1", What::Both).await;
    cluster.until_even().await;
    let rows = cluster.number("b1", "SELECT count(*) FROM s").await;
    assert!((2_375..=2_625).contains(&rows), "{rows}");

    cluster.says("shard pin 7 --to b --confirm", "exit 0").await;
    cluster.says("cell drain b --confirm", "exit 0").await;
    assert_eq!(cluster.number("b1", SERVED).await, 1);
    cluster.says("shard of 7", " b ").await;
    cluster.says("cell list", "is pinned to b").await;
    cluster.says("shard unpin 7", "exit 5").await;
    cluster.says("cell set b --capacity 100 --confirm", "exit 0").await;
    load_moves_shards(&cluster).await;
}

/// All transactions use keys of `main`.
async fn load_moves_shards(cluster: &Cluster) {
    let keys =
        "SELECT string_agg(k::text, ' ') FROM (SELECT DISTINCT ON (synapse.shard_of(k)) k FROM s LIMIT 16) AS it";
    let (keys, has_moved) = (cluster.value("n1", keys).await.unwrap(), AtomicBool::new(false));
    cluster
        .says("shard rebalance --when load --overload 6s --confirm", "exit 0")
        .await;
    let load = async {
        let mut client = cluster.client("n1").await;
        for key in keys.split(' ').cycle().take_while(|_| !has_moved.load(SeqCst)) {
            let sql = format!("SELECT count(*) FROM s, pg_sleep(0.005) WHERE k = {key}");
            assert_eq!(client.value(&sql).await, "1");
        }
    };
    let moved = async {
        let sql = format!("SELECT count(*) > 0 FROM s WHERE k IN ({})", keys.replace(' ', ","));
        cluster.until_value("b1", &sql, "t").await;
        cluster.until_even().await;
        has_moved.store(true, SeqCst);
    };
    tokio::join!(load, moved);
}
