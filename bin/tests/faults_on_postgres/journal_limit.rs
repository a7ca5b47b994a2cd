//! A journal that reaches its limit.

use crate::cluster::pgbench::{self, Pgbench};
use crate::cluster::{Cluster, MIXED, Server, What};

/// How many rows are written. Each has about 1.7 kB and compresses by a quarter, so that together they exceed the
/// limit.
const ROWS: usize = 60_000;
/// How many rows one transaction writes.
const ROWS_AT_ONCE: usize = 2_000;
/// Schema changes that need all members.
const LATE: [&str; 4] = [
    "ALTER TABLE early ADD b text NOT NULL DEFAULT 'x', DROP a; INSERT INTO early DEFAULT VALUES",
    "CREATE UNIQUE INDEX CONCURRENTLY by_b ON early (b, id)",
    "ALTER TABLE early ADD UNIQUE USING INDEX by_b",
    "CREATE MATERIALIZED VIEW seen AS TABLE early",
];

/// Writes [`ROWS_AT_ONCE`] rows on n1, from this one on.
async fn noise(cluster: &Cluster, from: usize) {
    let to = from + ROWS_AT_ONCE - 1;
    let noise =
        "SELECT string_agg(encode(sha512(format('%s %s', g, i)::bytea), 'base64'), '') FROM generate_series(1, 19) i";
    let rows = format!("INSERT INTO t SELECT g, ({noise}) FROM generate_series({from}, {to}) g");
    cluster.sql("n1", &rows).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_journal_says_so_and_loses_nothing() {
    let mut cluster = Cluster::start(&MIXED).await;
    let limited = |text: &str| format!("{text}\n[replication]\njournal-limit = \"64MB\"\n");
    cluster.reconfigure("n1", limited).await;
    cluster.until_ready().await;
    cluster
        .ddl("CREATE TABLE t (id int PRIMARY KEY, a text); CREATE TABLE other (id int PRIMARY KEY)")
        .await;
    cluster.hold("n1", "n2").await;
    for from in (1..=ROWS).step_by(ROWS_AT_ONCE) {
        noise(&cluster, from).await;
    }
    degraded(&cluster).await;
    // The node knows after a restart, too, what may be removed to make room.
    cluster.stop("n1", What::Engine).await;
    cluster.start_again("n1", What::Engine).await;
    let status = degraded(&cluster).await;
    let problems = status["problems"].to_string();
    assert!(problems.contains("limit"), "{status}");
    let bytes = status["journal_bytes"]
        .as_u64()
        .expect("a status has the journal's size");
    assert!(bytes < 72 << 20, "the journal took {bytes} bytes");
    // Capture continues to read, so the peer's transactions are applied and the node learns that they are.
    cluster
        .sql("n2", "INSERT INTO other SELECT generate_series(1, 500)")
        .await;
    cluster.until_value("n1", "SELECT count(*) FROM other", "500").await;
    cluster
        .until_peer("n1", "n2", "all of it is applied", |peer| peer["lag_bytes"] == 0)
        .await;
    assert_eq!(
        cluster.number("n2", "SELECT count(*) FROM t").await,
        0,
        "the link is held"
    );
    cluster.resume("n1", "n2").await;
    cluster
        .until_value("n2", "SELECT count(*) FROM t", &ROWS.to_string())
        .await;
    cluster.equal(&["t", "other"]).await;
    let streaming = async || (cluster.status("n1").await["state"] == "streaming").then_some(());
    cluster.until("n1 has room again", streaming).await;
}

async fn degraded(cluster: &Cluster) -> serde_json::Value {
    let status = async || Some(cluster.status("n1").await).filter(|status| status["state"] == "degraded");
    cluster.until("n1 is degraded", status).await
}

async fn members(cluster: &Cluster) -> Option<usize> {
    let members = cluster.get("n1", "/v1/members").await.ok()?.json();
    members["members"].as_array().map(Vec::len)
}

/// Without that, the two others would stop shipping to each other, and their servers' disks would fill.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_away_for_too_long_is_given_up_and_filled_again() {
    let mut cluster = Cluster::start(&[Server::Own, Server::Own, Server::Own]).await;
    let limited = |text: &str| format!("{text}\n[replication]\njournal-limit = \"64MB\"\ngive-up-after = \"1s\"\n");
    cluster.reconfigure("n1", limited).await;
    cluster.until_ready().await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY, a text)").await;
    cluster.ddl(pgbench::TABLES).await;
    cluster.sql("n1", pgbench::ROWS).await;
    cluster.settle().await;
    let all = ["n1", "n2", "n3"];
    let mut load = Pgbench::on(&cluster, &all);
    cluster.pgbench_goes_on(&all).await;
    cluster.hold("n3", "n1").await;
    cluster.hold("n3", "n2").await;
    cluster.sql("n3", "INSERT INTO t VALUES (-1, 'only here')").await;
    cluster.kill("n3", What::Engine).await;
    drop(load.pop());
    // It misses a change that a majority may make, and after its eviction some that need all members.
    let role = "SELECT synapse.follow_roles(true); CREATE ROLE clerk; SELECT synapse.follow_roles(false)";
    cluster.sql("n1", role).await;
    let early = "CREATE TABLE early (id serial PRIMARY KEY, a int); ALTER TABLE early OWNER TO clerk";
    cluster.sql("n1", early).await;
    for from in (1..).step_by(ROWS_AT_ONCE) {
        noise(&cluster, from).await;
        // n2 keeps up, so that the journal is full of what n3 lacks.
        let written = (from + ROWS_AT_ONCE - 1).to_string();
        cluster.until_value("n2", "SELECT max(id) FROM t", &written).await;
        if members(&cluster).await == Some(2) {
            break;
        }
        assert!(from < 2 * ROWS, "{}", cluster.report().await);
    }
    let room = async || {
        let status = cluster.status("n1").await;
        (status["state"] == "streaming" && status["journal_bytes"].as_u64()? < 48 << 20).then_some(())
    };
    cluster.until("the journal of n1 has room again", room).await;
    for late in LATE {
        cluster.sql("n2", late).await;
    }
    cluster.start_again("n3", What::Engine).await;
    cluster
        .until("n3 is a member again", async || {
            (members(&cluster).await == Some(3)).then_some(())
        })
        .await;
    cluster.until_ready().await;
    cluster
        .until_value(
            "n3",
            "SELECT max(changes->0->'new'->>'a') FROM synapse.skipped",
            "only here",
        )
        .await;
    for node in ["n1", "n2"] {
        cluster.resume("n3", node).await;
    }
    load.push(Pgbench::start(&cluster, "n3"));
    cluster.pgbench_goes_on(&all).await;
    load.into_iter().for_each(Pgbench::stop);
    cluster.equal(&["t", "accounts", "history", "early"]).await;
    let made = "SELECT concat_ws(' ', relowner::regrole, conname, (SELECT b FROM seen)) FROM pg_class c \
                JOIN pg_constraint ON conrelid = c.oid WHERE relname = 'early' AND contype = 'u'";
    cluster.until_value("n3", made, "clerk by_b x").await;
    let left = "SELECT concat_ws(' ', (SELECT count(*) FROM pg_replication_origin), (SELECT count(*) FROM pg_replication_slots), \
                (SELECT count(*) FROM pg_publication), (SELECT count(*) FROM pg_prepared_xacts))";
    for node in all {
        cluster.until_value(node, left, "2 1 1 0").await;
    }
}
