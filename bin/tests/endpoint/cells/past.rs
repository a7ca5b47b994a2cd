//! The laws **a cell that has gone back in time serves nothing**, and **nothing is deleted before its source is proven**.

use std::process::Command;

use super::{B, ROWS, start_cells, two_cells};
use crate::cluster::{Cluster, Server, What};
use crate::has;

const GONE_BACK: &str = "gone back in time";

#[tokio::test]
async fn a_cell_that_comes_back_from_snapshots_serves_nothing_until_it_has_its_latest_disks() {
    let mut cluster = two_cells().await;
    cluster.until_rows(&B, "-1").await;
    crash(&mut cluster, "cp -a \"$0\" \"$0.old\"").await;
    let (writer, _) = cluster.writer_of(&B).await;
    let (mut client, before) = (cluster.cell_client(&writer).await, marks(&cluster));
    let is_marked = async || {
        client.value("INSERT INTO t SELECT min(id) - 1 FROM t").await;
        (marks(&cluster) > before + 2).then_some(())
    };
    cluster.until("main has heard of later commits", is_marked).await;
    let rows = client.value(ROWS).await;

    crash(&mut cluster, "mv \"$0\" \"$0.latest\" && mv \"$0.old\" \"$0\"").await;
    for node in B {
        cluster.until_problem(node, GONE_BACK).await;
    }
    cluster
        .until_problem("n1", &format!("{writer} of cell b has {GONE_BACK}"))
        .await;
    let nodes = cluster.get("b1", "/v1/writer").await.unwrap().json()["nodes"].take();
    for node in B {
        assert!(
            nodes[node]["writes"] == false && nodes[node]["unfit"].is_string(),
            "{nodes}"
        );
    }
    let other = B.into_iter().find(|it| *it != writer).unwrap();
    has(&resync(&cluster, &writer, other).await, "nothing was deleted");

    crash(&mut cluster, "rm -r \"$0\" && mv \"$0.latest\" \"$0\"").await;
    cluster.writer_of(&B).await;
    assert_eq!(cluster.cell_client("b1").await.value(ROWS).await, rows);
}

#[tokio::test]
async fn the_only_node_of_a_cell_is_not_resynced_from_another_cell() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Own], "failover-after = '1m'").await;
    cluster.add_cell("b1").await;
    cluster.cell_client("b1").await.value("INSERT INTO t VALUES (-1)").await;
    has(&resync(&cluster, "b1", "n1").await, "n1 is in cell main");

    // A daemon that refuses its server has no links, and does not know the members.
    cluster.stop("b1", What::Engine).await;
    cluster
        .until_value("b1", "SELECT bool_or(active) FROM pg_replication_slots", "f")
        .await;
    let lose_slot = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots";
    cluster.sql("b1", lose_slot).await;
    cluster.start_again("b1", What::Engine).await;
    let problems = cluster.until_status("b1", "problems", "refused to continue").await;
    assert!(!problems.contains("--replace-local"), "{problems}");
    has(&problems, "no other node has these rows");
    has(&resync(&cluster, "b1", "n1").await, "n1 is in cell main");
    has(&resync(&cluster, "b1", "b2").await, "b2 cannot be reached");
    assert_eq!(cluster.value("b1", ROWS).await.unwrap(), "-1");
}

async fn resync(cluster: &Cluster, node: &str, from: &str) -> String {
    cluster
        .ctl(node, &["node", "join", "--from", from, "--replace-local", "--confirm"])
        .await
}

/// Kills all of `b`, runs a script on each of its directories, and starts it again.
async fn crash(cluster: &mut Cluster, script: &str) {
    for node in B {
        cluster.kill(node, What::Engine).await;
    }
    for node in B {
        cluster.kill(node, What::Postgres).await;
        for dir in [cluster.node(node).data_dir.clone(), cluster.data_dir(node)] {
            assert!(
                Command::new("sh")
                    .args(["-c", script])
                    .arg(dir)
                    .status()
                    .unwrap()
                    .success()
            );
        }
    }
    for node in B {
        cluster.start_again(node, What::Both).await;
    }
}

/// How many marks of `b` the metadata log of n1 has. Each names a later commit than the one before.
fn marks(cluster: &Cluster) -> usize {
    let mut grep = Command::new("grep");
    grep.args(["-rhoa", "stored/b[^}]*"])
        .arg(cluster.data_dir("n1").join("metadata"));
    let found = String::from_utf8_lossy(&grep.output().unwrap().stdout).into_owned();
    found.lines().count()
}
