//! A writer that renews its lease, and cannot keep its promises.

use rustix::process::Signal;

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::rounds::signal;
use crate::void::KEYS;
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
    let epoch = async || cluster.status(last).await["writer"]["epoch"].as_u64().unwrap();
    let (sender, before) = (cluster.wal_sender(next).await, epoch().await);
    signal(sender, Signal::STOP);
    client.value("INSERT INTO t VALUES (2)").await;
    assert_eq!(cluster.number(last, "SELECT count(*) FROM t").await, 2);
    assert_eq!(epoch().await, before + 1, "the stalled node has taken the lease again");
    signal(sender, Signal::CONT);
    cluster
        .until_value(next, "SELECT count(*) FROM synapse.voided", "1")
        .await;
    cluster.equal(&["t"]).await;
}

#[tokio::test]
async fn a_writer_whose_other_standby_is_missing_says_so_and_gives_way() {
    let cluster = start_with(&THREE, KEYS).await;
    let [writer, a, b] = &cluster.by_role().await;
    let names = r#"FIRST 2 ("synapsed capture", archive)"#;
    cluster.alter_system(writer, "synchronous_standby_names", names).await;
    cluster.until_problem(writer, "a standby that is not connected").await;
    cluster.until_holder(&[a, b]).await;
    cluster.client(a).await.value("INSERT INTO t VALUES (1)").await;
}

/// The law **writes resume**. The lease must leave the locked node, or never go there.
#[tokio::test]
async fn a_node_that_cannot_apply_does_not_keep_the_lease() {
    let mut cluster = start_with(&THREE, "wait-timeout = '3m', failover-after = '3s'").await;
    let [writer, locked, well] = &cluster.by_role().await;
    let mut client = cluster.client(well).await;
    client.value("INSERT INTO t VALUES (1, 0)").await;
    cluster.settle().await;
    let locker = cluster.session(locked).await;
    locker.batch_execute("BEGIN; SELECT FROM t FOR UPDATE").await.unwrap();
    client.value("UPDATE t SET v = 1").await;
    let is_named = async || {
        cluster
            .ctl(well, &["writer", "show"])
            .await
            .contains("has tried to apply")
            .then_some(())
    };
    cluster.until("the lock is a reason against the node", is_named).await;
    // A node whose server is down does not ask for the lease.
    cluster.kill(well, What::Postgres).await;
    cluster.kill(writer, What::Both).await;
    cluster.until_holder(&[locked]).await;
    cluster.start_again(well, What::Postgres).await;
    assert_eq!(client.value("UPDATE t SET v = v + 1 RETURNING v").await, "2");
}

/// The law **no read is void**.
#[tokio::test]
async fn a_commit_that_is_cancelled_on_the_server_is_shown_to_no_new_transaction() {
    let cluster = start_with(&THREE, KEYS).await;
    let [writer, a, b] = &cluster.by_role().await;
    let (mut first, mut second) = (cluster.client(a).await, cluster.client(a).await);
    for (id, end) in [(1, "pg_cancel_backend"), (2, "pg_terminate_backend")] {
        cluster.hold(writer, a).await;
        cluster.hold(writer, b).await;
        first.send(&format!("Q INSERT INTO t VALUES ({id})")).await;
        cluster.until_waiting(writer, "SyncRep").await;
        let end = format!("SELECT {end}(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
        cluster.sql(writer, &end).await;
        cluster
            .until_value(writer, "SELECT count(*) FROM t", &id.to_string())
            .await;
        let probe = async || {
            second.send("Q SELECT count(*) FROM t").await;
            let waits =
                async || (cluster.console(a, "SHOW CLIENTS").await.matches("waiting").count() >= 2).then_some(());
            tokio::select! {
                _ = second.read("Z") => None,
                () = cluster.until("both clients wait", waits) => Some(()),
            }
        };
        cluster.until("the endpoint holds a read back", probe).await;
        cluster.resume_all().await;
        assert_eq!(first.read("Z").await, "INSERT 0 1 ZI");
        assert_eq!(second.read("Z").await, format!("T ({id}) SELECT 1 ZI"));
    }
}
