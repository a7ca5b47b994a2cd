//! Updates that change a row's key but not its out-of-line values. The server does not send such values.

use crate::cluster::{Cluster, Server};

const SERVERS: [Server; 3] = [Server::Own, Server::Eighteen, Server::Own];

/// A cluster with rows 1 to 4, each with another value of `big`. Every link is paused.
async fn parted() -> Cluster {
    let cluster = Cluster::start(&SERVERS).await;
    cluster
        .ddl("CREATE TABLE t (id int PRIMARY KEY, a text, big text); ALTER TABLE t ALTER big SET STORAGE EXTERNAL")
        .await;
    cluster
        .sql(
            "n1",
            "INSERT INTO t SELECT i, 'first', repeat(i::text, 9000) FROM generate_series(1, 4) i",
        )
        .await;
    cluster.equal(&["t"]).await;
    cluster.hold_all().await;
    cluster
}

#[tokio::test]
async fn two_rows_that_take_one_key_end_as_one_row_everywhere() {
    let cluster = parted().await;
    cluster.sql("n1", "UPDATE t SET id = 5 WHERE id = 1").await;
    cluster.sql("n2", "UPDATE t SET id = 5 WHERE id = 2").await;
    cluster.sql("n3", "INSERT INTO t VALUES (6, 'n3', 'sent')").await;
    cluster.sql("n1", "UPDATE t SET id = 6 WHERE id = 3").await;
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    let rows = "SELECT string_agg(id || ' ' || (big IS NOT NULL), ',' ORDER BY id) FROM t";
    assert_eq!(cluster.value("n3", rows).await.as_deref(), Some("4 true,5 true,6 true"));
}

#[tokio::test]
async fn a_row_that_takes_the_place_of_another_brings_its_own_values() {
    let cluster = parted().await;
    // Without a conflict, row 4 would take its values from the old row in the table.
    cluster.sql("n2", "UPDATE t SET a = 'by n2' WHERE id = 4").await;
    cluster
        .sql(
            "n1",
            "BEGIN; DELETE FROM t WHERE id = 3; UPDATE t SET id = 3 WHERE id = 4; COMMIT",
        )
        .await;
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    let rows = "SELECT string_agg(id || ' ' || left(big, 1), ',' ORDER BY id) FROM t";
    for node in ["n1", "n2", "n3"] {
        assert_eq!(
            cluster.value(node, rows).await.as_deref(),
            Some("1 1,2 2,3 4"),
            "{node}"
        );
    }
}
