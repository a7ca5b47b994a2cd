//! A key change does not send out-of-line values, so after a conflict daemons send them. No such write of a daemon wins
//! against a later write of an application.

use crate::applications::start;
use crate::cluster::{Cluster, What};

/// The first letter of a body tells its row.
const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY, v int, name text UNIQUE, body text);
    ALTER TABLE t ALTER body SET STORAGE EXTERNAL; CREATE TABLE ticks (at timestamptz PRIMARY KEY)";
const FILL: &str = "INSERT INTO t SELECT i, 0, i, repeat(chr(96 + i), 9000) FROM generate_series(1, 8) i";
const ROWS: &str = "SELECT string_agg(concat_ws(' ', id, v, left(body, 1)), ', ' ORDER BY id) FROM t WHERE id > 10";
const TICK: &str = "INSERT INTO ticks VALUES (clock_timestamp())";

/// Waits until `to` has applied all that `from` has committed.
async fn reaches(cluster: &Cluster, from: &str, to: &str) {
    let at = cluster.value(from, &format!("{TICK} RETURNING at")).await.unwrap();
    let arrived = format!("SELECT count(*) FROM ticks WHERE at = '{at}'");
    cluster.until_value(to, &arrived, "1").await;
}

fn has_sent(cluster: &Cluster, node: &str) -> bool {
    let log = std::fs::read_to_string(&cluster.node(node).log).unwrap();
    log.contains("wrote column values again")
}

/// Waits until the daemons of these nodes have sent their values, and all nodes have applied them.
async fn until_sent(cluster: &Cluster, nodes: &[&str]) {
    for node in nodes {
        let look = async || has_sent(cluster, node).then_some(());
        cluster.until(&format!("{node} has sent values"), look).await;
    }
    cluster.settle().await;
}

async fn all_have(cluster: &Cluster, rows: &str) {
    for node in cluster.names() {
        assert_eq!(cluster.value(&node, ROWS).await.as_deref(), Some(rows), "{node}");
    }
}

#[tokio::test]
async fn a_restart_of_a_daemon_undoes_no_write_that_followed_a_key_change() {
    let mut cluster = start(Some("failover-after = '1m'"), SCHEMA).await;
    let [writer, restarted, lagging] = &cluster.writer_first().await;
    let client = cluster.through(writer).await;
    client.batch_execute(FILL).await.unwrap();
    cluster.settle().await;
    // While a node lags, the journals keep the key change.
    cluster.hold(writer, lagging).await;
    for sql in [
        "UPDATE t SET id = id + 10 WHERE id <= 4",
        "UPDATE t SET v = 1 WHERE id IN (11, 12)",
    ] {
        client.batch_execute(sql).await.unwrap();
    }
    reaches(&cluster, writer, restarted).await;
    // Another node updates the other two, as the next writer would.
    cluster.as_app(restarted, "UPDATE t SET v = 1 WHERE id > 12").await;
    reaches(&cluster, restarted, writer).await;
    cluster.hold(writer, restarted).await;
    cluster.hold(lagging, restarted).await;
    cluster.kill(restarted, What::Engine).await;
    cluster.resume(writer, lagging).await;
    for sql in ["UPDATE t SET v = 2 WHERE id > 10", "DELETE FROM t WHERE id IN (12, 14)"] {
        client.batch_execute(sql).await.unwrap();
    }
    cluster.start_again(restarted, What::Engine).await;
    // It captures, and has not caught up.
    reaches(&cluster, restarted, writer).await;
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    all_have(&cluster, "11 2 a, 13 2 c").await;
    for node in cluster.names() {
        let conflicts = cluster.number(&node, "SELECT count(*) FROM synapse.conflict_log").await;
        assert_eq!(conflicts, 0, "{node}");
        assert!(!has_sent(&cluster, &node), "{node} has written without a conflict");
    }
}

/// n2 and n1 have moved different rows to the keys 11 to 14, n1 later. Every link is paused.
async fn in_conflict() -> Cluster {
    let cluster = start(None, SCHEMA).await;
    cluster.as_app("n1", FILL).await;
    cluster.settle().await;
    cluster.hold_all().await;
    cluster.as_app("n2", "UPDATE t SET id = id + 6 WHERE id > 4").await;
    cluster.as_app("n1", "UPDATE t SET id = id + 10 WHERE id <= 4").await;
    cluster
}

#[tokio::test]
async fn values_wait_for_every_member_and_follow_their_row_meanwhile() {
    let mut cluster = in_conflict().await;
    cluster.resume("n1", "n3").await;
    reaches(&cluster, "n1", "n3").await;
    let later =
        "UPDATE t SET v = 1 WHERE id = 11; DELETE FROM t WHERE id = 12; UPDATE t SET body = 'new' WHERE id = 13";
    cluster.as_app("n3", later).await;
    cluster.kill("n3", What::Engine).await;
    cluster.resume("n2", "n1").await;
    reaches(&cluster, "n2", "n1").await;
    // n2 wins row 14 back without sending its body. So the nodes have different bodies, and take them to the next key.
    cluster.as_app("n2", "UPDATE t SET v = 5 WHERE id = 14").await;
    reaches(&cluster, "n2", "n1").await;
    cluster.resume("n1", "n2").await;
    reaches(&cluster, "n1", "n2").await;
    cluster.as_app("n1", "UPDATE t SET id = 15 WHERE id = 14").await;
    reaches(&cluster, "n1", "n2").await;
    let body = "SELECT left(body, 1) FROM t WHERE id = 15";
    assert_ne!(cluster.value("n1", body).await, cluster.value("n2", body).await);
    // n1 finds the rows in its journals, and n2 has them in memory.
    cluster.kill("n1", What::Engine).await;
    cluster.start_again("n1", What::Engine).await;
    cluster.start_again("n3", What::Engine).await;
    cluster.until_ready().await;
    cluster.resume_all().await;
    until_sent(&cluster, &["n1", "n2"]).await;
    let are_equal = async || cluster.difference("t").await.is_none().then_some(());
    cluster.until("the bodies of row 15 are equal", are_equal).await;
    let rows = cluster.value("n1", ROWS).await.unwrap();
    assert!(rows.starts_with("11 1 a, 13 0 n, 15 5 "), "{rows}");
}

#[tokio::test]
async fn values_that_are_sent_carry_no_other_column_and_lose_against_writes_that_they_had_not_seen() {
    let mut cluster = in_conflict().await;
    // n2 waits with its values until every member answers.
    cluster.kill("n3", What::Engine).await;
    cluster.resume("n1", "n2").await;
    reaches(&cluster, "n1", "n2").await;
    let locker = cluster.session("n2").await;
    locker.batch_execute("BEGIN; SELECT FROM t FOR UPDATE").await.unwrap();
    cluster.start_again("n3", What::Engine).await;
    let sending = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'synapsed values left behind'";
    let waiting = format!("{sending} AND wait_event_type = 'Lock'");
    cluster.until_value("n2", &waiting, "1").await;
    // n2 does not see these writes, and its values commit after them.
    cluster.hold("n1", "n2").await;
    let unseen =
        "UPDATE t SET v = 1 WHERE id = 11; DELETE FROM t WHERE id = 12; UPDATE t SET body = 'new' WHERE id = 13";
    cluster.as_app("n1", unseen).await;
    locker.batch_execute("COMMIT").await.unwrap();
    cluster.until_value("n2", sending, "0").await;
    cluster.resume_all().await;
    until_sent(&cluster, &["n2"]).await;
    all_have(&cluster, "11 1 a, 13 0 n, 14 0 d").await;
}
