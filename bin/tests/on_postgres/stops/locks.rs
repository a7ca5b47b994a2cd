//! Rows that an application has locked while the applier needs them.

use std::time::Duration;

use crate::cluster::{Cluster, MIXED};

/// The applier's session checks for a deadlock once, after it has waited for a tenth of a second.
const LOOKED: Duration = Duration::from_millis(300);

#[tokio::test]
async fn a_deadlock_with_the_applier_never_fails_the_application() {
    let cluster = Cluster::start(&MIXED).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY, v int)").await;
    cluster
        .sql("n1", "INSERT INTO t SELECT i, 0 FROM generate_series(1, 2) i")
        .await;
    cluster.equal(&["t"]).await;
    let application = cluster.session("n1").await;
    application
        .batch_execute("BEGIN; UPDATE t SET v = v + 1 WHERE id = 2")
        .await
        .unwrap();
    cluster
        .sql(
            "n2",
            "BEGIN; UPDATE t SET v = 10 WHERE id = 1; UPDATE t SET v = 10 WHERE id = 2; COMMIT",
        )
        .await;
    // The applier has locked the first row and waits for the second.
    let waits = "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND application_name LIKE 'synapsed apply%'";
    cluster.until_value("n1", waits, "t").await;
    tokio::time::sleep(LOOKED).await;
    application
        .batch_execute("UPDATE t SET v = v + 1 WHERE id = 1; COMMIT")
        .await
        .unwrap();
    cluster.equal(&["t"]).await;
}
