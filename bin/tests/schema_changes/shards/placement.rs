//! The server's side of `shard/map`. The tests write the placement as a move would.

use synapse_engine_identity::CellName;
use synapse_shard_map::{Key, Move, MoveId, Placement, Shard, ShardSet, Stage, Version};
use tokio_postgres::Client;

use crate::cluster::{Cluster, Server};
use crate::{has, refusal, start};

const LOCKS: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND classid = 1400456220";

async fn with_table(server: Server) -> Cluster {
    let cluster = start(&[server]).await;
    let table = "CREATE TABLE t (k int PRIMARY KEY, v int); SELECT synapse.shard_table('t', 'k')";
    cluster.run("n1", table).await;
    cluster
}

async fn close(cluster: &Cluster, key: i64) {
    let moving = ShardSet::from_iter([Key::Integer(key).shard()]).bits();
    let sql = format!(
        "INSERT INTO synapse.placement VALUES (true, 'main', 1, ~0::bit(256), '{moving}', 'closed'); SELECT setval('synapse.drained', 1)"
    );
    cluster.sql("n1", &sql).await;
}

async fn succeeds(session: &Client, sql: &str) -> bool {
    let outcome = session.batch_execute(sql).await;
    if let Err(error) = &outcome {
        assert!(matches!(error.code().unwrap().code(), "57P99" | "40001"), "{error:?}");
    }
    outcome.is_ok()
}

#[tokio::test]
async fn the_server_admits_what_the_map_admits() {
    let cluster = with_table(Server::Own).await;
    let (session, cell) = (cluster.app("n1").await, CellName::MAIN);
    let keys =
        "SELECT synapse.shard_of(-7), synapse.shard_of('über'::varchar), synapse.shard_of(repeat('ab', 16)::uuid)";
    let row = session.query_one(keys, &[]).await.unwrap();
    for (at, key) in [Key::Integer(-7), Key::Text("über".as_bytes()), Key::Uuid([0xab; 16])]
        .iter()
        .enumerate()
    {
        assert_eq!(row.get::<_, i32>(at), i32::from(key.shard().0));
    }
    let it = Move {
        id: MoveId {
            source: cell,
            after: Version(0),
        },
        target: cell,
        shards: "1-2".parse().unwrap(),
    };
    for (stage, serves, drained) in [
        (Stage::Sending, "0-2", 5),
        (Stage::Sending, "0-2", 6),
        (Stage::Closed, "0-2", 5),
        (Stage::Given, "0", 0),
        (Stage::Receiving, "0,255", 0),
        (Stage::Discarding, "3", 0),
    ] {
        let placement = Placement {
            cell,
            version: Version(5),
            serves: serves.parse().unwrap(),
            moving: Some((it, stage)),
        };
        let (serves, moving) = (placement.serves.bits(), it.shards.bits());
        let set = format!(
            "DELETE FROM synapse.placement;
             INSERT INTO synapse.placement VALUES (true, 'main', 5, '{serves}', '{moving}', lower('{stage:?}'));
             SELECT setval('synapse.drained', {drained})"
        );
        cluster.sql("n1", &set).await;
        for shard in [0, 1, 3, 255].map(Shard) {
            let serves = placement.serves.contains(shard);
            for (call, wanted) in [
                (
                    format!("may_write({shard})"),
                    placement.admits_write(shard, Version(drained)),
                ),
                (format!("enter('{{{shard}}}')"), serves),
                (
                    format!("enter('{{{shard}}}', true)"),
                    serves && placement.holds() == placement.serves,
                ),
            ] {
                assert_eq!(
                    succeeds(&session, &format!("SELECT synapse.{call}")).await,
                    wanted,
                    "{call}: {placement:?}"
                );
            }
        }
    }
    // Before its first move, only `main` has shards.
    cluster.sql("n1", "DELETE FROM synapse.placement").await;
    assert!(succeeds(&session, "INSERT INTO t VALUES (2)").await);
    cluster.sql("n1", "UPDATE synapse.node SET cell = 'b'").await;
    assert!(!succeeds(&session, "INSERT INTO t VALUES (1)").await);
}

#[tokio::test]
async fn a_write_of_all_shards_ends_if_it_has_locked_before_a_switch_and_does_not_begin_in_one() {
    let cluster = with_table(Server::Own).await;
    cluster.run("n1", "INSERT INTO t VALUES (1), (2)").await;
    let (early, late) = (cluster.app("n1").await, cluster.app("n1").await);
    assert!(succeeds(&early, "BEGIN; SELECT synapse.lock_served()").await);
    close(&cluster, 1).await;
    assert!(succeeds(&early, "UPDATE t SET v = 1; COMMIT").await);
    assert!(succeeds(&late, "BEGIN; SELECT synapse.lock_served()").await);
    assert_eq!(cluster.number("n1", LOCKS).await, 0);
    assert!(!succeeds(&late, "UPDATE t SET v = 2").await);
}

#[tokio::test]
async fn every_way_to_write_meets_the_guard() {
    let cluster = with_table(Server::Eighteen).await;
    cluster
        .run("n1", "INSERT INTO t VALUES (1), (2); CREATE VIEW v AS TABLE t")
        .await;
    let (session, old) = (cluster.app("n1").await, cluster.app("n1").await);
    old.batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t")
        .await
        .unwrap();
    close(&cluster, 1).await;
    let same = (3..)
        .find(|key| Key::Integer(*key).shard() == Key::Integer(1).shard())
        .unwrap();
    for sql in [
        &format!("INSERT INTO v VALUES ({same})"),
        "INSERT INTO t VALUES (1) ON CONFLICT (k) DO UPDATE SET v = 1",
        "INSERT INTO t SELECT generate_series(3, 5000)",
        "UPDATE t SET v = 1",
        "WITH gone AS (DELETE FROM t) SELECT",
        "MERGE INTO t USING (SELECT) s ON k = 1 WHEN MATCHED THEN DELETE",
    ] {
        has(&refusal(&session, sql).await, "57P99 cell main does not write shard");
    }
    let mut copy = std::pin::pin!(session.copy_in("COPY t (k) FROM STDIN").await.unwrap());
    futures_util::SinkExt::send(&mut copy, std::io::Cursor::new(format!("{same}\n")))
        .await
        .unwrap();
    assert_eq!(copy.finish().await.unwrap_err().code().unwrap().code(), "57P99");
    session.batch_execute("UPDATE t SET v = 1 WHERE k = 2").await.unwrap();
    has(
        &refusal(&old, "UPDATE t SET v = 1 WHERE k = 1").await,
        "40001 shards have moved",
    );
}

#[tokio::test]
async fn a_transaction_holds_few_locks_and_keeps_them_as_long_as_its_rows() {
    let cluster = with_table(Server::Own).await;
    let session = cluster.app("n1").await;
    for (sql, locks) in [
        ("BEGIN; SAVEPOINT s; INSERT INTO t VALUES (1); UPDATE t SET v = 1", 1),
        ("ROLLBACK TO s", 0),
        ("INSERT INTO t VALUES (1)", 1),
        ("INSERT INTO t SELECT generate_series(2, 5000)", 17),
        ("COMMIT", 0),
        ("BEGIN; DELETE FROM t WHERE k = 1", 1),
    ] {
        session.batch_execute(sql).await.unwrap();
        assert_eq!(cluster.number("n1", LOCKS).await, locks, "{sql}");
    }
    // A move waits for this transaction, which may go on.
    close(&cluster, 1).await;
    session.batch_execute("INSERT INTO t VALUES (1); COMMIT").await.unwrap();
    has(&refusal(&session, "DELETE FROM t WHERE k = 1").await, "57P99");
}
