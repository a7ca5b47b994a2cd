//! The law **a turn ends with its term**.

use crate::cluster::{Server, What};
use crate::has;

#[tokio::test]
async fn a_failover_in_an_open_migration_leaves_no_fence() {
    // With one writer the former one would end the session of its own port.
    let mut cluster = crate::start_many(&[Server::Own; 3], "wait-timeout = '3m'").await;
    let [lost, next, other] = cluster.by_role().await;
    let mut migration = cluster.client(&lost).await;
    migration.value("BEGIN").await;
    migration.value("ALTER TABLE t ADD never int").await;
    cluster.kill(&lost, What::Both).await;
    for node in [&next, &other] {
        cluster
            .until_value(node, "SELECT count(*) FROM synapse.fences() WHERE raised", "0")
            .await;
    }
    let mut client = cluster.client(&next).await;
    client.value("INSERT INTO t VALUES (1)").await;
    client.value("CREATE TABLE added (id int PRIMARY KEY)").await;
    cluster.start_again(&lost, What::Both).await;

    // Its server stays up, and the transaction on that server's own port stays open.
    let [lost, next, _] = cluster.by_role().await;
    let open = cluster.open(&lost, "ALTER TABLE t ADD never int").await;
    cluster.kill(&lost, What::Engine).await;
    cluster
        .until_value(&next, "SELECT count(*) FROM synapse.fences() WHERE raised", "0")
        .await;
    cluster.client(&next).await.value("INSERT INTO t VALUES (2)").await;
    cluster.start_again(&lost, What::Engine).await;
    let refusal = open.batch_execute("COMMIT").await.unwrap_err();
    has(&format!("{refusal:?}"), "as the writer has ended");
    cluster.equal(&["t"]).await;
    has(&cluster.ctl(&next, &["schema", "diff"]).await, "equal: yes");
}
