//! Journals that waiting for peers does not empty.

use crate::cluster::{Cluster, Server};

/// Writes `megabytes` into the table `noise` that do not compress, one in each transaction.
pub(crate) async fn noise(cluster: &Cluster, node: &str, megabytes: usize) {
    let session = cluster.session(node).await;
    let insert = "INSERT INTO noise VALUES (gen_random_uuid(), $1)";
    let mut text = vec![0_u8; 1 << 20];
    for _ in 0..megabytes {
        rand::fill(&mut text[..]);
        session.execute(insert, &[&text]).await.unwrap();
    }
}

/// Two nodes with the tables `noise` and `t`, which has one row.
pub(crate) async fn start() -> Cluster {
    let cluster = Cluster::start(&[Server::Own; 2]).await;
    let tables = "CREATE TABLE noise (id uuid PRIMARY KEY, body bytea); ALTER TABLE noise ALTER body SET STORAGE EXTERNAL; \
                  CREATE TABLE t (id int PRIMARY KEY, a text); INSERT INTO t VALUES (1, 'first')";
    cluster.ddl(tables).await;
    cluster
}

/// Waits until a problem of `node` contains `text`, and returns its status.
pub(crate) async fn until_problem(cluster: &Cluster, node: &str, text: &str) -> serde_json::Value {
    let has_it = |status: &serde_json::Value| status["problems"].to_string().contains(text);
    let look = async || Some(cluster.status(node).await).filter(has_it);
    cluster.until(&format!("{node} says: {text}"), look).await
}

/// Waits until no node has a problem.
pub(crate) async fn until_streaming(cluster: &Cluster) {
    for node in cluster.names() {
        let look = async || (cluster.status(&node).await["state"] == "streaming").then_some(());
        cluster.until(&format!("{node} has no problem"), look).await;
    }
}

/// The conflict keeps n1's first write until the durable progress has passed that of n2, which comes after all that n1
/// could not journal. That is more than one step of the overdraft.
#[tokio::test(flavor = "multi_thread")]
async fn a_journal_that_is_full_after_a_conflict_gets_room() {
    let mut cluster = start().await;
    let limited = |text: &str| format!("{text}\n[replication]\njournal-limit = \"64MB\"\n");
    cluster.reconfigure("n1", limited).await;
    cluster.until_ready().await;
    cluster.hold_all().await;
    cluster.sql("n1", "UPDATE t SET a = 'of n1'").await;
    cluster.sql("n2", "UPDATE t SET a = 'of n2'").await;
    noise(&cluster, "n1", 90).await;
    until_problem(&cluster, "n1", "has reached its limit").await;
    cluster.resume_all().await;
    cluster.until_value("n2", "SELECT count(*) FROM noise", "90").await;
    until_streaming(&cluster).await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.value("n1", "SELECT a FROM t").await.as_deref(), Some("of n2"));
}
