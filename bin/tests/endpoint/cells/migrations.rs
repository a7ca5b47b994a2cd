//! A commit with a schema change is a commit like any other: a majority decides it, and any member can finish it.

use rustix::process::Signal;
use tokio_postgres::Client;

use super::bank::{self, PREPARED, Told};
use super::{B, FAILS_OVER, MAIN, start_cells, without};
use crate::cluster::{Cluster, Server, What};
use crate::has;
use crate::raw::Raw;
use crate::rounds::signal;

const DECIDES: &str = "FROM pg_stat_activity WHERE wait_event = 'advisory' AND query LIKE '%note_commit%'";
/// The client's own commit, or its carrier.
const AWAITS_QUORUM: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'
    AND (usename = 'app' OR pid IN (SELECT pid FROM pg_locks WHERE relation = to_regclass('synapse.carried')))";
const FENCES: &str = "SELECT count(*) FROM synapse.fences() WHERE raised";
const TOUCH: &str = "UPDATE accounts SET balance = balance + 0 WHERE k = 2";

/// A transfer between `b` and `main`, with further statements. Its part is stored, and it is decided when `lock` is dropped.
struct Migration {
    number: u32,
    client: Raw,
    lock: Option<Client>,
}

impl Migration {
    /// `decider` is the writer of `main`.
    async fn new(cluster: &Cluster, (port, decider): (u16, &str), more: &[&str], told: &mut Told) -> Self {
        let (number, mut client) = (u32::try_from(told.len()).unwrap(), Raw::connect(port, &[]).await);
        told.insert(number, None);
        let transfer = bank::transfer(number, 1, 2);
        for sql in transfer.iter().map(String::as_str).chain(more.iter().copied()) {
            client.value(sql).await;
        }
        let lock = Some(
            cluster
                .open(decider, "SELECT pg_advisory_xact_lock(1400456200, 9)")
                .await,
        );
        client.send("Q COMMIT").await;
        cluster
            .until_value(decider, &format!("SELECT count(*) {DECIDES}"), "1")
            .await;
        Migration { number, client, lock }
    }

    /// The decider's server commits, and its node is lost before anything has left that server.
    async fn lose_decider(&mut self, cluster: &mut Cluster, decider: &str) {
        let capture = "SELECT pid FROM pg_stat_replication WHERE application_name = 'synapsed capture'";
        let capture = cluster.number(decider, capture).await;
        signal(capture, Signal::STOP);
        self.lock = None;
        cluster.until_value(decider, AWAITS_QUORUM, "1").await;
        cluster.kill(decider, What::Engine).await;
        signal(capture, Signal::CONT);
        cluster.kill(decider, What::Postgres).await;
    }

    async fn commits(mut self, cluster: &Cluster, told: &mut Told) {
        self.lock = None;
        let answer = self.client.read("Z").await;
        assert!(
            answer.ends_with("COMMIT ZI"),
            "{answer} {}\n{}",
            self.client.error,
            cluster.report().await
        );
        told.insert(self.number, Some(true));
    }
}

async fn all_have(cluster: &Cluster, cells: &[&[&str]], table: &str, told: &Told) {
    for node in cells.concat() {
        cluster
            .until_value(node, &format!("SELECT to_regclass('{table}')"), table)
            .await;
        cluster.until_value(node, FENCES, "0").await;
    }
    bank::audit(cluster, cells, told).await;
    cluster.require_equal_schemas("n1").await;
}

#[tokio::test]
async fn a_migration_needs_no_certain_node_of_its_decider() {
    let mut cluster = start_cells(&[Server::Own; 3], &[Server::Own], FAILS_OVER).await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let (port, mut told) = (cluster.port("b1"), Told::new());

    let (lost, _) = cluster.writer_of(&MAIN).await;
    let mut migration = Migration::new(
        &cluster,
        (port, &lost),
        &["CREATE TABLE first (id int PRIMARY KEY)"],
        &mut told,
    )
    .await;
    migration.lose_decider(&mut cluster, &lost).await;
    cluster.client("b1").await.value(TOUCH).await;
    migration.commits(&cluster, &mut told).await;
    cluster.start_again(&lost, What::Both).await;
    all_have(&cluster, &[&MAIN, &["b1"]], "first", &told).await;
    assert!(cluster.number(&lost, "SELECT count(*) FROM synapse.voided").await > 0);

    // Its endpoint is lost, while a follower is down.
    let (writer, _) = cluster.writer_of(&MAIN).await;
    let (endpoint, own_port) = cluster.standalone(&[cluster.node("b1").link.clone()], "").await;
    let away = without(&MAIN, &writer)[0];
    cluster.kill(away, What::Both).await;
    let migration = Migration::new(
        &cluster,
        (own_port, &writer),
        &["CREATE TABLE never (id int)"],
        &mut told,
    )
    .await;
    signal(endpoint.id().unwrap().into(), Signal::KILL);
    cluster
        .sql(&writer, &format!("SELECT pg_terminate_backend(pid) {DECIDES}"))
        .await;
    told.insert(migration.number, Some(false));
    drop(migration);
    cluster.until_value("b1", PREPARED, "0").await;
    cluster.start_again(away, What::Both).await;
    all_have(&cluster, &[&MAIN, &["b1"]], "first", &told).await;
}

#[tokio::test]
async fn a_migration_that_cannot_be_prepared_is_not_torn_by_its_late_commit() {
    let mut cluster = start_cells(&[Server::Own; 3], &[Server::Own], FAILS_OVER).await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let (port, mut told, (lost, _)) = (cluster.port("b1"), Told::new(), cluster.writer_of(&MAIN).await);
    let statements = [
        "ALTER TABLE drafts ADD late int",
        "CREATE TABLE late (id int)",
        "NOTIFY schema",
    ];
    let mut migration = Migration::new(&cluster, (port, &lost), &statements, &mut told).await;
    migration.lose_decider(&mut cluster, &lost).await;
    let mut client = cluster.client("b1").await;
    has(&client.query(TOUCH).await, "40001");
    client.value("INSERT INTO jobs VALUES (1)").await;

    // It has a lock in main that the late commit needs, and waits in b for the part.
    let (next, _) = cluster.writer_of(&without(&MAIN, &lost)).await;
    client.run("Q BEGIN|Q SELECT FROM drafts WHERE k = 2").await;
    client.send("Q SELECT FROM drafts WHERE k = 4").await;
    cluster.until_waiting("b1", "relation").await;
    has(&cluster.status(&next).await.to_string(), &format!("bring {lost} back"));
    cluster.start_again(&lost, What::Both).await;
    has(&client.read("Z").await, "40P01");
    client.query("ROLLBACK").await;
    migration.commits(&cluster, &mut told).await;
    all_have(&cluster, &[&MAIN, &["b1"]], "late", &told).await;
}

#[tokio::test]
async fn a_member_that_was_away_finishes_a_migration() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Own; 3], FAILS_OVER).await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let (mut told, (lost, _)) = (Told::new(), cluster.writer_of(&B).await);
    let [away, other] = without(&B, &lost).try_into().unwrap();
    // So that it is not the next writer.
    has(&cluster.ctl(other, &["node", "drain", other]).await, "exit 0");
    cluster.kill(away, What::Both).await;
    let statements = ["CREATE TABLE added (id int PRIMARY KEY)"];
    let migration = Migration::new(&cluster, (cluster.port("n1"), "n1"), &statements, &mut told).await;
    cluster.kill(&lost, What::Both).await;
    cluster.start_again(away, What::Both).await;
    migration.commits(&cluster, &mut told).await;
    assert_eq!(
        cluster.value(away, "SELECT to_regclass('added')").await.unwrap(),
        "added"
    );
    cluster.start_again(&lost, What::Both).await;
    all_have(&cluster, &[&["n1"], &B], "added", &told).await;
}

#[tokio::test]
async fn migrations_and_parts_outlive_crashes_triggers_and_hung_sessions() {
    let mut cluster = start_cells(&[Server::Eighteen], &[Server::Own], "wait-timeout = '3m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let (route, mut told) = ((cluster.port("b1"), "n1"), Told::new());

    // The only node inherits its carrier, which is too large for the server's memory.
    let statements = [
        "CREATE TABLE large AS SELECT id, repeat('x', 1000) AS filler FROM generate_series(1, 30000) AS id",
        "ALTER TABLE drafts ADD kept int",
    ];
    let mut migration = Migration::new(&cluster, route, &statements, &mut told).await;
    migration.lose_decider(&mut cluster, "n1").await;
    cluster.start_again("n1", What::Both).await;
    migration.commits(&cluster, &mut told).await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM large").await, 30_000);

    // Only the server knows that this one cannot be prepared.
    let mut client = cluster.client("n1").await;
    client
        .value("CREATE RULE told AS ON INSERT TO jobs DO ALSO NOTIFY jobs")
        .await;
    client.value("BEGIN").await;
    client
        .value("CREATE TABLE second (id int); INSERT INTO jobs VALUES (1)")
        .await;
    client.value("COMMIT").await;

    // The stored part has the rows as they were made.
    let triggers = "CREATE FUNCTION spoil() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'it has fired'; END $$;
        COMMENT ON FUNCTION spoil IS 'synapse: fires on each node';
        CREATE TRIGGER spoil BEFORE INSERT OR DELETE ON accounts FOR EACH ROW EXECUTE FUNCTION spoil();
        ALTER TABLE accounts ENABLE ALWAYS TRIGGER spoil";
    cluster.sql_all(triggers).await;
    let migration = Migration::new(&cluster, (cluster.port("n1"), "n1"), &[], &mut told).await;
    cluster.kill("b1", What::Both).await;
    cluster.start_again("b1", What::Both).await;
    migration.commits(&cluster, &mut told).await;
    assert_eq!(
        cluster
            .value("b1", "SELECT tgenabled FROM pg_trigger WHERE tgname = 'spoil'")
            .await
            .unwrap(),
        "A"
    );

    hung_sessions_are_replaced(&cluster).await;
    all_have(&cluster, &[&["n1"], &["b1"]], "second", &told).await;
}

async fn hung_sessions_are_replaced(cluster: &Cluster) {
    let (mut client, both) = (
        cluster.client("n1").await,
        "UPDATE accounts SET notes = notes WHERE k IN (1, 2)",
    );
    client.value(both).await;
    let sessions = "SELECT pid FROM pg_stat_activity WHERE application_name = 'synapsed move' AND state = 'idle'";
    let rows = cluster.session("b1").await.query(sessions, &[]).await.unwrap();
    let hung = Vec::from_iter(rows.iter().map(|row| i64::from(row.get::<_, i32>(0))));
    hung.iter().for_each(|pid| signal(*pid, Signal::STOP));
    let answer = client.query(both).await;
    let status = cluster.status("b1").await.to_string();
    hung.iter().for_each(|pid| signal(*pid, Signal::CONT));
    assert_eq!(answer, "UPDATE 2 ZI");
    has(&status, "a process of the server has not answered");
}
