//! Rows that are larger than a block once could be.

use crate::cluster::{Cluster, MIXED};

#[tokio::test]
async fn a_row_of_many_megabytes_arrives_whole() {
    let cluster = Cluster::start(&MIXED).await;
    cluster
        .ddl("CREATE TABLE files (id int PRIMARY KEY, body bytea); ALTER TABLE files ALTER body SET STORAGE EXTERNAL")
        .await;
    // As text the value is twice as long.
    let body = "decode(repeat(md5('x') || md5('y'), 1250000), 'hex')";
    cluster
        .sql("n1", &format!("INSERT INTO files VALUES (1, {body})"))
        .await;
    cluster.sql("n2", "INSERT INTO files VALUES (2, 'small')").await;
    cluster.settle().await;
    for node in ["n1", "n2"] {
        let sizes = "SELECT string_agg(length(body) || ' ' || md5(body), ',' ORDER BY id) FROM files";
        let wanted = cluster.value("n1", sizes).await.unwrap();
        assert!(wanted.starts_with("40000000 "), "{wanted}");
        assert_eq!(cluster.value(node, sizes).await.unwrap(), wanted);
    }
    cluster.sql("n2", "DELETE FROM files WHERE id = 1").await;
    cluster.settle().await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM files").await, 1);
}
