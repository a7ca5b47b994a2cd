//! The law **in order**: who has seen a commit sees those before it, in whichever cell.

use std::cell::Cell;

use rustix::process::Signal;
use synapse_wal_testing::cases;
use tokio::process::Child;

use super::statements::WAITING;
use super::{bank, start_cells};
use crate::cluster::{Cluster, Server};
use crate::has;
use crate::raw::Raw;
use crate::rounds::signal;

const SCHEMA: &str = "CREATE TABLE gates (k int PRIMARY KEY); CREATE TABLE rates (id int PRIMARY KEY, rate int);
    SELECT synapse.shard_table('gates', 'k'), synapse.reference_table('rates')";
const SNAPSHOT: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";
const DECIDES: &str =
    "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'relation' AND query LIKE '%note_commit%'";

/// The accounts 1 and 4 are in `b`, and 2 and 5 in `main`.
async fn open() -> Cluster {
    let cluster = start_cells(&[Server::Own], &[Server::Eighteen], "wait-timeout = '3m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    cluster.client("n1").await.value(SCHEMA).await;
    cluster
}

/// One commit after the other.
async fn raise(client: &mut Raw, keys: [u32; 2]) {
    for k in keys {
        let sql = format!("UPDATE accounts SET balance = balance + 1 WHERE k = {k}");
        client.value(&sql).await;
    }
}

async fn balance(client: &mut Raw, k: u32) -> String {
    client
        .value(&format!("SELECT balance FROM accounts WHERE k = {k}"))
        .await
}

#[tokio::test]
async fn a_read_of_several_cells_has_no_commit_without_the_one_before_it() {
    let cluster = open().await;
    let (mut reader, mut writer) = (cluster.client("n1").await, cluster.client("n1").await);
    let join = "FROM accounts LEFT JOIN gates USING (k)";
    for (wanted, sql) in [
        (
            "(1)",
            format!("SELECT max(balance) + count(gates.k) {join} WHERE k IN (1, 2) HAVING count(DISTINCT balance) = 1"),
        ),
        (
            "(2)(2)",
            format!("SELECT balance + coalesce(gates.k, 0) {join} WHERE k IN (1, 2)"),
        ),
    ] {
        // Main has its snapshot, and b takes its own after both commits.
        let gate = cluster.open("b1", "LOCK TABLE gates").await;
        reader.send(&format!("Q {sql}")).await;
        cluster.until_waiting("b1", "relation").await;
        raise(&mut writer, [2, 1]).await;
        drop(gate);
        has(&reader.read("Z").await.replace(' ', ""), wanted);
    }
    cases!(
        a_snapshot_that_is_too_old_for_a_further_cell_is_not_used(&mut reader, &mut writer),
        a_transaction_with_one_snapshot_gives_up_no_lock(&cluster),
        reads_go_on_while_both_cells_commit_as_fast_as_they_can(&cluster)
    );
}

#[tokio::test]
async fn a_write_of_several_cells_has_no_commit_without_the_one_before_it() {
    let cluster = open().await;
    let (mut client, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    let mut writer = cluster.client("n1").await;
    for write in [
        "DELETE FROM entries RETURNING transfer",
        "UPDATE entries SET amount = 1 WHERE amount IS NULL RETURNING transfer",
        "INSERT INTO entries SELECT k, transfer + 10 FROM entries ON CONFLICT DO NOTHING RETURNING transfer - 10",
    ] {
        client.value("DELETE FROM entries").await;
        client.value("INSERT INTO entries VALUES (2, 0), (5, 0)").await;
        other.value("BEGIN").await;
        other.value("SELECT FROM entries WHERE k = 2 FOR UPDATE").await;
        other.value("INSERT INTO entries VALUES (2, 10)").await;
        // Main has its snapshot before both commits.
        client.send(&format!("Q {write}")).await;
        cluster.until_value("n1", WAITING, "1").await;
        writer.value("INSERT INTO entries VALUES (5, 1)").await;
        writer.value("INSERT INTO entries VALUES (1, 2)").await;
        other.value("ROLLBACK").await;
        let rows = client.read("Z").await;
        has(&rows, "(0) (0)");
        assert!(rows.contains("(1)") || !rows.contains("(2)"), "{write}: {rows}");
    }
    writes_go_on_while_both_cells_commit_as_fast_as_they_can(&cluster).await;
}

async fn writes_go_on_while_both_cells_commit_as_fast_as_they_can(cluster: &Cluster) {
    let is_over = Cell::new(false);
    let commit = async {
        let mut client = cluster.client("n1").await;
        client.value("SET synchronous_commit = off").await;
        while !is_over.get() {
            raise(&mut client, [2, 1]).await;
        }
    };
    let copy = async {
        let mut client = cluster.client("n1").await;
        for round in 100..200 {
            let copy = format!("INSERT INTO entries SELECT k, {round}, balance FROM accounts WHERE k IN (1, 2)");
            client.value(&copy).await;
        }
        is_over.set(true);
        let leads = "SELECT sum(CASE k WHEN 2 THEN amount ELSE -amount END) FROM entries WHERE transfer >= 100 GROUP BY transfer";
        let wrong = format!("SELECT count(*) FROM ({leads}) AS leads WHERE sum NOT IN (0, 1)");
        assert_eq!(client.value(&wrong).await, "0");
    };
    tokio::join!(commit, copy);
}

async fn a_snapshot_that_is_too_old_for_a_further_cell_is_not_used(reader: &mut Raw, writer: &mut Raw) {
    // The client has seen nothing of the first commit, so its transaction is repeated.
    reader.value(SNAPSHOT).await;
    assert_eq!(balance(reader, 5).await, "0");
    raise(writer, [2, 1]).await;
    assert_eq!([balance(reader, 1).await, balance(reader, 2).await], ["3", "3"]);
    reader.value("COMMIT").await;

    // From now on the session takes all its snapshots at once. Its other transactions stay in one cell.
    reader.value(SNAPSHOT).await;
    assert_eq!(balance(reader, 2).await, "3");
    raise(writer, [2, 1]).await;
    assert_eq!(balance(reader, 1).await, "3");
    reader.value("COMMIT").await;
    for sql in [
        "BEGIN",
        "SELECT FROM accounts WHERE k = 2",
        "COMMIT AND CHAIN",
        "COMMIT",
    ] {
        reader.value(sql).await;
    }

    writer.value(SNAPSHOT).await;
    assert_eq!(balance(writer, 2).await, "4");
    raise(reader, [2, 1]).await;
    has(&writer.query("SELECT FROM accounts WHERE k = 1").await, "E40001");
    has(&writer.error, "needs a further cell");
    writer.value("ROLLBACK").await;
}

async fn a_transaction_with_one_snapshot_gives_up_no_lock(cluster: &Cluster) {
    let mut other = cluster.client("n1").await;
    for lock in [
        "SELECT FROM accounts WHERE k = 5 FOR UPDATE",
        "SELECT pg_advisory_xact_lock(5)",
    ] {
        let mut client = cluster.client("n1").await;
        for wanted in ["E40001", "SELECT 1"] {
            client.value(SNAPSHOT).await;
            has(&client.run(&format!("P {lock}|B|E|S")).await, "SELECT 1");
            raise(&mut other, [2, 1]).await;
            has(&client.query("SELECT FROM accounts WHERE k = 1").await, wanted);
            client.value("ROLLBACK").await;
        }
    }
    // It has begun in main, and has met its own cell after a change of what it has read.
    let mut client = cluster.client("n1").await;
    for wanted in ["E40001", "SELECT 1"] {
        client.value(SNAPSHOT).await;
        client.value("SELECT count(*) FROM rates").await;
        other.value("INSERT INTO rates SELECT count(*), 0 FROM rates").await;
        has(&client.query("SELECT FROM accounts WHERE k = 1").await, wanted);
        client.value("ROLLBACK").await;
    }
}

async fn reads_go_on_while_both_cells_commit_as_fast_as_they_can(cluster: &Cluster) {
    let is_over = Cell::new(false);
    let write = async |keys| {
        let mut client = cluster.client("n1").await;
        client.value("SET synchronous_commit = off").await;
        while !is_over.get() {
            raise(&mut client, keys).await;
        }
    };
    let read = async {
        let mut client = cluster.client("n1").await;
        let lead = "SELECT sum(CASE k WHEN 2 THEN balance ELSE -balance END) FROM accounts WHERE k IN (1, 2)";
        for begin in ["BEGIN", SNAPSHOT].repeat(40) {
            client.value(begin).await;
            let lead = client.value(lead).await;
            assert!(lead == "0" || lead == "1", "main is {lead} commits ahead");
            client.value("COMMIT").await;
        }
        is_over.set(true);
    };
    tokio::join!(write([2, 1]), write([4, 5]), read);
}

/// Commits the client's transaction in `main`. Its part in `b` stays prepared until the result is dropped, or the endpoint goes on.
async fn commit_in_main(cluster: &Cluster, endpoint: &Child, client: &mut Raw) -> tokio_postgres::Client {
    let lock = "LOCK TABLE synapse.commits IN SHARE MODE";
    let held = cluster.open("n1", lock).await;
    client.send("Q COMMIT").await;
    cluster.until_value("n1", DECIDES, "t").await;
    signal(endpoint.id().unwrap().into(), Signal::STOP);
    // Main writes this table before it tells b the outcome.
    let let_decide = async {
        let waits = "SELECT count(*) FROM pg_locks WHERE relation = 'synapse.commits'::regclass AND mode = 'ShareLock' AND NOT granted";
        cluster.until_value("n1", waits, "1").await;
        drop(held);
    };
    let (settler, ()) = tokio::join!(cluster.open("n1", lock), let_decide);
    let decisions = "SELECT count(*) > 0 FROM synapse.commits WHERE decides";
    assert_eq!(cluster.value("n1", decisions).await.as_deref(), Some("t"));
    settler
}

#[tokio::test]
async fn what_main_shows_of_a_commit_is_awaited_by_each_statement_in_another_cell() {
    let cluster = open().await;
    cluster.sql_all("GRANT CREATE ON DATABASE app TO app").await;
    let (endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], "").await;
    let (mut writer, mut reader) = (Raw::connect(port, &[]).await, cluster.client("n1").await);
    writer.value("INSERT INTO rates VALUES (1, 0)").await;
    let tenant = "CREATE SCHEMA shop; SELECT synapse.shard_schema('shop'); CREATE TABLE shop.till (n int PRIMARY KEY)";
    writer.value(tenant).await;
    writer.value("INSERT INTO shop.till VALUES (0)").await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of('shop')").await.unwrap();
    has(&cluster.shard_move("n1", &shard, "b").await, "exit 0");
    for (write, read) in [
        ("UPDATE rates SET rate = 1", "SELECT rate FROM rates"),
        (
            "UPDATE accounts SET balance = 1 WHERE k = 1",
            "SELECT balance FROM accounts WHERE k = 1",
        ),
        ("UPDATE shop.till SET n = 1", "SELECT n FROM shop.till"),
    ] {
        cluster
            .until_value("n1", "SELECT count(*) FROM synapse.commits", "0")
            .await;
        // The reader has used the shard before, and has not been in main since.
        reader.value("BEGIN").await;
        balance(&mut reader, 1).await;
        // Only the lock of its session brings the writer to main.
        for sql in ["SELECT pg_advisory_lock(7)", "BEGIN", write] {
            writer.value(sql).await;
        }
        let settler = commit_in_main(&cluster, &endpoint, &mut writer).await;
        reader.send(&format!("Q {read}")).await;
        cluster.until_waiting("b1", "advisory").await;
        signal(endpoint.id().unwrap().into(), Signal::CONT);
        drop(settler);
        has(&reader.read("Z").await, "(1)");
        has(&writer.read("Z").await, "COMMIT");
        reader.value("COMMIT").await;
    }
    for sql in [
        "SELECT pg_advisory_unlock_all()",
        "BEGIN",
        "LOCK TABLE jobs IN SHARE MODE",
        "DELETE FROM shop.till",
    ] {
        writer.value(sql).await;
    }
    commit_in_main(&cluster, &endpoint, &mut writer).await;
}

#[tokio::test]
async fn no_write_and_no_single_snapshot_lacks_what_main_shows_of_a_commit() {
    let cluster = open().await;
    let (endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], "").await;
    let (mut writer, mut holder) = (Raw::connect(port, &[]).await, cluster.client("n1").await);
    for sql in [
        "CREATE TABLE slips (k int PRIMARY KEY); SELECT synapse.shard_table('slips', 'k')",
        "ALTER TABLE slips ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
        "CREATE POLICY seen ON slips USING (true)",
        "INSERT INTO slips VALUES (4), (5)",
        "BEGIN",
        "SELECT FROM slips WHERE k = 4 FOR UPDATE",
    ] {
        holder.value(sql).await;
    }
    cluster
        .until_value("n1", "SELECT count(*) FROM synapse.commits", "0")
        .await;
    for sql in bank::transfer(1, 1, 2) {
        writer.value(&sql).await;
    }
    let settler = commit_in_main(&cluster, &endpoint, &mut writer).await;
    let read = "Q SELECT balance FROM accounts WHERE k = 1";
    let mut clients = Vec::new();
    // Other shards are not held up.
    for (before, script, wanted) in [
        (format!("{SNAPSHOT}|Q SELECT FROM accounts WHERE k = 4"), read, "(-1)"),
        (format!("{SNAPSHOT}|Q INSERT INTO gates VALUES (7)"), read, "E40001"),
        ("BEGIN ISOLATION LEVEL SERIALIZABLE".to_owned(), read, "(-1)"),
        (
            "SET default_transaction_isolation = 'repeatable read'".to_owned(),
            "P DELETE FROM entries WHERE k = 1 AND amount = -1|B|E|S",
            "DELETE 1",
        ),
    ] {
        let mut client = cluster.client("n1").await;
        for sql in before.split("|Q ") {
            client.value(sql).await;
        }
        client.send(script).await;
        clients.push((client, wanted));
    }
    // Its rows cannot be gathered, so only another try of a long write can end well.
    let mut long = cluster.client("n1").await;
    long.send("Q DELETE FROM slips").await;
    cluster.until_value("b1", WAITING, "5").await;
    let mut copier = cluster.client("n1").await;
    let repeats = async || {
        cluster
            .metric("n1", "synapse_endpoint_snapshots_repeated_total", "")
            .await
    };
    let before = repeats().await;
    let copy = "Q INSERT INTO gates SELECT k FROM accounts WHERE balance <> 0";
    copier.send(copy).await;
    let is_undone = async || (repeats().await > before).then_some(());
    cluster.until("the write is undone", is_undone).await;
    clients.push((copier, "INSERT 0 2"));
    signal(endpoint.id().unwrap().into(), Signal::CONT);
    drop(settler);
    for (mut client, wanted) in clients {
        has(&client.read("Z").await, wanted);
    }
    let is_long = format!("{WAITING} AND query_start < now() - interval '200 ms'");
    cluster.until_value("b1", &is_long, "1").await;
    for node in ["n1", "b1"] {
        let notes = "SELECT count(*) FROM synapse.commits";
        cluster.until_value(node, notes, "0").await;
    }
    let before = repeats().await;
    holder.value("ROLLBACK").await;
    assert_eq!(long.read("Z").await, "DELETE 2 ZI", "{}", long.error);
    assert!(repeats().await > before);
}
