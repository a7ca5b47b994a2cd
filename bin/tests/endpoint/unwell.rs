//! A writer that renews its lease, and cannot keep its promises.

use rustix::process::Signal;

use crate::cluster::{Cluster, Server};
use crate::raw::Raw;
use crate::rounds::signal;
use crate::{THREE, has, start, start_with};

impl Cluster {
    pub(crate) async fn alter_system(&self, node: &str, name: &str, value: &str) {
        self.sql(node, &format!("ALTER SYSTEM SET {name} = '{value}'")).await;
        self.sql(node, "SELECT pg_reload_conf()").await;
    }
}

#[tokio::test]
async fn no_commit_is_acknowledged_if_another_standby_could_release_it() {
    let cluster = start(&[Server::Eighteen], "wait-timeout = '3m'").await;
    let marked = "BEGIN; SET LOCAL synchronous_commit = remote_write; INSERT INTO t VALUES (1); SELECT synapse.provisional(false); ROLLBACK";
    for (setting, is_safe) in [
        (r#"ANY 1 ("synapsed capture", archive)"#, false),
        (r#"FIRST 2 ("synapsed capture", archive)"#, true),
        (r#""synapsed capture", archive"#, false),
        (r#"any 2 ("a,b", "synapsed capture")"#, true),
        (r#"2 ("synapsed capture", a, b)"#, false),
        (r#"1("synapsed capture")"#, true),
        ("*", false),
        (r#""synapsed capture""#, true),
    ] {
        cluster.alter_system("n1", "synchronous_standby_names", setting).await;
        cluster
            .until_value("n1", "SHOW synchronous_standby_names", setting)
            .await;
        // A commit that comes before the daemon has seen the change is refused by the server itself.
        let answer = Raw::connect(cluster.node("n1").postgres_port, &[])
            .await
            .query(marked)
            .await;
        assert_eq!(!answer.contains("E55000"), is_safe, "{setting}: {answer}");
        let is_seen = async || {
            let problems = cluster.status("n1").await["problems"].to_string();
            (problems.contains("must wait for all of them") != is_safe).then_some(())
        };
        cluster.until(setting, is_seen).await;
    }
    cluster.client("n1").await.value("INSERT INTO t VALUES (1)").await;
}

#[tokio::test]
async fn a_writer_that_is_read_only_or_stalled_gives_way() {
    let cluster = start_with(&THREE, "wait-timeout = '3m', failover-after = '3s'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let mut client = cluster.client(a).await;
    cluster
        .alter_system(writer, "default_transaction_read_only", "on")
        .await;
    let next = &cluster.until_holder(&[a, b]).await;
    let last = if next == a { b } else { a };
    let shown = cluster.ctl(a, &["writer", "show"]).await;
    has(&shown, "its server is read-only");

    let is_writing = async || (client.query("INSERT INTO t VALUES (1)").await == "INSERT 0 1 ZI").then_some(());
    cluster.until("the next writer takes a write", is_writing).await;
    let sender = cluster.wal_sender(next).await;
    signal(sender, Signal::STOP);
    client.value("INSERT INTO t VALUES (2)").await;
    assert_eq!(cluster.number(last, "SELECT count(*) FROM t").await, 2);
    signal(sender, Signal::CONT);
    cluster
        .until_value(next, "SELECT count(*) FROM synapse.voided", "1")
        .await;
    cluster.equal(&["t"]).await;
}
