//! The law **what needs no row of a cell does not need that cell**, and the table of `guarantees.md` on what a loss stops.

use super::{B, MAIN, start_cells};
use crate::cluster::{Cluster, Server, What};
use crate::has;
use crate::raw::Raw;

const SCHEMA: &str =
    "CREATE TABLE accounts (id int PRIMARY KEY, n int); CREATE TABLE countries (name text PRIMARY KEY);
    CREATE SEQUENCE ids; SELECT synapse.shard_table('accounts', 'id'), synapse.reference_table('countries')";
const ROWS: &str =
    "INSERT INTO accounts VALUES (1, 0), (2, 0); INSERT INTO countries VALUES ('Peru'); INSERT INTO t VALUES (7)";
/// Account 1 is in `b`, and account 2 in `main`.
const NEED_MAIN: [&str; 7] = [
    "SELECT n FROM accounts WHERE id = 2",
    "SELECT count(*) FROM accounts",
    "TABLE t",
    "SELECT pg_advisory_lock(1)",
    "TABLE pg_prepared_xacts",
    "INSERT INTO countries VALUES ('Chile')",
    "CREATE TABLE u ()",
];
const NEED_B: [&str; 3] = [
    "SELECT n FROM accounts WHERE id = 1",
    "SELECT count(*) FROM accounts",
    "INSERT INTO countries VALUES ('Chile')",
];

#[tokio::test]
async fn the_loss_of_a_cell_stops_only_what_needs_it() {
    let keys = "wait-timeout = '3m', failover-after = '3s'";
    let mut cluster = start_cells(&[Server::Own; 3], &[Server::Own; 3], keys).await;
    cluster.add_cell("b1").await;
    let mut before = cluster.client("b1").await;
    for sql in [SCHEMA].into_iter().chain(ROWS.split("; ")) {
        before.value(sql).await;
    }
    // Matrix begins each of its migrations so. No cell but `main` has shards yet.
    let migration = "Q BEGIN|Q CREATE TABLE early ()|Q COMMIT; BEGIN; CREATE TABLE later ()|Q COMMIT; BEGIN; DELETE FROM t|Q ROLLBACK";
    has(&before.run(migration).await, "COMMIT BEGIN DELETE 1 ZT ROLLBACK");
    let shard = before.value("SELECT synapse.shard_of(1)").await;
    has(&cluster.shard_move("n1", &shard, "b").await, "exit 0");
    // The seventh voter is a cell that is not added. It has neither the schema nor the rows, and its name comes first.
    cluster.add_to("a", "a1", Server::Own).await;
    let has_seven_voters = async || {
        let log = cluster.get("b1", "/v1/raft").await.ok()?.json();
        (log["voters"].as_array()?.len() == 7).then_some(())
    };
    cluster.until("all nodes vote", has_seven_voters).await;

    for node in &MAIN[1..] {
        cluster.kill(node, What::Engine).await;
    }
    cluster.until_status("b1", "warnings", "cell b takes its logins").await;
    has(&before.query("SELECT 1").await, "(1)");
    goes_on(&cluster, "n1", 1).await;
    wait(&cluster, "b1", &NEED_MAIN).await;

    // These endpoints have never heard of `main`, and `b` needs a new writer.
    cluster.kill("n1", What::Both).await;
    for node in B {
        cluster.kill(node, What::Engine).await;
    }
    for node in B {
        cluster.start_again(node, What::Engine).await;
    }
    cluster.until_status("b1", "warnings", "cell b takes its logins").await;
    goes_on(&cluster, "b1", 1).await;
    wait(&cluster, "b1", &NEED_MAIN).await;

    // A transaction that has begun in `b` goes on when `main` is back.
    let mut client = cluster.client("b1").await;
    client.run("Q BEGIN|Q SET LOCAL app.x = 5").await;
    client
        .send("Q SELECT id + current_setting('app.x')::int FROM t|Q COMMIT")
        .await;
    cluster.start_again("n1", What::Both).await;
    for node in &MAIN[1..] {
        cluster.start_again(node, What::Engine).await;
    }
    assert_eq!(client.read("ZZ").await, "T (12) SELECT 1 ZT COMMIT ZI");
    let port: u16 = client.value("SHOW port").await.parse().unwrap();
    assert!(MAIN.iter().any(|node| cluster.node(node).postgres_port == port));

    for node in B {
        cluster.kill(node, What::Engine).await;
    }
    cluster.writer_of(&MAIN).await;
    goes_on(&cluster, "n1", 2).await;
    wait(&cluster, "n1", &NEED_B).await;
    let mut client = cluster.client("n1").await;
    client.value("VACUUM ANALYZE t").await;

    // A transaction waits for the next writer of `b`. A repeat would draw another number.
    client
        .run("Q BEGIN|Q INSERT INTO t VALUES (-nextval('ids')) RETURNING id")
        .await;
    client.send("Q SELECT id FROM accounts WHERE id = 1|Q COMMIT").await;
    for node in B {
        cluster.start_again(node, What::Engine).await;
    }
    assert_eq!(client.read("ZZ").await, "T (1) SELECT 1 ZT COMMIT ZI");
}

/// New clients of both ports do all that needs no other cell than that of this account.
async fn goes_on(cluster: &Cluster, node: &str, account: u32) {
    let [writer, reader] = cluster.node(node).endpoint_ports();
    let serves = async || {
        cluster
            .get(node, "/check/writer-port")
            .await
            .ok()
            .filter(|it| it.json()["ready"] == true)
    };
    cluster.until("the writer port serves", serves).await;
    let parameters = [("application_name", node)];
    let mut clients = [
        Raw::connect(reader, &parameters).await,
        Raw::connect(writer, &parameters).await,
    ];
    for client in &mut clients {
        assert_eq!(client.value("SELECT 1").await, "1");
        assert_eq!(client.value("TABLE countries").await, "Peru");
    }
    let [reader, writer] = &mut clients;
    let id = writer.value("SELECT nextval('ids')").await;
    let update = format!("UPDATE accounts SET n = current_setting('app.n')::int WHERE id = {account}");
    assert_eq!(
        writer
            .run(&format!(
                "Q BEGIN|Q SET LOCAL app.n = {}|P {update}|B|E|S|Q COMMIT",
                id.len()
            ))
            .await,
        "BEGIN ZT SET ZT 1 2 UPDATE 1 ZT COMMIT ZI"
    );
    let read = format!("SELECT n FROM accounts WHERE id = {account}");
    assert_eq!(reader.value(&read).await, id.len().to_string());
}

/// None of these gets an answer from another cell.
async fn wait(cluster: &Cluster, node: &str, statements: &[&str]) {
    for sql in statements {
        let mut client = cluster.client(node).await;
        client.send(&format!("Q {sql}")).await;
        let is_stuck = async || {
            let ports = cluster.status(node).await["endpoint"]["ports"].take();
            (ports[0]["longest_wait_seconds"].as_f64()? > 0.5).then_some(())
        };
        tokio::select! {
            answer = client.read("Z") => panic!("{sql}: {answer}"),
            () = cluster.until(sql, is_stuck) => {}
        }
        client.cancel().await;
        assert_eq!(client.read("Z").await, "E57014 ZI", "{sql}");
    }
}
