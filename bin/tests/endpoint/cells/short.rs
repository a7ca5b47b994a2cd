//! A short query needs no transaction block, and keeps every law of one that has.

use synapse_wal_testing::cases;

use super::{bank, start_cells};
use crate::cluster::{Cluster, Server};
use crate::has;
use crate::raw::Raw;

const SCHEMA: &str =
    "CREATE TABLE gates (k int PRIMARY KEY); CREATE TABLE prices (k int PRIMARY KEY, price numeric(8, 2));
    CREATE TABLE many (k int PRIMARY KEY); CREATE TABLE secrets (k int PRIMARY KEY, tenant text);
    ALTER TABLE secrets ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
    CREATE POLICY own ON secrets USING (tenant = current_setting('app.tenant', true)) WITH CHECK (true);
    SELECT synapse.shard_table(name::regclass, 'k') FROM unnest('{gates, prices, many, secrets}'::text[]) AS name";
const ROWS: [&str; 3] = [
    "INSERT INTO prices VALUES (1, 1.25), (2, 2.5)",
    "INSERT INTO many SELECT generate_series(1, 5000)",
    "INSERT INTO secrets VALUES (1, 'x'), (2, 'y'), (4, 'y')",
];

async fn short_queries(cluster: &Cluster) -> String {
    let metrics = cluster.get("n1", "/metrics").await.unwrap().text;
    let mut lines = metrics.lines();
    let sample = lines.find(|line| line.starts_with("synapse_endpoint_short_queries_total "));
    sample.unwrap().to_owned()
}

/// Runs these messages until they are a short query. Each run has to give the same answer, which is returned.
async fn until_short(cluster: &Cluster, client: &mut Raw, script: &str) -> String {
    let first = client.run(script).await;
    let is_short = async || {
        let before = short_queries(cluster).await;
        assert_eq!(client.run(script).await, first, "{script}");
        (short_queries(cluster).await != before).then_some(())
    };
    cluster.until(&format!("a short query: {script}"), is_short).await;
    first
}

/// The keys 1 and 4 are in `b`, and 2 and 5 in `main`.
#[tokio::test]
async fn a_short_query_shows_one_state_of_the_present_schema() {
    let cluster = start_cells(&[Server::Own], &[Server::Eighteen], "wait-timeout = '3m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let mut client = cluster.client("n1").await;
    for sql in [SCHEMA].into_iter().chain(ROWS) {
        client.value(sql).await;
    }
    cases!(
        it_has_no_commit_without_the_one_before_it(&cluster),
        it_has_no_half_of_a_commit(&cluster),
        it_follows_a_change_of_the_schema_at_once(&cluster),
        it_has_the_settings_of_its_session(&cluster),
        it_gives_all_rows_and_the_errors_of_one_server(&cluster),
        it_can_be_cancelled(&cluster),
        it_replaces_dead_connections(&cluster)
    );
}

/// `main` has answered, and `b` takes its snapshot only after these statements.
async fn with_late_cell(cluster: &Cluster, script: &str, between: &[&str]) -> String {
    let (mut reader, mut writer) = (cluster.client("n1").await, cluster.client("n1").await);
    until_short(cluster, &mut reader, script).await;
    let gate = cluster.open("b1", "LOCK TABLE gates").await;
    reader.send(script).await;
    cluster.until_waiting("b1", "relation").await;
    for sql in between {
        writer.value(sql).await;
    }
    drop(gate);
    reader.read("Z").await
}

async fn it_has_no_commit_without_the_one_before_it(cluster: &Cluster) {
    let raise = [2, 1].map(|k| format!("UPDATE accounts SET balance = balance + 1 WHERE k = {k}"));
    for (script, wanted) in [
        (
            "Q SELECT balance FROM accounts LEFT JOIN gates USING (k) WHERE k < 3",
            "(1) (1)",
        ),
        (
            "P SELECT min(balance), max(balance) FROM accounts LEFT JOIN gates USING (k) WHERE k < 3|B|E|S",
            "(2,2)",
        ),
    ] {
        has(&with_late_cell(cluster, script, &[&raise[0], &raise[1]]).await, wanted);
    }
}

async fn it_has_no_half_of_a_commit(cluster: &Cluster) {
    let sum = "Q SELECT sum(balance), max(balance) FROM accounts LEFT JOIN gates USING (k) WHERE k BETWEEN 4 AND 5";
    let transfer = [
        "BEGIN",
        "UPDATE accounts SET balance = 7 WHERE k = 4",
        "UPDATE accounts SET balance = -7 WHERE k = 5",
        "COMMIT",
    ];
    has(&with_late_cell(cluster, sum, &transfer).await, "(0,7)");
}

async fn it_follows_a_change_of_the_schema_at_once(cluster: &Cluster) {
    let (mut client, mut owner) = (cluster.client("n1").await, cluster.client("n1").await);
    let (sorted, rows) = (
        "Q SELECT price FROM prices ORDER BY k",
        "Q SELECT * FROM prices WHERE price < 2",
    );
    client
        .run("Ps SELECT price FROM prices ORDER BY k|DSs|Pr SELECT price FROM prices|DSr|S")
        .await;
    for script in [sorted, rows, "Bs|E|S", "Br|E|S"] {
        has(&until_short(cluster, &mut client, script).await, "1.25)");
    }
    // The client reads these rows by the description that it has got before.
    owner
        .value("ALTER TABLE prices ALTER price TYPE numeric(8, 4), ADD note text DEFAULT 'n'")
        .await;
    for script in ["Bs|E|S", "Br|E|S"] {
        has(&client.run(script).await, "E0A000");
        has(&client.error, "RevalidateCachedQuery");
    }
    owner.value("UPDATE prices SET price = 1.2345 WHERE k = 1").await;
    has(&until_short(cluster, &mut client, sorted).await, "(1.2345) (2.5000)");
    has(
        &until_short(cluster, &mut client, rows).await,
        "T (1,1.2345,n) SELECT 1",
    );
    for reset in ["DEALLOCATE ALL", "DISCARD ALL"] {
        client.value(reset).await;
        has(&client.run(sorted).await, "(1.2345) (2.5000)");
    }
}

async fn it_has_the_settings_of_its_session(cluster: &Cluster) {
    let (mut client, count) = (cluster.client("n1").await, "Q SELECT count(*) FROM secrets");
    for (tenant, wanted) in [("x", "(1)"), ("y", "(2)"), ("z", "(0)")] {
        client.value(&format!("SET app.tenant = {tenant}")).await;
        has(&until_short(cluster, &mut client, count).await, wanted);
    }
    client.value("SET default_transaction_isolation = serializable").await;
    for _ in 0..3 {
        has(&client.run(count).await, "E0A000");
    }
}

async fn it_gives_all_rows_and_the_errors_of_one_server(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    until_short(cluster, &mut client, "Q SELECT k FROM many WHERE k > 4999").await;
    has(&client.query("SELECT k FROM many WHERE k > 1").await, "SELECT 4999");
    let limited = "P SELECT 1 FROM many LIMIT $1|B '3'|DP|E|S";
    has(
        &until_short(cluster, &mut client, limited).await,
        "2 T (1) (1) (1) SELECT 3 ZI",
    );
    until_short(cluster, &mut client, "Q SELECT k FROM many WHERE -k = '-7'").await;
    has(&client.query("SELECT k FROM many WHERE -k = 'x'").await, "E22P02 ZI");
    has(&client.error, "\0P31\0");
}

async fn it_can_be_cancelled(cluster: &Cluster) {
    let (mut client, script) = (cluster.client("n1").await, "Q SELECT count(*) FROM gates");
    until_short(cluster, &mut client, script).await;
    let gate = cluster.open("b1", "LOCK TABLE gates").await;
    client.send(script).await;
    cluster.until_waiting("b1", "relation").await;
    client.cancel().await;
    has(&client.read("Z").await, "E57014 ZI");
    drop(gate);
    has(&client.run(script).await, "(0)");
}

async fn it_replaces_dead_connections(cluster: &Cluster) {
    let (mut client, script) = (cluster.client("n1").await, "Q SELECT count(*) FROM accounts");
    until_short(cluster, &mut client, script).await;
    let end_all = "SELECT bool_and(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity WHERE usename = 'app'";
    assert_eq!(cluster.value("b1", end_all).await.as_deref(), Some("t"));
    for _ in 0..3 {
        has(&client.run(script).await, "(9)");
    }
}
