//! A statement that needs several cells gets the answer of one server, or `0A000`.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use synapse_wal_testing::cases;
use tokio::process::Command;
use tokio_postgres::types::Type;

use super::bank::{self, Load};
use super::failures::{Step, hold};
use super::routes::transcript;
use super::shop::connect;
use super::start_cells;
use crate::cluster::{Cluster, Server, What};
use crate::has;
use crate::raw::Raw;

const SCHEMA: &str = include_str!("queries.sql");
const VACUUM_EVERY: std::time::Duration = std::time::Duration::from_millis(100);
const SHARD: &str =
    "SELECT synapse.shard_table(name::regclass, 'k') FROM unnest('{a, e, o, drawn, kept, coded, secret, booked}'::text[]) AS name;
    SELECT synapse.reference_table('r')";
/// The odd keys, and every other one of some texts.
const ODD: &str = "SELECT string_agg(DISTINCT shard::text, ',') FROM generate_series(1, 9, 2) AS k,
    unnest(ARRAY[synapse.shard_of(k), synapse.shard_of(chr(64 + k) || ' '), synapse.shard_of(chr(103 + k) || '  ')]) AS shard";
const TWO_AND_FOUR: &str = "SELECT synapse.shard_of(2) || ',' || synapse.shard_of(4)";
/// Each is 0 on one server, by another route.
const SUMS: [&str; 5] = [
    "SELECT sum(balance) + count(*) - 9 FROM accounts",
    "SELECT (SELECT sum(balance) FROM accounts) + (SELECT count(*) % 2 FROM entries)",
    "SELECT count(*) FROM (SELECT FROM entries GROUP BY transfer HAVING count(*) <> 2) AS halves",
    "SELECT sum(a.balance) + count(*) - 9 FROM accounts a JOIN accounts b ON a.k = 10 - b.k",
    "SELECT count(*) FROM accounts WHERE k > (SELECT sum(amount) + 9 FROM entries)",
];

/// The second run of a read can be a short query.
fn with_reads_again(transcript: &str) -> String {
    let changes = [
        "BEGIN", "DROP", "ROLLBACK", "COMMIT", "INSERT", "UPDATE", "DELETE", "SET ", "INTO", "nextval", "setseed",
    ];
    let is_read = |line: &str| {
        line[line.len().min(3)..].starts_with(" SELECT") && !changes.iter().any(|word| line.contains(word))
    };
    let lines = transcript
        .lines()
        .flat_map(|line| vec![line; 1 + usize::from(line.starts_with('=') && is_read(line))]);
    Vec::from_iter(lines).join("\n")
}

#[tokio::test]
async fn a_statement_of_several_cells_is_answered_as_by_one_server_also_while_a_cell_holds_strays() {
    let cluster = start_cells(
        &[Server::Own],
        &[Server::Eighteen],
        "failover-after = '1m', gather-limit = '128kB'",
    )
    .await;
    cluster.create_plain("n1").await;
    for node in ["n1", "b1"] {
        cluster.sql_alone(node, "CREATE ROLE clerk ROLE app").await;
    }
    let (tables, rows) = SCHEMA.split_once("-- The rows.").unwrap();
    cluster.add_cell("b1").await;
    for (port, database, kinds) in [
        (cluster.port("b1"), "app", SHARD),
        (cluster.node("n1").postgres_port, "plain", ""),
    ] {
        let client = connect(port, "app", database).await.unwrap();
        for sql in [&*format!("{tables} {kinds}")].into_iter().chain(rows.split(";\n")) {
            client.batch_execute(sql).await.unwrap();
        }
    }
    let shards = cluster.value("n1", ODD).await.unwrap();
    has(&cluster.shard_move("n1", &shards, "b").await, "exit 0");
    let script = with_reads_again(include_str!("queries.txt"));
    let wrong = transcript(&cluster, &script).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    a_key_of_another_type_is_hashed_as_it_is_stored(&cluster).await;

    // An open reader keeps `main` from deleting what it has given away.
    let (shards, mut moving) = (cluster.value("n1", TWO_AND_FOUR).await.unwrap(), None);
    let start = async || moving = Some(tokio::spawn(cluster.shard_move("n1", &shards, "b")));
    let reader = hold(&cluster, Step::Delete, ["n1", "b1", "a"], start).await;
    let wrong = transcript(&cluster, &script).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM a WHERE k = 2").await, 1);
    drop(reader);
    has(&moving.unwrap().await.unwrap(), "exit 0");
    let metrics = cluster.get("n1", "/metrics").await.unwrap().text;
    assert!(!metrics.contains("synapse_endpoint_short_queries_total 0"), "{metrics}");
    for route in ["one_cell", "spread", "pushed", "gathered"] {
        let sample = format!("synapse_endpoint_statements_total{{route=\"{route}\"}} ");
        assert!(
            metrics.contains(&sample) && !metrics.contains(&format!("{sample}0")),
            "{metrics}"
        );
    }
}

async fn a_key_of_another_type_is_hashed_as_it_is_stored(cluster: &Cluster) {
    let client = connect(cluster.port("n1"), "app", "app").await.unwrap();
    let insert = "INSERT INTO e VALUES ($1, 900)";
    let insert = client.prepare_typed(insert, &[Type::FLOAT8]).await.unwrap();
    for k in 1..=9 {
        assert_eq!(client.execute(&insert, &[&f64::from(k)]).await.unwrap(), 1);
        let delete = format!("DELETE FROM e WHERE k = {k} AND id = 900");
        assert_eq!(client.execute(&delete, &[]).await.unwrap(), 1);
    }
}

/// The law **whole or not at all**.
#[tokio::test]
async fn no_read_sees_half_of_a_transfer_or_a_shard_twice() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Eighteen], "wait-timeout = '3m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let (mut load, is_over) = (
        Load::start(&["n1", "b1"].map(|it| cluster.port(it))),
        AtomicBool::new(false),
    );
    let shard = cluster.value("n1", "SELECT synapse.shard_of(5)").await.unwrap();
    let moves = async {
        for to in ["b", "main"] {
            load.goes_on(&cluster).await;
            has(&cluster.shard_move("n1", &shard, to).await, "exit 0");
        }
        load.goes_on(&cluster).await;
        is_over.store(true, SeqCst);
    };
    let [writer, reader] = cluster.node("b1").endpoint_ports();
    tokio::join!(
        moves,
        sums(writer, &is_over),
        sums(reader, &is_over),
        snapshots(cluster.port("n1"), &is_over),
        dumps(cluster.port("n1"), &is_over),
        vacuums(&cluster, &is_over)
    );
    bank::audit(&cluster, &[&["n1"], &["b1"]], &load.stop().await).await;
    let metrics = cluster.get("b1", "/metrics").await.unwrap().text;
    assert!(
        !metrics.contains("synapse_endpoint_snapshots_repeated_total 0"),
        "no read has met a commit"
    );
    cases!(
        a_stray_note_does_not_stop_reads_for_good(&cluster),
        a_dump_of_an_unsharded_table_needs_only_main(&mut cluster)
    );
}

async fn a_dump_of_an_unsharded_table_needs_only_main(cluster: &mut Cluster) {
    cluster.kill("b1", What::Both).await;
    cluster.until_status("n1", "warnings", "of cell b is down").await;
    let uri = format!("postgresql://app@127.0.0.1:{}/app", cluster.port("n1"));
    let mut dump = Command::new(Server::Eighteen.bin().join("pg_dump"));
    let done = dump.args(["--data-only", "--table=jobs", &uri]).output().await.unwrap();
    assert!(done.status.success(), "{done:?}");
}

async fn sums(port: u16, is_over: &AtomicBool) {
    let mut client = Raw::connect(port, &[]).await;
    while !is_over.load(SeqCst) {
        for sql in SUMS {
            assert!(matches!(&*client.value(sql).await, "0"), "{sql}");
        }
        let rows = client.query("SELECT balance FROM accounts").await;
        let balances = Vec::from_iter(rows.split(['(', ')']).filter_map(|it| it.parse::<i32>().ok()));
        assert_eq!(
            (balances.len(), balances.iter().sum()),
            (9, 0),
            "{rows} {}",
            client.error
        );
    }
}

/// Under `REPEATABLE READ` statements of one cell each see one state too.
async fn snapshots(port: u16, is_over: &AtomicBool) {
    let (mut client, mut whole) = (Raw::connect(port, &[]).await, 0);
    let each = String::from_iter((3..=9).map(|k| format!("|Q SELECT balance FROM accounts WHERE k = {k}")));
    while !is_over.load(SeqCst) || whole == 0 {
        let answer = client
            .run(&format!("Q BEGIN ISOLATION LEVEL REPEATABLE READ{each}|Q COMMIT"))
            .await;
        if answer.ends_with("COMMIT ZI") {
            let sum: i32 = answer.split(['(', ')']).filter_map(|it| it.parse::<i32>().ok()).sum();
            assert_eq!(sum, 0, "{answer}");
            whole += 1;
        } else {
            has(&answer, "E40001");
        }
    }
}

/// Each changes a row of `pg_class` in place, as autovacuum does. A dump that was repeated would see that.
async fn vacuums(cluster: &Cluster, is_over: &AtomicBool) {
    let (session, mut pace) = (cluster.session("n1").await, tokio::time::interval(VACUUM_EVERY));
    while !is_over.load(SeqCst) {
        pace.tick().await;
        session.batch_execute("VACUUM FREEZE jobs").await.unwrap();
    }
}

/// `pg_dump` reads the catalogue for a long time before it needs a second cell.
async fn dumps(port: u16, is_over: &AtomicBool) {
    let dump = async |options: &[&str]| {
        let mut dump = Command::new(Server::Eighteen.bin().join("pg_dump"));
        let uri = format!("postgresql://app@127.0.0.1:{port}/app");
        dump.args(["--data-only", "--table=accounts", &uri])
            .args(options)
            .output()
            .await
            .unwrap()
    };
    let mut count = 0;
    while !is_over.load(SeqCst) || count == 0 {
        let done = dump(&[]).await;
        assert!(done.status.success(), "{done:?}");
        let rows = String::from_utf8(done.stdout).unwrap();
        let balances = Vec::from_iter(rows.lines().filter_map(|it| it.split('\t').nth(1)?.parse::<i32>().ok()));
        assert_eq!((balances.len(), balances.iter().sum()), (9, 0), "{rows}");
        count += 1;
    }
    let folder = tempfile::tempdir().unwrap();
    let parallel = dump(&[
        "--jobs=2",
        "--format=directory",
        "--file",
        folder.path().to_str().unwrap(),
    ])
    .await;
    has(&String::from_utf8_lossy(&parallel.stderr), "without --jobs");
}

/// A role that writes can note a commit that no other cell has.
async fn a_stray_note_does_not_stop_reads_for_good(cluster: &Cluster) {
    let mut client = cluster.cell_client("b1").await;
    client
        .value("SELECT synapse.note_commit(gen_random_uuid(), '{main}', false) FROM pg_current_xact_id()")
        .await;
    assert_eq!(cluster.client("n1").await.value(SUMS[0]).await, "0");
}

/// The transfer has one cell, and so no note. Both cells serve the same shards as when the reader began. Only the notes of the
/// moves tell that its snapshot of `main` is too old for a new one of `b`.
#[tokio::test]
async fn no_read_sees_half_of_a_transfer_whose_shard_has_come_and_gone_again() {
    let cluster = start_cells(&[Server::Own], &[Server::Own], "failover-after = '1m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of(1)").await.unwrap();

    // It has used no shard, so no move waits for it.
    let (mut reader, mut writer) = (cluster.client("n1").await, cluster.client("n1").await);
    reader.value("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    reader.value("SELECT count(*) FROM jobs").await;

    has(&cluster.shard_move("n1", &shard, "main").await, "exit 0");
    for sql in bank::transfer(1, 1, 2).iter().map(String::as_str).chain(["COMMIT"]) {
        writer.value(sql).await;
    }
    has(&cluster.shard_move("n1", &shard, "b").await, "exit 0");
    assert_eq!(reader.value("SELECT sum(balance) FROM accounts").await, "0");
}
