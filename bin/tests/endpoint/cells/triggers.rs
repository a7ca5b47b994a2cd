//! The law **no write commits without its triggers**, for those that notify or use an unsharded table.

use futures_util::future::join;
use synapse_wal_testing::cases;

use super::ids::{move_org, three_cells};
use super::routes::transcript;
use crate::cluster::{Cluster, Server};
use crate::dumps::run;
use crate::has;

const SHARD: &str = "SELECT synapse.reference_table('kind');
    SELECT synapse.shard_table(it, 'org') FROM unnest('{project, task, event, odd, item, loose, remark}'::regclass[]) AS it";

#[tokio::test]
async fn a_trigger_notifies_and_writes_unsharded_tables_for_the_rows_of_any_cell() {
    let mut cluster = three_cells(include_str!("triggers.sql"), SHARD).await;
    let wrong = transcript(&cluster, include_str!("triggers.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        a_listener_hears_of_commits_only(&cluster),
        a_deadlock_through_a_trigger_ends(&cluster),
        no_other_client_gets_what_a_trigger_has_drawn(&cluster),
        many_rows_come_in_batches(&cluster),
        a_move_neither_loses_nor_makes_an_event(&cluster)
    );
    new_members_forward_and_fire(&mut cluster).await;
    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");
    let mut client = cluster.client("n1").await;
    client
        .value("DROP FUNCTION log_it, queue_it, tell, count_it, mixed, revise, revise_any, use_it CASCADE")
        .await;
    let copies = "SELECT count(*) FROM pg_proc WHERE starts_with(proname, 'forwarded_')";
    assert_eq!(client.value(copies).await, "0");
}

async fn a_listener_hears_of_commits_only(cluster: &Cluster) {
    let (mut listener, mut client) = (cluster.client("c1").await, cluster.client("b1").await);
    listener.value("LISTEN event").await;
    client.run("Q BEGIN|Q UPDATE event SET day = day|Q ROLLBACK").await;
    for rows in ["org = 1", "org = 2", "true"] {
        client.value(&format!("UPDATE event SET day = day WHERE {rows}")).await;
        assert_eq!(listener.read("A").await, "A");
    }
    assert_eq!(listener.query("UNLISTEN event").await, "UNLISTEN ZI");
}

async fn a_deadlock_through_a_trigger_ends(cluster: &Cluster) {
    let (mut one, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    let update = "UPDATE task SET due = due WHERE org = 1";
    one.run("Q BEGIN|Q UPDATE job SET revision = 5").await;
    other.run("Q BEGIN|Q SELECT FROM task WHERE org = 1 FOR UPDATE").await;
    let script = format!("Q {update}|Q COMMIT");
    let answers = <[_; 2]>::from(join(one.run(&script), other.run(&script)).await);
    let count = |part: &str| answers.iter().filter(|it| it.contains(part)).count();
    assert_eq!(["E40P01", "COMMIT"].map(count), [1, 1], "{answers:?}");
}

async fn no_other_client_gets_what_a_trigger_has_drawn(cluster: &Cluster) {
    let (mut one, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    let own = one.value("INSERT INTO job DEFAULT VALUES RETURNING id").await;
    other.value("UPDATE task SET span = span WHERE org = 3").await;
    let answer = one.query("SELECT lastval()").await;
    assert!(
        answer.contains("E55000") || answer.contains(&format!("({own})")),
        "{answer}"
    );
}

async fn many_rows_come_in_batches(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    client.value("DELETE FROM audit").await;
    let rows = "SELECT 3, ARRAY[repeat('x', 5000)] FROM generate_series(1, 700)";
    client.value(&format!("INSERT INTO task (org, tags) {rows}")).await;
    assert_eq!(client.value("SELECT count(*) FROM audit").await, "700");
}

async fn a_move_neither_loses_nor_makes_an_event(cluster: &Cluster) {
    let (mut client, has_moved) = (cluster.client("n1").await, std::cell::Cell::new(false));
    client.value("DELETE FROM audit").await;
    let moves = async {
        for cell in ["c", "main", "b"] {
            move_org(cluster, 1, cell).await;
        }
        has_moved.set(true);
    };
    let updates = async {
        for count in (1..u32::MAX).take_while(|_| !has_moved.get()) {
            client
                .value("UPDATE task SET span = NULL WHERE org = 1 AND title > ''")
                .await;
            assert_eq!(client.value("SELECT count(*) FROM audit").await, count.to_string());
        }
    };
    join(moves, updates).await;
}

async fn new_members_forward_and_fire(cluster: &mut Cluster) {
    for (cell, old, new) in [("c", "c1", "c2"), ("main", "n1", "n2")] {
        cluster.add_to(cell, new, Server::Own).await;
        let schema = run("pg_dump", &["--schema-only", &cluster.node(old).dsn]).await;
        let roles =
            "CREATE ROLE clerk ROLE app; CREATE ROLE synapse_trusted ROLE app; GRANT CREATE ON DATABASE app TO app";
        cluster.sql_alone(new, &format!("{roles}; {schema}")).await;
        cluster.until_mode("replicate").await;
        // A node has that mode before its join has ended, and is refused until then.
        let moved = async || {
            let said = cluster.ctl(old, &["writer", "move", "--to", new]).await;
            (!said.contains(&format!("{new} cannot write"))).then_some(said)
        };
        has(&cluster.until("the new node can write", moved).await, "exit 0");
    }
    let script = "Q DELETE FROM audit|Q INSERT INTO task (org) VALUES (3)|Q SELECT what FROM audit";
    has(&cluster.client("n1").await.run(script).await, "(3) SELECT 1");
}
