//! Failovers that meet another fault, or rows that have moved meanwhile.

use rustix::process::Signal;

use crate::cluster::{Cluster, Server, What};
use crate::rounds::signal;
use crate::void::{KEYS, lose};
use crate::{THREE, has, start_with};

impl Cluster {
    /// Waits until one of these nodes has the writer lease by its own status.
    pub(crate) async fn until_holder(&self, among: &[&String]) -> String {
        let look = async || {
            for node in among {
                if self.status(node).await["writer"]["node"] == node.as_str() {
                    return Some((*node).clone());
                }
            }
            None
        };
        self.until("a node has the lease", look).await
    }

    pub(crate) async fn wal_sender(&self, node: &str) -> i64 {
        self.number(node, "SELECT active_pid::int8 FROM pg_replication_slots")
            .await
    }

    /// The writer's server crashes with a commit that its daemon has not read.
    async fn crash_in_commit(&mut self, writer: &str) {
        let mut client = self.client(writer).await;
        client.value("UPDATE t SET v = v + 1 WHERE id = 2").await;
        let sender = self.wal_sender(writer).await;
        signal(sender, Signal::STOP);
        // It cannot be retried with the same result.
        client
            .value("BEGIN; UPDATE t SET v = v + 100 WHERE id = 1 RETURNING random()")
            .await;
        client.send("Q COMMIT").await;
        self.until_waiting(writer, "SyncRep").await;
        signal(sender, Signal::KILL);
        self.kill(writer, What::Postgres).await;
    }
}

/// Two members are a majority as long as the daemon of the failed server runs.
#[tokio::test]
async fn of_two_members_the_second_takes_over_and_no_commit_arrives_late() {
    let mut cluster = start_with(&[Server::Own; 2], KEYS).await;
    let [writer, other] = &cluster.by_role().await;
    cluster.sql(writer, "INSERT INTO t VALUES (1, 0), (2, 0)").await;
    cluster.settle().await;
    cluster.crash_in_commit(writer).await;
    let mut client = cluster.client(other).await;
    client.value("UPDATE t SET v = v + 1 WHERE id = 1").await;
    cluster.start_again(writer, What::Postgres).await;
    cluster.until_ready().await;
    cluster.equal(&["t"]).await;
    let facts = "SELECT concat_ws(' ', sum(v), (SELECT count(*) FROM synapse.voided), \
        (SELECT count(*) FROM synapse.conflict_log)) FROM t";
    assert_eq!(cluster.value(writer, facts).await.unwrap(), "2 1 0");
}

/// The law **writes resume**.
#[tokio::test]
async fn writers_that_crash_in_turn_leave_every_majority_able_to_write() {
    let mut cluster = start_with(&THREE, "wait-timeout = '3m', failover-after = '4s'").await;
    let [first, a, b] = &cluster.by_role().await;
    cluster.sql(first, "INSERT INTO t VALUES (1, 0), (2, 0)").await;
    cluster.settle().await;
    cluster.crash_in_commit(first).await;
    let second = &cluster.until_holder(&[a, b]).await;
    let third = if second == a { b } else { a };
    cluster.crash_in_commit(second).await;
    // If the third went on, the other two would both need its rows for their undo.
    cluster
        .until_problem(third, "too few nodes are free of void commits")
        .await;
    cluster.kill(third, What::Both).await;
    cluster.start_again(first, What::Postgres).await;
    cluster.start_again(second, What::Postgres).await;
    let mut client = cluster.client(first).await;
    client.value("UPDATE t SET v = v + 1 WHERE id = 2").await;
    cluster.start_again(third, What::Both).await;
    cluster.until_ready().await;
    cluster.equal(&["t"]).await;
    // The first unanswered commit is void. The second writer has returned in time to pass on its own.
    assert_eq!(client.value("SELECT array_agg(v ORDER BY id) FROM t").await, "{100,3}");
}

#[tokio::test]
async fn an_undo_leaves_no_value_of_the_row_that_has_taken_a_key() {
    let mut cluster = start_with(&THREE, KEYS).await;
    let schema = "SET ROLE app; CREATE TABLE docs (id int PRIMARY KEY, v int, body text);
        ALTER TABLE docs ALTER body SET STORAGE EXTERNAL";
    cluster.sql_all(schema).await;
    let rows = "INSERT INTO docs SELECT n, 0, repeat(chr(96 + n), 9000) FROM generate_series(1, 5) n";
    cluster.sql("n1", rows).await;
    let nodes @ [writer, a, _] = &cluster.by_role().await;
    let mut clients = lose(&mut cluster, nodes, &["UPDATE docs SET v = v + 1"]).await;
    has(&clients[0].read("Z").await, "UPDATE 5 ZI");
    for later in [
        // Another row takes its key.
        "UPDATE docs SET id = 9 WHERE id = 1",
        "INSERT INTO docs VALUES (1, 0, repeat('z', 9000))",
        // Two swap their keys.
        "BEGIN; UPDATE docs SET id = 0 WHERE id = 2; UPDATE docs SET id = 2 WHERE id = 3; UPDATE docs SET id = 3 WHERE id = 0; END",
        // One moves twice, and both of its keys are taken again.
        "UPDATE docs SET id = 7 WHERE id = 4",
        "UPDATE docs SET id = 4 WHERE id = 5",
        "UPDATE docs SET id = 8 WHERE id = 7",
        "INSERT INTO docs VALUES (7, 0, repeat('y', 9000))",
    ] {
        clients[0].value(later).await;
    }
    cluster.start_again(writer, What::Both).await;
    cluster.resume_all().await;
    cluster.until_ready().await;
    cluster.settle().await;
    let all = "SELECT string_agg(concat(id, left(body, 1), v), ' ' ORDER BY id) FROM docs";
    for node in [a, writer] {
        assert_eq!(
            cluster.value(node, all).await.unwrap(),
            "1z0 2c1 3b1 4e1 7y0 8d1 9a1",
            "on {node}"
        );
    }
    cluster.equal(&["docs"]).await;
}

/// The law **no acknowledged commit is lost**, if the writer is removed before it is replaced.
#[tokio::test]
async fn the_successor_of_a_removed_writer_has_its_commits() {
    let mut cluster = start_with(&THREE, KEYS).await;
    let [writer, lagging, other] = &cluster.by_role().await;
    cluster.sql(writer, "INSERT INTO t VALUES (1, 0)").await;
    cluster.settle().await;
    // Only the node that cannot apply the commit may write next.
    cluster.alter_system(other, "default_transaction_read_only", "on").await;
    let locker = cluster.session(lagging).await;
    locker.batch_execute("BEGIN; SELECT FROM t FOR UPDATE").await.unwrap();
    let mut client = cluster.client(lagging).await;
    client.value("UPDATE t SET v = 1").await;
    cluster.kill(writer, What::Both).await;
    let removed = tokio::spawn(cluster.ctl(other, &["node", "remove", writer, "--confirm"]));
    cluster
        .until_problem(lagging, "has not applied all that the others hold")
        .await;
    client.send("Q SELECT v FROM t").await;
    locker.batch_execute("COMMIT").await.unwrap();
    has(&client.read("Z").await, "(1) SELECT 1");
    has(&removed.await.unwrap(), "exit 0");
}

/// The law **one writer**, when a majority that was removed returns.
#[tokio::test]
async fn removed_nodes_that_return_together_choose_no_second_writer() {
    let mut cluster = start_with(&THREE, "wait-timeout = '3m'").await;
    let [writer, lost, survivor] = &cluster.by_role().await;
    let mut client = cluster.client(survivor).await;
    client.value("INSERT INTO t VALUES (1)").await;
    cluster.settle().await;
    for node in [writer, lost] {
        cluster.kill(node, What::Both).await;
        cluster
            .until_peer(survivor, node, "it is down", |peer| peer["state"] != "connected")
            .await;
    }
    has(
        &cluster
            .ctl(survivor, &["node", "remove", writer, lost, "--confirm"])
            .await,
        "exit 0",
    );
    client.value("INSERT INTO t VALUES (2)").await;
    // They have a writer of their own before they hear of the survivor.
    cluster.kill(survivor, What::Engine).await;
    for node in [writer, lost] {
        cluster.start_again(node, What::Both).await;
    }
    cluster.client(lost).await.value("SELECT 1").await;
    // Their epoch passes the survivor's.
    has(&cluster.ctl(lost, &["writer", "move"]).await, "exit 0");
    cluster.start_again(survivor, What::Engine).await;
    for node in [writer, lost] {
        cluster.until_problem(node, "was removed from the cluster").await;
    }
    for (id, node) in (3..).zip([survivor, writer, lost]) {
        let insert = format!("INSERT INTO t VALUES ({id})");
        cluster.client(node).await.value(&insert).await;
    }
    assert_eq!(cluster.number(survivor, "SELECT count(*) FROM t").await, 5);
    let resync = ["node", "join", "--from", survivor, "--replace-local", "--confirm"];
    has(&cluster.ctl(lost, &resync).await, "exit 0");
    cluster.until_value(lost, "SELECT count(*) FROM t", "5").await;
}
