//! The applier locks tables in the same order as applications. Otherwise they would deadlock each time.

use crate::cluster::{Cluster, MIXED};

#[tokio::test]
async fn an_application_that_writes_the_same_rows_and_the_applier_wait_for_each_other_in_turn() {
    let cluster = Cluster::start(&MIXED).await;
    cluster
        .ddl("CREATE TABLE a (id int PRIMARY KEY, n int); CREATE TABLE b (id int PRIMARY KEY, n int)")
        .await;
    cluster
        .sql("n1", "INSERT INTO a VALUES (1, 0); INSERT INTO b VALUES (1, 0)")
        .await;
    cluster.equal(&["a", "b"]).await;
    // This must hold whichever of the tables comes first.
    for (first, second) in [("a", "b"), ("b", "a")] {
        cluster.hold_all().await;
        let add = |table: &str| format!("UPDATE {table} SET n = n + 1");
        for node in ["n1", "n2"] {
            let both = format!("BEGIN; {}; {}; COMMIT", add(first), add(second));
            cluster.sql(node, &both).await;
        }
        let session = cluster.session("n2").await;
        session.batch_execute("BEGIN").await.unwrap();
        session.batch_execute(&add(first)).await.unwrap();
        cluster.resume("n1", "n2").await;
        let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND application_name LIKE 'synapsed apply%'";
        cluster.until_value("n2", waits, "1").await;
        session.batch_execute(&add(second)).await.unwrap();
        session.batch_execute("COMMIT").await.unwrap();
        cluster.resume_all().await;
        cluster.equal(&["a", "b"]).await;
    }
    let log = std::fs::read_to_string(&cluster.node("n2").postgres_log).unwrap();
    assert!(!log.contains("deadlock detected"), "{log}");
}
