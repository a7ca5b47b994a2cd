//! The law **a value has one row**, for an id that a client gives while a sequence draws the same in another cell.

use synapse_wal_testing::cases;

use super::ids::three_cells;
use crate::cluster::Cluster;
use crate::has;
use crate::raw::Raw;

const TABLE: &str = "CREATE TABLE task (id serial PRIMARY KEY, org int NOT NULL)";
const WAITS: &str = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
/// The organisation that draws, and the one that gives.
const PAIRS: [(u32, u32); 3] = [(1, 2), (2, 3), (3, 1)];
const WRITERS: [&str; 3] = ["b1", "n1", "c1"];

async fn draw(client: &mut Raw, org: u32) -> u32 {
    let sql = format!("INSERT INTO task (org) VALUES ({org}) RETURNING id");
    client.value(&sql).await.parse().unwrap()
}

fn give(id: u32, org: u32) -> String {
    format!("INSERT INTO task VALUES ({id}, {org})")
}

async fn until_one_waits(cluster: &Cluster) {
    let look = async || {
        for node in WRITERS {
            if cluster.number(node, WAITS).await > 0 {
                return Some(());
            }
        }
        None
    };
    cluster.until("a search waits", look).await;
}

#[tokio::test]
async fn a_given_id_meets_no_drawn_one() {
    let cluster = three_cells(TABLE, "SELECT synapse.shard_table('task', 'org')").await;
    cases!(
        it_waits_for_the_transaction_that_has_drawn_it(&cluster),
        other_ids_wait_for_nobody(&cluster),
        it_is_not_drawn_afterwards(&cluster),
        an_old_snapshot_misses_no_drawn_id(&cluster)
    );
    let twice = "SELECT count(*) - count(DISTINCT id) FROM task";
    assert_eq!(cluster.client("n1").await.value(twice).await, "0");
}

async fn it_waits_for_the_transaction_that_has_drawn_it(cluster: &Cluster) {
    let (mut first, mut second) = (cluster.client("n1").await, cluster.client("n1").await);
    for (drawer, giver) in PAIRS {
        for rows in [format!("({drawer})"), format!("({giver}), ({drawer})")] {
            for (end, wanted) in [("COMMIT", "E23505"), ("ROLLBACK", "INSERT 0 1")] {
                first.value("BEGIN").await;
                first.value(&format!("INSERT INTO task (org) VALUES {rows}")).await;
                let id = first.value("SELECT lastval()").await.parse().unwrap();
                second.send(&format!("Q {}", give(id, giver))).await;
                until_one_waits(cluster).await;
                first.value(end).await;
                has(&second.read("Z").await, wanted);
            }
        }
    }
}

/// One thread of an application may have both connections.
async fn other_ids_wait_for_nobody(cluster: &Cluster) {
    let (mut open, mut client) = (cluster.client("n1").await, cluster.client("n1").await);
    for (drawer, giver) in PAIRS {
        open.value("BEGIN").await;
        draw(&mut open, drawer).await;
        let own = client.value("SELECT nextval('task_id_seq')").await.parse().unwrap();
        client.value(&give(own, giver)).await;
        let id = draw(&mut client, drawer).await;
        let departs = format!("UPDATE task SET org = {giver} WHERE id = {id}");
        has(&client.query(&departs).await, "UPDATE 1");
        open.value("COMMIT").await;
    }
}

async fn it_is_not_drawn_afterwards(cluster: &Cluster) {
    let (mut open, mut client) = (cluster.client("n1").await, cluster.client("n1").await);
    for (drawer, giver) in PAIRS {
        // A busy cell has a block.
        for before in [1, 100] {
            let mut last = 0;
            for _ in 0..before {
                last = draw(&mut client, drawer).await;
            }
            open.value("BEGIN").await;
            open.value(&give(last + 2, giver)).await;
            for _ in 0..3 {
                assert_ne!(draw(&mut client, drawer).await, last + 2);
            }
            open.value("COMMIT").await;
        }
        // Its own cell draws for another one.
        let last = draw(&mut client, giver).await;
        client.value(&give(last + 2, giver)).await;
        let divided = format!("INSERT INTO task (org) VALUES ({giver}), ({drawer}), ({drawer})");
        client.value(&divided).await;
        // An `UPDATE` gives it.
        let id = draw(&mut client, giver).await;
        let raise = format!("UPDATE task SET id = id + 1 WHERE org = {giver} AND id = {id}");
        client.value(&raise).await;
        assert_ne!(draw(&mut client, drawer).await, id + 1);
    }
}

async fn an_old_snapshot_misses_no_drawn_id(cluster: &Cluster) {
    let (mut old, mut client) = (cluster.client("n1").await, cluster.client("n1").await);
    for (drawer, giver) in PAIRS {
        old.value("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
        old.value("SELECT count(*) FROM task").await;
        let id = draw(&mut client, drawer).await;
        old.value(&give(id + 50_000, giver)).await;
        has(&old.query(&give(id, giver)).await, "E40001");
        old.value("ROLLBACK").await;
    }
}
