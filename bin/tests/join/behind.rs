//! Members that are behind while a node joins.

use crate::add;
use crate::cluster::{Cluster, Server};
use crate::members::{done, until_members, until_nothing_is_left};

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

/// A member remembers a write until all members have said that they have it. The new node has it from its copy.
#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_has_seen_what_a_removed_one_wrote() {
    let cluster = Cluster::start(&[Server::Own; 3]).await;
    let table = "CREATE TABLE t (id int PRIMARY KEY, v text)";
    cluster.ddl(table).await;
    until_members(&cluster, "n1", &["n1", "n2", "n3"]).await;
    // What n1 says counts on n2 only after this row.
    cluster.hold("n1", "n2").await;
    cluster.hold("n1", "n3").await;
    cluster.sql("n1", "INSERT INTO t VALUES (0, 'n1')").await;
    cluster.sql("n3", "INSERT INTO t VALUES (1, 'n3'), (2, 'n3')").await;
    done(&cluster, "n1", &["node", "remove", "n3", "--confirm"]);
    let is_past = async || {
        let members = cluster.get("n1", "/v1/members").await.ok()?.json();
        (members["leaving"] == serde_json::json!([])).then_some(())
    };
    until_members(&cluster, "n1", &["n1", "n2"]).await;
    cluster.until("n3 has left", is_past).await;
    done(
        &cluster,
        "n3",
        &["node", "join", "--from", "n1", "--replace-local", "--confirm"],
    );
    until_members(&cluster, "n1", &["n1", "n2", "n3"]).await;
    cluster.resume("n1", "n3").await;
    cluster.resume("n1", "n2").await;
    cluster.until_ready().await;

    let writes = "UPDATE t SET v = 'later' WHERE id = 1; DELETE FROM t WHERE id = 2";
    cluster.sql("n3", writes).await;
    cluster.equal(&["t"]).await;
    for node in cluster.names() {
        let conflicts = cluster.number(&node, "SELECT count(*) FROM synapse.conflict_log").await;
        assert_eq!(conflicts, 0, "on {node}");
    }
    until_nothing_is_left(&cluster, &["n1", "n2", "n3"]).await;
}
