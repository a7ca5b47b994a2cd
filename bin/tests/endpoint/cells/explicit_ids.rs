//! The law **a value has one row**, for an explicit id that a sequence generates in another cell.

use synapse_wal_testing::cases;

use super::ids::{move_org, three_cells};
use super::routes::transcript;
use crate::cluster::{Cluster, What};
use crate::has;
use crate::raw::Raw;

const SHARD: &str =
    "SELECT synapse.shard_table(it, 'org') FROM unnest('{task, bulk, bill, cached, yearly, secret}'::regclass[]) AS it";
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
async fn an_explicit_id_meets_no_generated_one() {
    let mut cluster = three_cells(include_str!("explicit_ids.sql"), SHARD).await;
    let wrong = transcript(&cluster, include_str!("explicit_ids.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        it_waits_for_the_transaction_that_has_drawn_it(&cluster),
        it_waits_also_after_a_row_has_left_that_cell(&cluster),
        other_ids_wait_for_nobody(&cluster),
        it_is_not_drawn_afterwards(&cluster),
        an_old_snapshot_misses_no_drawn_id(&cluster),
        the_replication_role_changes_nothing(&cluster),
        no_role_can_forge_a_claim(&cluster),
        no_statement_outruns_a_far_id(&cluster)
    );
    far_ids_outlast_a_move_and_a_writer(&mut cluster).await;
    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");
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

async fn it_waits_also_after_a_row_has_left_that_cell(cluster: &Cluster) {
    let (mut first, mut second) = (cluster.client("n1").await, cluster.client("n1").await);
    for (drawer, giver) in PAIRS {
        let leaves = draw(&mut second, drawer).await;
        second.value("BEGIN").await;
        let departs = format!("UPDATE task SET org = {giver} WHERE org = {drawer} AND id = {leaves}");
        second.value(&departs).await;
        first.value("BEGIN").await;
        let id = draw(&mut first, drawer).await;
        second.send(&format!("Q {}", give(id, giver))).await;
        until_one_waits(cluster).await;
        first.value("COMMIT").await;
        has(&second.read("Z").await, "E23505");
        second.value("ROLLBACK").await;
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
        let earlier = draw(&mut client, drawer).await;
        old.value("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
        old.value("SELECT count(*) FROM task").await;
        let id = draw(&mut client, drawer).await;
        old.value(&format!("DELETE FROM task WHERE org = {drawer} AND id = {earlier}"))
            .await;
        old.value(&give(earlier, giver)).await;
        old.value(&give(id + 50_000, giver)).await;
        has(&old.query(&give(id, giver)).await, "E40001");
        old.value("ROLLBACK").await;
    }
}

async fn the_replication_role_changes_nothing(cluster: &Cluster) {
    cluster
        .sql_all("GRANT SET ON PARAMETER session_replication_role TO app")
        .await;
    let (mut loader, mut client) = (cluster.client("n1").await, cluster.client("n1").await);
    loader.value("SET session_replication_role = replica").await;
    for (drawer, giver) in PAIRS {
        let id = draw(&mut client, drawer).await;
        has(&loader.query(&give(id, giver)).await, "E23505");
        loader.value(&give(id + 1, giver)).await;
        assert_ne!(draw(&mut client, drawer).await, id + 1);
    }
    let token = "INSERT INTO secret VALUES (-9, 3, 'a')";
    has(&loader.query(token).await, "E23505");
}

/// A claim would tell whether a row has the value.
async fn no_role_can_forge_a_claim(cluster: &Cluster) {
    let mut clerk = cluster.cell_client("n1").await;
    clerk.value("SET ROLE clerk; SET synapse.ddl_claims = 'all'").await;
    let forge = "SELECT synapse.claim(relation, 'secret_token_key', false, true, false, 1, '{a}', permit) \
        FROM synapse.claim_permits WHERE relation = 'secret'::regclass";
    has(&clerk.query(forge).await, "E42501");
    clerk.value("BEGIN; SELECT keep(2, -10, 'unseen', NULL)").await;
    assert_eq!(
        clerk.value("SELECT batch IS NULL FROM synapse.take_claims('')").await,
        "t"
    );
    has(&clerk.query("SELECT synapse.take_claims('guess')").await, "E42501");
    clerk.value("ROLLBACK; RESET synapse.ddl_claims").await;
}

/// The sequence of `bulk` jumps to just before this id within a statement. The daemon may have it leap in that moment.
async fn does_not_reach(cluster: &Cluster, id: u32) {
    let mut client = cluster.client("n1").await;
    let outruns = format!("INSERT INTO bulk (org) SELECT 2 WHERE hurry({id} - 1) RETURNING id");
    let answer = client.query(&outruns).await;
    assert!(
        answer.contains("E40001") || answer.contains(&format!("({})", id + 1)),
        "{answer}"
    );
    let next = client.value("INSERT INTO bulk (org) VALUES (2) RETURNING id").await;
    assert!(next.parse::<u32>().unwrap() > id, "{next}");
}

async fn no_statement_outruns_a_far_id(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    client
        .value("INSERT INTO bulk VALUES (10000000, 1), (20000000, 2)")
        .await;
    assert_eq!(
        client.value("INSERT INTO bulk (org) VALUES (2) RETURNING id").await,
        "1"
    );
    does_not_reach(cluster, 10_000_000).await;
    // A loan has the id of a row in `main`.
    client.value("SELECT hurry(19978000)").await;
    client
        .value("INSERT INTO bulk (org) SELECT 3 FROM generate_series(1, 23000)")
        .await;
    // A function sets the sequence back below an id that it has leapt over.
    client
        .value("INSERT INTO bulk SELECT max(id) + 15000, 1 FROM bulk")
        .await;
    let leapt = client.value("SELECT max(id) FROM bulk").await;
    client.value(&format!("SELECT hurry({leapt} - 1)")).await;
    assert_ne!(
        client.value("INSERT INTO bulk (org) VALUES (2) RETURNING id").await,
        leapt
    );
}

/// The row comes on the server's own port, as one does before there is a second cell.
async fn far_ids_outlast_a_move_and_a_writer(cluster: &mut Cluster) {
    cluster.sql_alone("n1", "INSERT INTO bulk VALUES (900000000, 4)").await;
    move_org(cluster, 4, "c").await;
    cluster.stop("n1", What::Engine).await;
    cluster.sql_alone("n1", "DELETE FROM synapse.skips").await;
    cluster.start_again("n1", What::Engine).await;
    let stored = "SELECT count(*) FROM synapse.skips WHERE ids @> 900000000::bigint";
    cluster.until_value("n1", stored, "1").await;
    cluster
        .until_value("n1", "SELECT count(*) FROM bulk WHERE org = 4", "0")
        .await;
    cluster
        .client("n1")
        .await
        .value("INSERT INTO bulk (org) VALUES (2)")
        .await;
    does_not_reach(cluster, 900_000_000).await;
}
