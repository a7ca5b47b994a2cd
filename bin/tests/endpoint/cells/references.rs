//! What a transaction does to a reference table in `main` holds in the other cells: its locks, and its changes under any isolation.

use super::{bank, start_cells};
use crate::cluster::{Cluster, Server};
use crate::has;

const SCHEMA: &str = "CREATE TABLE plans (id int PRIMARY KEY, price int);
    CREATE TABLE members (k int PRIMARY KEY, plan int REFERENCES plans ON DELETE CASCADE);
    SELECT synapse.reference_table('plans'), synapse.shard_table('members', 'k')";

/// The keys 1, 4 and 7 are in `b`.
#[tokio::test]
async fn locks_and_changes_of_a_reference_table_hold_in_the_other_cell() {
    let cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let (mut owner, mut member) = (cluster.client("n1").await, cluster.client("n1").await);
    owner.value(SCHEMA).await;
    owner
        .value("INSERT INTO plans SELECT n, 0 FROM generate_series(1, 9) AS n")
        .await;
    let (row, all) = (
        "SELECT FROM plans WHERE id = {} FOR UPDATE",
        "SELECT count(*) FROM members WHERE plan = {}",
    );
    let scripts: [&[&str]; 4] = [
        &[row, all],
        &[
            "SELECT FROM members WHERE k = 1",
            row,
            "SAVEPOINT s",
            all,
            "ROLLBACK TO s",
            "SELECT FROM members WHERE k = 4",
        ],
        &[
            "SELECT FROM plans WHERE id = {} FOR SHARE",
            "SAVEPOINT s",
            row,
            "RELEASE s",
            all,
        ],
        &["LOCK TABLE plans IN EXCLUSIVE MODE", all],
    ];
    for (plan, script) in (1..).zip(scripts) {
        owner.value("BEGIN").await;
        for sql in script {
            let sql = sql.replace("{}", &plan.to_string());
            let answer = owner
                .run(&[format!("Q {sql}"), format!("P {sql}|B|E|S")][plan % 2])
                .await;
            assert!(answer.ends_with("ZT"), "{sql}: {answer} {}", owner.error);
        }
        if script.contains(&row) {
            member
                .value("INSERT INTO members VALUES (7, 9) ON CONFLICT (k) DO UPDATE SET plan = 8")
                .await;
        }
        member.send(&format!("Q INSERT INTO members VALUES (1, {plan})")).await;
        cluster.until_locked_out(1).await;
        owner.value(&format!("DELETE FROM plans WHERE id = {plan}")).await;
        owner.value("COMMIT").await;
        assert_eq!(member.read("Z").await, "E23503 ZI", "{script:?}");
    }

    // The row that came first is awaited, and seen.
    member.value("BEGIN").await;
    member.value("INSERT INTO members VALUES (1, 5)").await;
    owner.value("BEGIN").await;
    owner.value(&row.replace("{}", "5")).await;
    owner.send(&format!("Q {}", all.replace("{}", "5"))).await;
    cluster.until_locked_out(1).await;
    member.value("COMMIT").await;
    has(&owner.read("Z").await, "(1)");
    owner.value("COMMIT").await;
    all_cells_change_under_repeatable_read(&cluster).await;
}

async fn all_cells_change_under_repeatable_read(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    for change in [
        "UPDATE plans SET price = 8",
        "DELETE FROM plans WHERE id = 5",
        "ALTER TABLE members ADD since date",
        "CREATE TABLE made (id int PRIMARY KEY)",
        "TRUNCATE entries",
    ] {
        for sql in ["BEGIN ISOLATION LEVEL REPEATABLE READ", change, "COMMIT"] {
            client.value(sql).await;
        }
    }
    let of_b = "SELECT concat(min(price), ' ', count(since), ' ', count(k), ' ', 'made'::regclass)
        FROM plans LEFT JOIN members ON plan = id";
    assert_eq!(cluster.value("b1", of_b).await.unwrap(), "8 0 1 made");
}
