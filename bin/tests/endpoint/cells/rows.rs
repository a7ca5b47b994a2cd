//! The law **the cell checks the rows**: a statement that names them by a unique key, a foreign key or a policy runs in their cell.

use futures_util::future::join_all;
use synapse_wal_testing::cases;

use super::ids::{move_org, three_cells};
use super::routes::transcript;
use crate::cluster::Cluster;
use crate::has;

const SHARD: &str =
    "SELECT synapse.shard_table(it, 'org') FROM unnest('{project, task, late, remark, secret}'::regclass[]) AS it";

#[tokio::test]
async fn a_row_is_found_by_a_unique_key_a_foreign_key_or_a_policy() {
    let cluster = three_cells(include_str!("rows.sql"), SHARD).await;
    let wrong = transcript(&cluster, include_str!("rows.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        a_row_that_changes_its_cell_in_one_transaction_is_never_missed(&cluster),
        of_clients_that_delete_one_row_none_gets_an_error(&cluster),
        no_update_is_lost_while_its_row_moves(&cluster)
    );
}

#[tokio::test]
async fn code_runs_where_the_statements_of_its_body_would() {
    let shard = SHARD.replace("late, remark, secret", "event, slug, visit, mark");
    let cluster = three_cells(include_str!("code.sql"), &shard).await;
    let wrong = transcript(&cluster, include_str!("code.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let plan = cluster.ctl("n1", &["table", "shard", "queue", "--by", "name"]).await;
    has(
        &plan,
        "refused: UPDATE on visit: the code behind visit may use any shard: function all_count has",
    );
    has(&plan, "refused: all_count(): ");
    has(&plan, "obstacle: public.queue has had rows");
    assert!(
        !plan.contains("INSERT on visit") && !plan.contains("open_count"),
        "{plan}"
    );
}

#[tokio::test]
async fn a_policy_reads_the_rows_of_its_own_shard() {
    let shard = SHARD.replace("late, remark, secret", "member, note, wide");
    let cluster = three_cells(include_str!("policies.sql"), &shard).await;
    let wrong = transcript(&cluster, include_str!("policies.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    no_lock_on_the_tables_of_a_policy_holds_up_the_catalogue(&cluster).await;
}

async fn no_lock_on_the_tables_of_a_policy_holds_up_the_catalogue(cluster: &Cluster) {
    const AS_ANN: &str =
        "Q BEGIN|Q SET LOCAL ROLE clerk|Q SET LOCAL app.who = 'ann'|Q SELECT id FROM project WHERE org = 1|Q COMMIT";
    let mut client = cluster.client("n1").await;
    let holder = cluster.open("n1", "LOCK TABLE member, project").await;
    client
        .value("CREATE FUNCTION one() RETURNS int IMMUTABLE RETURN 1")
        .await;
    assert_eq!(client.value("SELECT count(*) FROM note WHERE org = one()").await, "1");
    holder.batch_execute("COMMIT").await.unwrap();
    has(&client.run(AS_ANN).await, "(10)");

    // The policy's old text would name a table whose rows may be in any shard.
    client.value("ALTER TABLE member RENAME TO members").await;
    client
        .value("CREATE VIEW member AS SELECT 1 AS org, who FROM members")
        .await;
    has(&client.run(AS_ANN).await, "(10)");
}

async fn a_row_that_changes_its_cell_in_one_transaction_is_never_missed(cluster: &Cluster) {
    let mut writer = cluster.client("n1").await;
    writer.value("INSERT INTO project VALUES (60, 1)").await;
    let hand_over = async {
        for round in 0..150 {
            let insert = format!("INSERT INTO project VALUES (60, {})", 1 + round % 3);
            let script = format!("Q BEGIN|Q DELETE FROM project WHERE id = 60|Q {insert}|Q COMMIT");
            has(&writer.run(&script).await, "DELETE 1 ZT INSERT 0 1 ZT COMMIT");
        }
    };
    let read = async |script: &str| {
        let mut reader = cluster.client("n1").await;
        loop {
            let answer = reader.run(script).await;
            assert!(answer.contains("(1)") || answer.contains("E40001"), "{answer}");
        }
    };
    tokio::select! {
        () = hand_over => {}
        () = read("Q SELECT count(*) FROM project WHERE id = 60") => {}
        () = read("P SELECT count(*) FROM project WHERE id = $1|B '60'|E|S") => {}
        () = read("Q BEGIN|Q TABLE setting|Q SELECT count(*) FROM project WHERE id = 60|Q COMMIT") => {}
    }
}

/// Their transactions cannot be repeated, because they have read the clock.
async fn of_clients_that_delete_one_row_none_gets_an_error(cluster: &Cluster) {
    let mut clients = join_all((0..4).map(|_| cluster.client("n1"))).await;
    for id in 100..140 {
        clients[0].value(&format!("INSERT INTO project VALUES ({id}, 2)")).await;
        let script = format!(
            "Q BEGIN|Q SELECT clock_timestamp() FROM setting|Q SELECT org FROM project WHERE id = {id}|\
             Q DELETE FROM project WHERE id = {id}|Q COMMIT"
        );
        let answers = join_all(clients.iter_mut().map(|client| client.run(&script))).await;
        let count = |part: &str| answers.iter().filter(|it| it.contains(part)).count();
        assert_eq!(["DELETE 1", "DELETE 0", "COMMIT"].map(count), [1, 3, 4], "{answers:?}");
    }
}

async fn no_update_is_lost_while_its_row_moves(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    let moves = async {
        for cell in ["c", "main", "b"] {
            move_org(cluster, 1, cell).await;
        }
    };
    let updates = async {
        let update = "WITH u AS (UPDATE project SET n = n + 1 WHERE id = 11 RETURNING n) TABLE u";
        for count in 1.. {
            assert_eq!(client.value(update).await, count.to_string());
            assert_eq!(client.value("SELECT count(*) FROM task WHERE project = 10").await, "2");
        }
    };
    tokio::select! {
        () = moves => {}
        () = updates => {}
    }
}
