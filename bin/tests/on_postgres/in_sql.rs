//! What applications and monitoring see of the cluster in SQL.

use crate::cluster::{Cluster, Server, What};

const STATES: &str = "SELECT string_agg(node || ' ' || state, ', ' ORDER BY node) FROM synapse.cluster_nodes";

#[tokio::test(flavor = "multi_thread")]
async fn members_positions_and_the_quorum_are_seen_in_sql() {
    let mut cluster = Cluster::start(&[Server::Own, Server::Eighteen, Server::Own]).await;
    cluster.until_value("n1", STATES, "n1 alive, n2 alive, n3 alive").await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    let waits = "SELECT synapse.wait_for_peers()";
    for round in 0..5 {
        cluster.sql("n1", &format!("INSERT INTO t VALUES ({round})")).await;
        assert_eq!(cluster.value("n1", waits).await.as_deref(), Some("t"));
        for node in ["n2", "n3"] {
            let rows = cluster.number(node, "SELECT count(*) FROM t").await;
            assert_eq!(rows, round + 1, "{node}");
        }
    }
    let applied = "SELECT count(*) FROM synapse.replication_status WHERE applied_lsn IS NOT NULL";
    cluster.sql("n2", "INSERT INTO t VALUES (100)").await;
    cluster.sql("n3", "INSERT INTO t VALUES (101)").await;
    cluster.until_value("n1", applied, "3").await;

    cluster.hold("n1", "n3").await;
    cluster.sql("n1", "INSERT INTO t VALUES (102)").await;
    let soon = "SELECT synapse.wait_for_peers('200 ms')";
    assert_eq!(cluster.value("n1", soon).await.as_deref(), Some("f"));
    cluster.resume("n1", "n3").await;
    assert_eq!(cluster.value("n1", waits).await.as_deref(), Some("t"));

    cluster.kill("n3", What::Both).await;
    cluster.until_value("n1", STATES, "n1 alive, n2 alive, n3 failed").await;
    let quorum = "SELECT synapse.check_quorum()";
    assert_eq!(cluster.value("n1", quorum).await.as_deref(), Some("t"));
    cluster.kill("n2", What::Both).await;
    cluster.until_value("n1", quorum, "f").await;
    cluster.kill("n1", What::Engine).await;
    cluster
        .until_value("n1", STATES, "n1 unknown, n2 unknown, n3 unknown")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_can_wait_until_all_nodes_have_applied_it() {
    let cluster = Cluster::start(&[Server::Own, Server::Eighteen]).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    cluster
        .sql(
            "n1",
            "ALTER SYSTEM SET synchronous_standby_names = '\"synapsed capture\"'",
        )
        .await;
    cluster.sql("n1", "SELECT pg_reload_conf()").await;
    let is_sync = "SELECT sync_state FROM pg_stat_replication";
    cluster.until_value("n1", is_sync, "sync").await;
    // Commits begin to wait when the checkpointer has read the setting too.
    cluster.sql("n1", "CHECKPOINT").await;
    for id in 0..10 {
        let write = format!("BEGIN; SET LOCAL synchronous_commit = remote_apply; INSERT INTO t VALUES ({id}); COMMIT");
        cluster.sql("n1", &write).await;
        assert_eq!(cluster.number("n2", "SELECT count(*) FROM t").await, id + 1);
    }
    // What n2 writes reaches n1, which waits for nobody with it.
    cluster.sql("n2", "INSERT INTO t VALUES (100)").await;
    cluster.settle().await;
    cluster.equal(&["t"]).await;
}
