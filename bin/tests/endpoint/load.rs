//! Load causes no failover, and no commit is too large to be undone.

use std::time::Duration;

use rustix::process::Signal;
use synapse_wal_testing::volume;

use crate::cluster::{Server, What};
use crate::rounds::signal;
use crate::void::{KEYS, lose};
use crate::{has, start_with};

#[tokio::test]
async fn nodes_that_starve_together_keep_their_writer() {
    let cluster = start_with(&[Server::Own; 3], "").await;
    let [writer, a, b] = &cluster.by_role().await;
    let (mut client, mut all) = (cluster.client(a).await, Vec::new());
    for node in [a, b, writer] {
        all.extend(cluster.processes(node, What::Both).await);
    }
    let epoch = cluster.status(writer).await["writer"]["epoch"].take();
    for id in 0..5 {
        all.iter().for_each(|pid| signal(*pid, Signal::STOP));
        // The pause is the fault: half as long again as `failover-after`.
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        all.iter().for_each(|pid| signal(*pid, Signal::CONT));
        client.value(&format!("INSERT INTO t VALUES ({id})")).await;
    }
    let now = cluster.status(a).await["writer"].take();
    assert_eq!(now["epoch"], epoch);
    assert!(now["failover_after_seconds"].as_f64() > Some(1.0), "{now}");
}

#[tokio::test]
async fn a_void_commit_that_exceeds_the_memory_limit_is_undone() {
    let (mut cluster, rows) = (start_with(&[Server::Own; 3], KEYS).await, volume(30_000, 1_000_000));
    let schema = "SET ROLE app; CREATE TABLE log (n int, line text); CREATE TABLE empty ();
        CREATE TABLE seats (id int PRIMARY KEY, place int UNIQUE, pad text)";
    cluster.ddl(schema).await;
    for node in cluster.names() {
        let limited = |text: &str| format!("{text}\n[replication]\nmemory-limit = '64MB'\n");
        cluster.reconfigure(&node, limited).await;
    }
    let nodes @ [writer, a, _] = &cluster.by_role().await;
    let before = format!(
        "INSERT INTO seats SELECT n, n, repeat('x', 200) FROM generate_series(1, {rows}) n;
         INSERT INTO log SELECT n % 50, 'old' FROM generate_series(1, 100) n; INSERT INTO empty SELECT FROM log"
    );
    cluster.client(a).await.value(&before).await;
    // Each seat takes the place of another one. No retry gives the same answer, so the next writer commits nothing.
    let void = format!(
        "BEGIN; SELECT random(); UPDATE seats SET place = -place; UPDATE seats SET place = {rows} + 1 + place;
         UPDATE seats SET id = -id WHERE id % 7 = 0; DELETE FROM seats WHERE id % 11 = 0;
         INSERT INTO t SELECT generate_series(1, {rows}); INSERT INTO log SELECT n, 'new' FROM generate_series(1, {rows}) n;
         DELETE FROM log WHERE n < 10; UPDATE log SET line = 'changed' WHERE n < 60; INSERT INTO empty DEFAULT VALUES; COMMIT"
    );
    has(&lose(&mut cluster, nodes, &[&void]).await[0].read("Z").await, "E40001");
    cluster.start_again(writer, What::Both).await;
    cluster.resume_all().await;
    let undone = "SELECT count(*) FROM synapse.voided";
    cluster.until_value(writer, undone, "1").await;
    cluster.until_ready().await;
    cluster.equal(&["t", "seats", "log"]).await;
    let kept = "SELECT concat_ws(' ', count(*), (SELECT count(*) FROM empty)) FROM seats WHERE id = place";
    assert_eq!(cluster.value(writer, kept).await.unwrap(), format!("{rows} 100"));
    let peak = cluster.peak_memory(writer);
    assert!(peak < 128 << 20, "the undo took {peak} bytes");
    has(&cluster.ctl(a, &["verify"]).await, "exit 0");
}

#[tokio::test]
async fn a_large_value_takes_the_memory_limit_and_its_own_size() {
    let cluster = start_with(&[Server::Own; 2], "failover-after = '1m', wait-timeout = '3m'").await;
    let table = "SET ROLE app; CREATE TABLE w (id int PRIMARY KEY, v text); ALTER TABLE w ALTER v SET STORAGE EXTERNAL";
    cluster.ddl(table).await;
    // It repeats at a distance that no compression sees.
    let insert = "INSERT INTO w SELECT 1, repeat(string_agg(md5(n::text), ''), 25) FROM generate_series(1, 65536) n";
    cluster.client("n1").await.value(insert).await;
    cluster.settle().await;
    for node in cluster.names() {
        assert_eq!(cluster.number(&node, "SELECT octet_length(v) FROM w").await, 50 << 20);
        let peak = cluster.peak_memory(&node);
        assert!(peak < (256 + 50) << 20, "{node} took {peak} bytes");
        let is_free = async || (cluster.status(&node).await["memory_bytes"].as_u64() < Some(160 << 20)).then_some(());
        cluster.until("the memory is free again", is_free).await;
    }
}

/// The pause in the CHECK is the fault: the peer takes longer for these rows than a schema change waits for one that
/// makes no progress.
#[tokio::test]
async fn a_schema_change_after_a_large_load_waits_for_a_peer_that_makes_progress() {
    let cluster = start_with(&[Server::Own; 2], "failover-after = '1m', wait-timeout = '3m'").await;
    let table = "CREATE TABLE w (id int PRIMARY KEY, v text
            CHECK (CASE current_setting('session_replication_role') WHEN 'replica' THEN pg_sleep(0.1) IS NOT NULL END));
        ALTER TABLE w OWNER TO app";
    cluster.ddl(table).await;
    let mut client = cluster.client("n1").await;
    let load = "INSERT INTO w SELECT n, repeat('x', 100000) FROM generate_series(1, 360) n";
    client.value(load).await;
    client.value("CREATE TABLE afterwards (id int)").await;
}

/// Such rows are changed one by one, and these are all in one batch.
#[tokio::test]
async fn a_schema_change_waits_for_a_peer_that_makes_progress_in_a_table_without_a_key() {
    let cluster = start_with(&[Server::Own; 2], "failover-after = '1m', wait-timeout = '3m'").await;
    let table =
        "CREATE TABLE w (id int CHECK (CASE WHEN id < 0 AND current_setting('session_replication_role') = 'replica'
                                                    THEN pg_sleep(0.1) IS NOT NULL END));
        ALTER TABLE w OWNER TO app";
    cluster.ddl(table).await;
    let mut client = cluster.client("n1").await;
    client.value("INSERT INTO w SELECT generate_series(1, 360)").await;
    client.value("UPDATE w SET id = -id").await;
    client.value("ALTER TABLE w ADD PRIMARY KEY (id)").await;
}
