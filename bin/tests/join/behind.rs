//! Members that are behind while a node joins.

use crate::add;
use crate::cluster::{Cluster, Server};

/// The copy waits until its donor has caught up. So a member that is behind must not wait for the node that is copied.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_being_copied_holds_up_no_search_for_large_values() {
    const LOCKED: &str = "CREATE TABLE y (id int PRIMARY KEY)";
    // With a deferrable constraint, peers write each row as a whole.
    const DOCS: &str = "CREATE TABLE docs (id int PRIMARY KEY, place int UNIQUE DEFERRABLE, body text);
        ALTER TABLE docs ALTER body SET STORAGE EXTERNAL";
    let mut cluster = Cluster::start(&[Server::Own; 2]).await;
    cluster.ddl(&format!("{LOCKED}; {DOCS}")).await;
    let fill = "INSERT INTO y VALUES (0); INSERT INTO docs VALUES (0, 0, repeat('a', 9000))";
    cluster.sql("n1", fill).await;
    add(&mut cluster, "n3").await;
    cluster.sql("n3", LOCKED).await;
    let fenced = "SELECT count(*) > 0 FROM pg_trigger WHERE tgrelid = 'y'::regclass AND NOT tgisinternal";
    cluster.until_value("n3", fenced, "t").await;
    let in_the_way = cluster.session("n3").await;
    let lock = "BEGIN; LOCK TABLE y IN SHARE MODE";
    in_the_way.batch_execute(lock).await.unwrap();
    cluster.sql("n3", DOCS).await;
    let is_stalled = async || {
        let waits = cluster.status("n3").await["join"]["waits"].to_string();
        waits.contains("lock timeout").then_some(())
    };
    cluster.until("the copy waits for y", is_stalled).await;

    // TRUNCATE ends a batch. When n2 applies a key change, the row has another key on n1, so n2 asks all members.
    cluster.hold("n1", "n2").await;
    for _ in 0..40 {
        for sql in ["INSERT INTO y VALUES (1)", "UPDATE docs SET id = id + 1", "TRUNCATE y"] {
            cluster.sql("n1", sql).await;
        }
    }
    cluster.resume("n1", "n2").await;
    let row = "SELECT id || ' ' || length(body) FROM docs";
    cluster.until_value("n2", row, "40 9000").await;
    in_the_way.batch_execute("ROLLBACK").await.unwrap();
    cluster.until_ready().await;
    cluster.equal(&["docs", "y"]).await;
}
