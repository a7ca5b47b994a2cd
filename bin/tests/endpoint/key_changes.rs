//! A key change does not send out-of-line values. Its row is kept all the same when the writer fails.

use rustix::process::Signal;

use crate::cluster::{Cluster, What};
use crate::rounds::signal;
use crate::void::{KEYS, lose_at_once};
use crate::{THREE, start_with};

/// With a deferrable constraint, peers write each row as a whole. The first letter of a body tells its row.
const SCHEMA: &str = "SET ROLE app; CREATE TABLE docs (id int PRIMARY KEY, place int UNIQUE DEFERRABLE, body text);
    ALTER TABLE docs ALTER body SET STORAGE EXTERNAL";
const FILL: &str = "INSERT INTO docs SELECT i, i, repeat(chr(96 + i), 9000) FROM generate_series(1, 4) i";
const ROWS: &str = "SELECT string_agg(concat_ws(' ', id, left(body, 1)), ', ' ORDER BY id) FROM docs WHERE id > 10";

async fn start(keys: &str) -> Cluster {
    let cluster = start_with(&THREE, keys).await;
    cluster.ddl(SCHEMA).await;
    cluster.sql("n1", FILL).await;
    cluster.settle().await;
    cluster
}

/// Locks the rows on a server, so that its node stores the writer's commits and does not apply them. The session may write
/// there.
async fn locked(cluster: &Cluster, node: &str) -> tokio_postgres::Client {
    let locker = cluster.session(node).await;
    locker
        .batch_execute("SET synapse.ddl = 'alone'; BEGIN; SELECT FROM docs FOR UPDATE")
        .await
        .unwrap();
    locker
}

/// The law **writes resume without an operator**.
#[tokio::test]
async fn a_successor_needs_no_value_from_a_dead_writer() {
    let mut cluster = start(KEYS).await;
    let [writer, a, b] = &cluster.by_role().await;
    let lockers = [locked(&cluster, a).await, locked(&cluster, b).await];
    let mut client = cluster.client(a).await;
    for sql in [
        "UPDATE docs SET id = id + 10 WHERE id < 4",
        "UPDATE docs SET id = 21 WHERE id = 11",
        "UPDATE docs SET body = repeat('n', 9000) WHERE id = 4; UPDATE docs SET id = 14 WHERE id = 4",
        "UPDATE docs SET id = 11 WHERE id = 12; UPDATE docs SET id = 12 WHERE id = 13; UPDATE docs SET id = 13 WHERE id = 11",
    ] {
        client.value(sql).await;
    }
    cluster.kill(writer, What::Both).await;
    for locker in lockers {
        locker.batch_execute("COMMIT").await.unwrap();
    }
    assert_eq!(client.value(ROWS).await, "12 c, 13 b, 14 n, 21 a");
    for node in [a, b] {
        cluster.until_value(node, ROWS, "12 c, 13 b, 14 n, 21 a").await;
    }
}

/// The law **no acknowledged commit is lost**. Only a concurrent write that has replaced the same values takes the row along.
#[tokio::test]
async fn a_void_delete_takes_no_row_whose_key_change_stands() {
    let mut cluster = start(KEYS).await;
    let nodes @ [writer, a, b] = &cluster.by_role().await;
    let lockers = [locked(&cluster, a).await, locked(&cluster, b).await];
    for (from, to) in [(a, writer), (b, writer), (a, b), (b, a)] {
        cluster.hold(from, to).await;
    }
    cluster
        .client(a)
        .await
        .value("UPDATE docs SET id = id + 10 WHERE id < 5")
        .await;
    // It cannot be retried with the same result.
    let delete = "BEGIN; DELETE FROM docs RETURNING random(); COMMIT";
    let mut void = lose_at_once(&mut cluster, nodes, &[delete]).await.remove(0);
    let past_the_writer = [
        "UPDATE docs SET place = 9 WHERE id = 2; DELETE FROM docs WHERE id IN (3, 4); COMMIT",
        "DELETE FROM docs WHERE id = 4; COMMIT",
    ];
    for (locker, sql) in lockers.iter().zip(past_the_writer) {
        locker.batch_execute(sql).await.unwrap();
    }
    // The term has ended. Only the dead writer may still have row 4.
    let next = cluster.until_holder(&[a, b]).await;
    cluster
        .until_problem(&next, "has not applied all that the others hold")
        .await;
    cluster.start_again(writer, What::Both).await;
    for node in [a, b] {
        cluster.until_value(node, ROWS, "11 a, 12 b, 13 c").await;
    }
    cluster.resume_all().await;
    cluster
        .until_value(writer, "SELECT count(*) FROM synapse.voided", "1")
        .await;
    assert_eq!(void.read("Z").await, "E40001 ZI");
    cluster.equal(&["docs"]).await;
    assert_eq!(cluster.value(writer, ROWS).await.unwrap(), "11 a, 12 b, 13 c");
    let log = std::fs::read_to_string(&cluster.node(a).log).unwrap();
    let warning = log.lines().find(|line| line.contains("so the row is gone"));
    assert!(warning.is_some_and(|line| line.contains("14")), "{warning:?}");
}

/// The only node with the values has committed the key change, and its capture has not read that yet.
#[tokio::test]
async fn a_row_is_not_missed_between_its_old_key_and_its_new_one() {
    const PAUSE: &str = "CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql SET lock_timeout = 0
            AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        COMMENT ON FUNCTION pause IS 'synapse: fires on each node';
        CREATE TRIGGER pause AFTER INSERT OR UPDATE ON docs FOR EACH ROW EXECUTE FUNCTION pause();
        ALTER TABLE docs ENABLE REPLICA TRIGGER pause";
    let mut cluster = start(KEYS).await;
    cluster.ddl(&format!("SET ROLE app; {PAUSE}")).await;
    let nodes @ [writer, a, b] = &cluster.by_role().await;
    let (locker, pause) = (locked(&cluster, a).await, cluster.session(b).await);
    pause.batch_execute("SELECT pg_advisory_lock(1)").await.unwrap();
    cluster.hold(a, writer).await;
    cluster.hold(a, b).await;
    cluster
        .client(a)
        .await
        .value("UPDATE docs SET id = 13 WHERE id = 3")
        .await;
    cluster
        .until_value(
            b,
            "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'advisory'",
            "1",
        )
        .await;
    let _void = lose_at_once(
        &mut cluster,
        nodes,
        &["BEGIN; DELETE FROM docs RETURNING random(); COMMIT"],
    )
    .await;
    let next = cluster.until_holder(&[a, b]).await;
    cluster
        .until_problem(&next, "has not applied all that the others hold")
        .await;
    cluster.start_again(writer, What::Both).await;
    cluster.until_problem(writer, "no node gives their rows").await;
    let sender = cluster.number(b, "SELECT pid FROM pg_stat_replication").await;
    signal(sender, Signal::STOP);
    drop(pause);
    cluster.until_value(b, ROWS, "13 c").await;
    locker
        .batch_execute("DELETE FROM docs WHERE id = 3; COMMIT")
        .await
        .unwrap();
    let has_asked = async || {
        let (log, status) = (
            std::fs::read_to_string(&cluster.node(a).log).unwrap(),
            cluster.status(a).await,
        );
        assert!(!log.contains("so the row is gone"), "{log}");
        format!("{log}{status}").contains("its capture is behind").then_some(())
    };
    cluster
        .until("the node without the row has asked for it", has_asked)
        .await;
    signal(sender, Signal::CONT);
    cluster.until_value(a, ROWS, "13 c").await;
}

/// A commit is invisible until peers have applied it, and they need values of its rows for that.
#[tokio::test]
async fn a_commit_that_waits_until_it_is_applied_gives_peers_its_values() {
    let cluster = start(&format!("{KEYS}, quorum = 'applied'")).await;
    let [writer, a, b] = &cluster.by_role().await;
    let mut client = cluster.client(a).await;
    client.value("UPDATE docs SET id = id + 10 WHERE id < 3").await;
    cluster.settle().await;
    for node in [a, b] {
        cluster.hold(node, writer).await;
    }
    cluster.sql_alone(a, "DELETE FROM docs WHERE id = 12").await;
    cluster.until_value(b, ROWS, "11 a").await;
    client.value("UPDATE docs SET place = 9 WHERE id = 12").await;
    cluster.resume_all().await;
    cluster.equal(&["docs"]).await;
    assert_eq!(client.value(ROWS).await, "11 a, 12 b");
}

/// The law **writes resume without an operator**, when the writer's last update brings a row back.
#[tokio::test]
async fn a_row_that_comes_back_takes_its_values_from_a_third_node() {
    let mut cluster = start(KEYS).await;
    let [writer, a, b] = &cluster.by_role().await;
    let mut client = cluster.client(b).await;
    // No journal has the body under this key.
    client.value("UPDATE docs SET id = 11 WHERE id = 1").await;
    cluster.settle().await;
    cluster.hold(a, writer).await;
    cluster.hold(a, b).await;
    cluster.sql_alone(a, "DELETE FROM docs WHERE id = 11").await;
    let locker = locked(&cluster, a).await;
    client.value("UPDATE docs SET place = -place").await;
    cluster.kill(writer, What::Both).await;
    locker.batch_execute("COMMIT").await.unwrap();
    cluster.until_value(a, ROWS, "11 a").await;
}
