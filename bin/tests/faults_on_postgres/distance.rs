//! Nodes that are far from each other.

use std::time::Duration;

use synapse_engine_sandbox::Wire;
use tokio::process::Command;

use crate::applications::start;
use crate::cluster::What;
use crate::network::Network;

const WIRE: Wire = Wire {
    round_trip: Duration::from_millis(300),
    bytes_per_second: None,
};

#[tokio::test]
async fn distant_nodes_change_the_schema_move_the_writer_and_fail_over() {
    let keys = "failover-after = '6s', wait-timeout = '80s'";
    let mut cluster = start(Some(keys), "CREATE TABLE t (id int PRIMARY KEY)").await;
    let network = Network::of(&mut cluster).await;
    for link in network.links() {
        link.delay(WIRE);
    }
    cluster.settle().await;
    let [writer, ..] = &cluster.writer_first().await;
    let client = cluster.through(writer).await;
    client.batch_execute("ALTER TABLE t ADD v int").await.unwrap();
    client.batch_execute("INSERT INTO t VALUES (1, 1)").await.unwrap();

    // The writer moves to the leader of the metadata log, or away and back: that failover needs an election first.
    let members = cluster.get(writer, "/v1/members").await.unwrap().json();
    let leader = members["leader"].as_str().unwrap_or_else(|| panic!("{members}"));
    let other = cluster.names().into_iter().find(|name| name != leader).unwrap();
    let moves = [other.as_str(), leader];
    for to in &moves[usize::from(writer != leader)..] {
        // The proxies go on meanwhile.
        let mut command = Command::new(env!("CARGO_BIN_EXE_synapsectl"));
        command.args(["writer", "move", "--to", to, "--timeout", "20s", "--config"]);
        let moved = command.arg(&cluster.node(&other).config).output().await.unwrap();
        assert!(moved.status.success(), "{moved:?}\n{}", cluster.report().await);
    }
    let client = cluster.through(&other).await;
    client.batch_execute("INSERT INTO t VALUES (2, 2)").await.unwrap();
    cluster.kill(leader, What::Engine).await;
    if let Err(error) = client.batch_execute("INSERT INTO t VALUES (3, 3)").await {
        panic!("{error:?}\n{}", cluster.report().await);
    }
    cluster.until_value(&other, "SELECT sum(v) FROM t", "6").await;
}
