//! The law **a preset can do no more than its rights**: it makes no cells differ, and stops no other client.

use synapse_wal_testing::cases;

use super::start_cells;
use crate::cluster::{Cluster, Server};
use crate::has;
use crate::raw::Raw;

/// The key 1 is in cell `b`, and 2 in `main`.
const SCHEMA: &str = "CREATE TABLE items (k int PRIMARY KEY, name text); CREATE TABLE codes (code int PRIMARY KEY, name text); \
    SELECT synapse.shard_table('items', 'k'), synapse.reference_table('codes')";
const LASTING: &str = "CREATE FUNCTION twice(amount int) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 2 * amount; END'; \
    CREATE FUNCTION reads() RETURNS bigint LANGUAGE plpgsql AS 'BEGIN RETURN (SELECT count(*) FROM latest); END'";
const DYNAMIC: &str = "(text) RETURNS text LANGUAGE plpgsql AS 'BEGIN EXECUTE $1 INTO $1; RETURN $1; END'";

async fn signed_in(cluster: &Cluster, role: &str, cell: Option<&str>) -> Raw {
    let more = Vec::from_iter([("user", role)].into_iter().chain(cell.map(|it| ("synapse.cell", it))));
    Raw::connect(cluster.port("n1"), &more).await
}

#[tokio::test]
async fn a_preset_makes_no_cells_differ_and_stops_no_other_client() {
    let cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    cluster.writer_of(&["n1"]).await;
    // No event trigger refuses these while there is one cell.
    let mut early = Raw::connect(cluster.node("n1").postgres_port, &[]).await;
    early
        .value(&format!(
            "CREATE FUNCTION pg_temp.lower{DYNAMIC}; CREATE OPERATOR pg_temp.+ (FUNCTION = pg_temp.lower, RIGHTARG = text)"
        ))
        .await;
    cluster.add_cell("b1").await;
    let mut owner = cluster.client("n1").await;
    owner.value(SCHEMA).await;
    owner.value(LASTING).await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of(1)").await.unwrap();
    has(&cluster.shard_move("n1", &shard, "b").await, "exit 0");
    for words in ["create shop --preset app", "create report --preset readonly"] {
        has(&cluster.role(cluster.port("n1"), words).await, "exit 0");
    }
    let mut shop = signed_in(&cluster, "shop", None).await;
    shop.value("INSERT INTO items VALUES (1, 'A'), (2, 'B')").await;
    shop.value("INSERT INTO codes VALUES (1, 'one')").await;

    cases!(
        settings_count_only_for_owners(&cluster),
        only_a_write_is_noted(&cluster),
        temporary_code_is_its_sessions_own(&cluster, &mut shop),
        our_locks_are_taken_back(&cluster, &mut shop)
    );
    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");
}

async fn settings_count_only_for_owners(cluster: &Cluster) {
    let (change, stray) = ("UPDATE codes SET name = 'other'", "INSERT INTO items VALUES (1)");
    let all_shards = format!("synapse.writable = '{}'", "1".repeat(256));
    for (cell, setting, sql, wanted) in [
        (None, "synapse.ddl = cell", change, "E42501"),
        (None, "synapse.ddl = alone", change, "E42501"),
        (Some("b"), "synapse.ddl = cell", "INSERT INTO t VALUES (1)", "E42501"),
        (Some("b"), "synapse.ddl_following = on", change, "E0A000"),
        (Some("main"), &all_shards, stray, "E57P99"),
    ] {
        let mut shop = signed_in(cluster, "shop", cell).await;
        shop.value(&format!("SET {setting}")).await;
        has(&shop.query(sql).await, wanted);
    }
    let mut owner = signed_in(cluster, "app", Some("b")).await;
    owner.value("SET synapse.ddl = cell").await;
    has(&owner.query("UPDATE codes SET name = name").await, "UPDATE 1");
}

async fn only_a_write_is_noted(cluster: &Cluster) {
    for (role, before, cells, wanted) in [
        ("shop", "SELECT", "b", "E42501"),
        ("report", "SELECT pg_current_xact_id()", "b", "E42501"),
        ("shop", "INSERT INTO t VALUES (1)", "invented", "E40001"),
    ] {
        let sql = format!("{before}; SELECT synapse.note_commit(gen_random_uuid(), '{{{cells}}}', false)");
        has(&signed_in(cluster, role, Some("main")).await.query(&sql).await, wanted);
    }
    // A reader's own password is a change of all cells.
    let mut report = signed_in(cluster, "report", None).await;
    report.value("ALTER ROLE report PASSWORD 'another'").await;
}

async fn temporary_code_is_its_sessions_own(cluster: &Cluster, shop: &mut Raw) {
    let mut report = signed_in(cluster, "report", None).await;
    // `twice` has the view's name as a word.
    report.value(&format!("CREATE FUNCTION pg_temp.mine{DYNAMIC}")).await;
    report.value("CREATE TEMP VIEW amount AS SELECT pg_temp.mine('')").await;
    let counts = "SELECT pg_temp.mine('SELECT count(*) FROM items')";
    let is_refused = async || report.query(counts).await.contains("E0A000").then_some(());
    cluster.until("the endpoint knows the temporary code", is_refused).await;
    let read = "SELECT lower(name), twice(k + 1) FROM items WHERE k = 1";
    assert_eq!(shop.value(read).await, "a,4");
    for sql in [
        &format!("CREATE FUNCTION pg_temp.upper{DYNAMIC}"),
        "CREATE OPERATOR pg_temp.- (FUNCTION = pg_temp.mine, RIGHTARG = text)",
        "CREATE DOMAIN pg_temp.text AS int",
        "CREATE TEMP VIEW latest AS SELECT 1",
    ] {
        has(&report.query(sql).await, "E0A000");
    }
}

async fn our_locks_are_taken_back(cluster: &Cluster, shop: &mut Raw) {
    let holds = "SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE usename = 'report' AND locktype = 'advisory'";
    let write = "UPDATE items SET name = name WHERE k = 2";
    for (lock, sql) in [
        ("pg_advisory_lock(1400456220, synapse.shard_of(2))", write),
        ("pg_advisory_lock_shared(1400456200, 5)", "TABLE items"),
        ("pg_advisory_lock(1400456200, 8)", "UPDATE codes SET name = 'uno'"),
        ("pg_advisory_lock(1400456200, 9)", "UPDATE items SET name = name"),
    ] {
        let mut report = Raw::connect(cluster.node("n1").postgres_port, &[("user", "report")]).await;
        let process = report.value(&format!("SELECT pg_backend_pid() FROM {lock}")).await;
        shop.value(sql).await;
        cluster.until_value("n1", holds, "0").await;
        let named = format!("process {process} of role");
        cluster.until_status("n1", "warnings", &named).await;
    }
}
