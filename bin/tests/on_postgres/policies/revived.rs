//! A change of policy brings a row back that all nodes had deleted.

use super::set;
use crate::cluster::{Cluster, Server};

#[tokio::test]
async fn what_a_row_that_comes_back_lacks_is_had_from_any_node_that_still_has_it() {
    let cluster = Cluster::start(&[Server::Own, Server::Eighteen, Server::Own, Server::Own]).await;
    cluster
        .ddl("CREATE TABLE t (id int PRIMARY KEY, a text, big text); ALTER TABLE t ALTER big SET STORAGE EXTERNAL")
        .await;
    cluster
        .sql("n1", "INSERT INTO t VALUES (1, 'a', repeat('x', 9000))")
        .await;
    cluster.settle().await;
    // n2 and n3 see each other's writes. n1 and n4 see neither's, and n1 does not see those of n4.
    let held = [
        ("n2", "n1"),
        ("n2", "n4"),
        ("n3", "n1"),
        ("n3", "n4"),
        ("n2", "n3"),
        ("n4", "n1"),
    ];
    for (from, to) in held {
        cluster.hold(from, to).await;
    }
    // The update does not send `big`, so that only the tables still have it. The delete is later and wins.
    cluster.sql("n2", "UPDATE t SET a = 'by n2'").await;
    cluster.sql("n3", "DELETE FROM t").await;
    cluster.resume("n2", "n3").await;
    cluster.until_value("n2", "SELECT count(*) FROM t", "0").await;
    set(&cluster, "n1", "t", "update-wins");
    // Under the new policy the update brings the row back. It is decided by a node that does not have the row either.
    cluster.sql("n4", "DELETE FROM t").await;
    let row = "SELECT max(a || ' ' || length(big)) FROM t";
    for node in ["n2", "n3"] {
        cluster.until_value(node, row, "by n2 9000").await;
    }
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.value("n4", row).await.as_deref(), Some("by n2 9000"));
}
