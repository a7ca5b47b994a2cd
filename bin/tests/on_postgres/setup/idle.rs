//! What an idle cluster costs.

use std::time::Duration;

use crate::cluster::{Cluster, MIXED};

/// How long an idle cluster is watched.
const WINDOW: Duration = Duration::from_secs(12);
/// The most periods to watch until one is quiet.
const WINDOWS_MAX: usize = 4;
/// How much WAL an idle cluster may write per second.
const BYTES_PER_SECOND_MAX: i64 = 1_000;

#[tokio::test]
async fn an_idle_cluster_writes_almost_no_wal() {
    let cluster = Cluster::start(&MIXED).await;
    // Vacuum writes WAL for the new catalogues. That is the server's own cost.
    for node in cluster.names() {
        cluster.sql(&node, "ALTER SYSTEM SET autovacuum = off").await;
        cluster.sql(&node, "SELECT pg_reload_conf()").await;
    }
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    cluster.sql("n1", "INSERT INTO t SELECT generate_series(1, 1000)").await;
    cluster.sql("n2", "DELETE FROM t WHERE id > 500").await;
    cluster.equal(&["t"]).await;
    // WAL that is written only once, such as a page's first image after a checkpoint, does not count as the cost of an
    // idle cluster.
    let mut written = String::new();
    for _ in 0..WINDOWS_MAX {
        let before = positions(&cluster).await;
        // What is written in this time is what is measured.
        tokio::time::sleep(WINDOW).await;
        let after = positions(&cluster).await;
        let bytes: Vec<i64> = after
            .iter()
            .zip(&before)
            .map(|(after, before)| after - before)
            .collect();
        let seconds = i64::try_from(WINDOW.as_secs()).unwrap();
        if bytes.iter().all(|bytes| *bytes < BYTES_PER_SECOND_MAX * seconds) {
            return;
        }
        written = format!("{written} {bytes:?}");
    }
    panic!("bytes that the nodes wrote in each {WINDOW:?}:{written}");
}

async fn positions(cluster: &Cluster) -> Vec<i64> {
    let mut positions = Vec::new();
    for node in cluster.names() {
        let position = "SELECT pg_current_wal_insert_lsn() - '0/0'";
        positions.push(cluster.number(&node, position).await);
    }
    positions
}
