//! A table that is dropped and created again on each node, and whose writer is lost.

use crate::cluster::{Cluster, Server, What};

const TABLE: &str = "CREATE TABLE t (id int PRIMARY KEY)";

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_says_which_rows_of_a_lost_node_belong_to_the_old_table() {
    let mut cluster = Cluster::start_manual(&[Server::Own; 3]).await;
    cluster.sql_all(TABLE).await;
    cluster.hold("n1", "n3").await;
    cluster.hold("n2", "n3").await;
    cluster.sql("n1", "INSERT INTO t VALUES (1)").await;
    cluster.until_value("n2", "SELECT count(*) FROM t", "1").await;
    cluster.sql_all(&format!("DROP TABLE t; {TABLE}")).await;
    restart(&mut cluster, &["n2", "n3"]).await;
    cluster.sql("n1", "INSERT INTO t VALUES (2)").await;
    let rows = "SELECT array_agg(id ORDER BY id) FROM t";
    cluster.until_value("n2", rows, "{2}").await;
    // What n2 was told outlives its daemon.
    restart(&mut cluster, &["n2"]).await;
    cluster.kill("n1", What::Both).await;
    cluster.resume("n2", "n3").await;
    cluster.until_value("n3", rows, "{2}").await;
}

/// The daemon of n1 answers, but cannot look at what was dropped. That does not mean that nothing was.
#[tokio::test(flavor = "multi_thread")]
async fn a_row_of_the_old_table_waits_while_its_origins_server_is_down() {
    let mut cluster = Cluster::start_manual(&[Server::Own; 2]).await;
    cluster.sql_all(TABLE).await;
    cluster.hold("n1", "n2").await;
    cluster.sql("n1", "INSERT INTO t VALUES (1)").await;
    cluster
        .until_peer("n2", "n1", "it has a row to ship", |peer| {
            peer["lag_bytes"].as_u64() > Some(0)
        })
        .await;
    cluster.sql_all(&format!("DROP TABLE t; {TABLE}")).await;
    restart(&mut cluster, &["n2"]).await;
    cluster.stop("n1", What::Postgres).await;
    cluster.resume("n1", "n2").await;
    let is_stopped = async || {
        assert_eq!(cluster.number("n2", "SELECT count(*) FROM t").await, 0);
        let problems = cluster.status("n2").await["problems"].to_string();
        problems.contains("only n1 knows").then_some(())
    };
    cluster.until("n2 waits for n1", is_stopped).await;
    cluster.start_again("n1", What::Postgres).await;
    cluster.sql("n1", "INSERT INTO t VALUES (2)").await;
    cluster.until_value("n2", "SELECT array_agg(id) FROM t", "{2}").await;
}

async fn restart(cluster: &mut Cluster, nodes: &[&str]) {
    for node in nodes {
        cluster.stop(node, What::Engine).await;
        cluster.start_again(node, What::Engine).await;
    }
    cluster.until_ready().await;
}
