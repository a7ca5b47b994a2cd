//! The results of concurrent writes to one row, on three nodes with every link paused. What the kernel decides is told by
//! the transcripts in `engine/replication/tests`; here servers carry it out.

use super::parted_among;
use crate::cluster::{Cluster, MIXED, Server};

/// Statements in the order of their commits, so that the last one is the latest.
const STATEMENTS: [(&str, &str); 9] = [
    // Of updates the latest stays, with its whole row.
    ("n2", "UPDATE t SET a = 'n2' WHERE id IN (1, 2)"),
    ("n3", "UPDATE t SET a = 'n3', b = 'n3' WHERE id = 1"),
    ("n1", "UPDATE t SET b = 'n1' WHERE id IN (1, 3)"),
    // Of an update and a delete the later one stays. A row that all delete is gone.
    ("n1", "DELETE FROM t WHERE id IN (4, 7)"),
    (
        "n2",
        "UPDATE t SET a = 'n2' WHERE id IN (4, 5); DELETE FROM t WHERE id = 7",
    ),
    ("n3", "DELETE FROM t WHERE id IN (5, 6, 7)"),
    (
        "n1",
        "DELETE FROM t WHERE id = 6; INSERT INTO t VALUES (6, 'again', 'n1')",
    ),
    // So does the latest of inserts.
    ("n3", "INSERT INTO t VALUES (100, 'n3', 'x')"),
    ("n2", "INSERT INTO t VALUES (100, 'n2', 'x')"),
];

#[tokio::test]
async fn the_latest_write_stays_on_every_node_and_a_row_that_went_can_come_again() {
    let cluster = parted_among(&[Server::Own, Server::Eighteen, Server::Own]).await;
    for (node, sql) in STATEMENTS {
        cluster.sql(node, sql).await;
    }
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    let sql = "SELECT string_agg(id || ':' || a || ':' || b, ' ' ORDER BY id) FROM t WHERE id < 8 OR id = 100";
    assert_eq!(
        cluster.value("n3", sql).await.as_deref(),
        Some("1:first:n1 2:n2:first 3:first:n1 4:n2:first 6:again:n1 100:n2:x")
    );
    let by_kind = cluster.status("n1").await["conflicts"]["by_kind"].clone();
    assert!(by_kind["insert_exists"].as_u64().unwrap() > 0, "{by_kind}");
    cluster.sql("n2", "INSERT INTO t VALUES (7, 'again', 'n2')").await;
    cluster.equal(&["t"]).await;
}

/// While an update of a peer waits for a row's lock, a local transaction writes the row. The row is then checked again.
/// The values that the peer set must remain, also where old rows are sent as a whole.
#[tokio::test]
async fn an_update_that_waited_for_a_local_one_keeps_what_it_set() {
    let cluster = Cluster::start(&MIXED).await;
    cluster
        .ddl(
            "CREATE TABLE merged (id int PRIMARY KEY, a int, b int); \
             CREATE TABLE whole (id int PRIMARY KEY, a int, b int); ALTER TABLE whole REPLICA IDENTITY FULL",
        )
        .await;
    let set = ["table", "set", "--table", "merged", "--policy", "last-write-wins merge"];
    assert!(cluster.synapsectl("n1", &set).status.success());
    cluster
        .sql(
            "n1",
            "INSERT INTO merged VALUES (1, 0, 0); INSERT INTO whole VALUES (1, 0, 0)",
        )
        .await;
    cluster.equal(&["merged", "whole"]).await;
    for table in ["merged", "whole"] {
        let local = cluster.session("n2").await;
        local
            .batch_execute(&format!("BEGIN; UPDATE {table} SET a = 1"))
            .await
            .unwrap();
        cluster.sql("n1", &format!("UPDATE {table} SET b = 1")).await;
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE application_name LIKE 'synapsed apply%' AND wait_event_type = 'Lock'";
        cluster.until_value("n2", waits, "1").await;
        local.batch_execute("COMMIT").await.unwrap();
        cluster.equal(&[table]).await;
    }
    let row = cluster.value("n2", "SELECT a || ',' || b FROM merged").await;
    assert_eq!(row.as_deref(), Some("1,1"));
}
