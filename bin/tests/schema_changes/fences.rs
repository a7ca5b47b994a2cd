//! One change at a time, and no row meets the wrong schema.

use std::cell::Cell;

use futures_util::future::join_all;

use crate::cluster::{Server, What};
use crate::{has, refusal, start};

#[tokio::test]
async fn writers_of_all_nodes_wait_for_changes_from_all_nodes() {
    let cluster = start(&[Server::Own, Server::Eighteen, Server::Own]).await;
    cluster
        .run(
            "n1",
            "CREATE TABLE t (id bigserial PRIMARY KEY, n int DEFAULT 1, n1 int, n2 int, n3 int)",
        )
        .await;
    cluster.settle().await;
    let (nodes, done, written) = (cluster.names(), Cell::new(false), Cell::new(0));
    let write = async |node: &String| {
        let session = cluster.app(node).await;
        while !done.get() {
            // The pause only paces the load.
            let sql = "BEGIN; SELECT max(id) FROM t; INSERT INTO t DEFAULT VALUES; COMMIT; SELECT pg_sleep(0.01)";
            match session.batch_execute(sql).await {
                Ok(()) => written.set(written.get() + 1),
                Err(error) => panic!("{node}: {error:?}\n{}", cluster.report().await),
            }
        }
    };
    let change = async |node: &String| {
        for sql in [
            "ALTER TABLE t ALTER n TYPE bigint USING n * 2".to_owned(),
            format!(
                "BEGIN; SAVEPOINT s; CREATE TABLE u (); ROLLBACK TO s; ALTER TABLE t RENAME {node} TO x; RESET ALL; ALTER TABLE t RENAME x TO of_{node}; COMMIT"
            ),
            format!(
                "ALTER TABLE t ALTER of_{node} SET DEFAULT 0; UPDATE t SET of_{node} = n; ALTER TABLE t ALTER of_{node} SET NOT NULL"
            ),
        ] {
            cluster.run(node, &sql).await;
        }
    };
    let changes = async {
        join_all(nodes.iter().map(&change)).await;
        done.set(true);
    };
    tokio::join!(join_all(nodes.iter().map(&write)), changes);
    cluster.all_equal().await;
    assert_eq!(cluster.number("n3", "SELECT count(*) FROM t").await, written.get());
}

#[tokio::test]
async fn a_change_that_cannot_have_all_nodes_is_refused_with_the_reason() {
    let mut cluster = start(&[Server::Own; 2]).await;
    cluster
        .run(
            "n1",
            "CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1)",
        )
        .await;
    cluster.settle().await;
    let (here, there) = (cluster.app("n1").await, cluster.app("n2").await);
    there.batch_execute("BEGIN; TABLE t").await.unwrap();
    has(
        &refusal(&here, "ALTER TABLE t ADD a int").await,
        "table public.t is in use on n2 by process",
    );
    // A reader is in the way of no index, as on one server.
    here.batch_execute("CREATE INDEX ON t (v)").await.unwrap();
    cluster.settle().await;
    cluster.run("n2", "UPDATE t SET v = 2").await;
    there.batch_execute("COMMIT; BEGIN; CREATE TABLE u ()").await.unwrap();
    has(
        &refusal(&here, "SET lock_timeout = 200; CREATE TABLE u ()").await,
        "55P03",
    );
    there.batch_execute("ROLLBACK").await.unwrap();

    here.batch_execute("BEGIN; UPDATE t SET v = 3").await.unwrap();
    cluster.run("n2", "UPDATE t SET v = 4").await;
    has(
        &refusal(&here, "ALTER TABLE t ADD a int").await,
        "SELECT synapse.fence(",
    );
    here.batch_execute("ROLLBACK; SELECT synapse.fence('t'); UPDATE t SET v = 3; ALTER TABLE t ADD a int")
        .await
        .unwrap();
    cluster.all_equal().await;

    cluster.stop("n2", What::Engine).await;
    let (peer, own) = tokio::join!(refusal(&here, "DROP TABLE t"), refusal(&there, "DROP TABLE t"));
    has(&peer, "synapsectl node remove n2");
    has(&own, "synapsed does not run");
    let harmless = "CREATE TABLE IF NOT EXISTS t (); DROP TABLE IF EXISTS tmp; CREATE TEMP TABLE tmp AS TABLE t; CREATE INDEX ON tmp (v); DROP TABLE tmp";
    there.batch_execute(harmless).await.unwrap();

    // A node that starts without a majority keeps its mode.
    cluster.kill("n1", What::Engine).await;
    cluster.start_again("n1", What::Engine).await;
    cluster.until_status("n1", "streaming", "true").await;
    has(&refusal(&here, "DROP TABLE t").await, "n2 does not answer");
}

#[tokio::test]
async fn a_stricter_check_waits_for_rows_that_have_passed_the_old_one() {
    let cluster = start(&[Server::Own; 2]).await;
    let function =
        |body| format!("CREATE OR REPLACE FUNCTION ok(n int) RETURNS bool LANGUAGE sql IMMUTABLE RETURN {body}");
    cluster
        .run(
            "n1",
            &format!(
                "{}; CREATE TABLE t (id int PRIMARY KEY CHECK (ok(id)))",
                function("true")
            ),
        )
        .await;
    cluster.settle().await;
    let writer = cluster.app("n2").await;
    writer.batch_execute("BEGIN; INSERT INTO t VALUES (-1)").await.unwrap();
    has(
        &refusal(&cluster.app("n1").await, &function("n > 0")).await,
        "is in use on n2",
    );
    writer.batch_execute("COMMIT").await.unwrap();
    cluster.run("n1", &function("n > 0")).await;
    cluster.all_equal().await;
}

#[tokio::test]
async fn a_conflict_right_after_a_change_brings_back_no_value_of_the_old_form() {
    let mut cluster = start(&[Server::Own; 2]).await;
    cluster
        .run(
            "n1",
            "CREATE TABLE t (id int PRIMARY KEY, n int, long text); CREATE TABLE c (id int PRIMARY KEY, n int)",
        )
        .await;
    cluster.settle().await;
    cluster
        .run("n1", "SELECT synapse.set_conflict_policy('c', 'counter(n)')")
        .await;
    let session = cluster.app("n1").await;
    let change = "BEGIN; INSERT INTO c VALUES (1, 2); ALTER TABLE c ALTER n TYPE bigint USING n * 100; \
        INSERT INTO t SELECT g, 0, (SELECT string_agg(md5(i::text), '') FROM generate_series(1, 300) i) FROM generate_series(1, 2) g; \
        ALTER TABLE t ALTER long TYPE text USING upper(long)";
    session.batch_execute(change).await.unwrap();
    // These writes stay unstable.
    cluster.hold("n2", "n1").await;
    session.batch_execute("COMMIT").await.unwrap();
    cluster.until_value("n2", "SELECT count(*) FROM t", "2").await;
    cluster.hold("n1", "n2").await;
    cluster
        .run("n2", "DELETE FROM t WHERE id = 1; UPDATE c SET n = n + 1")
        .await;
    cluster
        .run(
            "n1",
            "UPDATE t SET n = 1; DELETE FROM t WHERE id = 2; UPDATE c SET n = n + 10",
        )
        .await;
    cluster.run("n2", "UPDATE t SET n = 2").await;
    cluster.stop("n1", What::Engine).await;
    cluster.start_again("n1", What::Engine).await;
    cluster.until_ready().await;
    cluster.resume_all().await;
    cluster.all_equal().await;
    assert_eq!(
        cluster
            .number("n1", "SELECT count(*) FROM t WHERE long = upper(long)")
            .await,
        2
    );
    assert_eq!(cluster.number("n2", "SELECT n FROM c").await, 211);
}

#[tokio::test]
async fn a_change_waits_for_its_turn_while_an_index_waits_for_its_snapshot() {
    let cluster = start(&[Server::Own; 2]).await;
    cluster
        .run("n1", "CREATE TABLE t (a int); CREATE TABLE u (a int)")
        .await;
    cluster.settle().await;
    let (here, there) = (cluster.app("n1").await, cluster.app("n2").await);
    // It is older than the index, and asks for the turn once the gate of u is shut.
    let waits = "DO $$ BEGIN LOCK synapse.ddl_key IN SHARE UPDATE EXCLUSIVE MODE; \
        WHILE NOT EXISTS (SELECT FROM synapse.fences()) LOOP PERFORM pg_sleep(0.05); END LOOP; CREATE TABLE v (); END $$";
    there.batch_execute("RESET SESSION AUTHORIZATION").await.unwrap();
    let (waited, ()) = tokio::join!(there.batch_execute(waits), async {
        here.batch_execute("CREATE INDEX CONCURRENTLY ON t (a)").await.unwrap();
        here.batch_execute("BEGIN; ALTER TABLE u ADD b int").await.unwrap();
        cluster
            .until_status("n1", "warnings", "has been changing the schema")
            .await;
        here.batch_execute("COMMIT").await.unwrap();
    });
    waited.unwrap();
    cluster.all_equal().await;
}

#[tokio::test]
async fn verify_outlives_a_dropped_table_and_a_dropped_column() {
    let cluster = start(&[crate::cluster::Server::Own; 2]).await;
    cluster
        .ddl("CREATE TABLE a (); CREATE TABLE b (); CREATE TABLE c (id int PRIMARY KEY, v int)")
        .await;
    let blocker = cluster.session("n1").await;
    blocker.batch_execute("BEGIN; LOCK a").await.unwrap();
    let changes = async {
        cluster
            .until_value(
                "n1",
                "SELECT count(*) FROM pg_locks WHERE relation = 'a'::regclass AND NOT granted",
                "1",
            )
            .await;
        cluster.sql("n1", "DROP TABLE b; ALTER TABLE c DROP v").await;
        blocker.batch_execute("END").await.unwrap();
    };
    let (verdict, ()) = tokio::join!(cluster.verify(&[]), changes);
    let tables = verdict["tables"]
        .as_array()
        .unwrap()
        .iter()
        .map(|table| &table["table"]);
    assert!(
        verdict["equal"] == true && tables.eq(["public.a", "public.c"]),
        "{verdict}"
    );
}

/// As on a former writer, whose last commit still waits for its quorum.
#[tokio::test]
async fn rows_of_a_peer_wait_for_a_change_that_its_own_node_does_not_show_yet() {
    let cluster = start(&[crate::cluster::Server::Own; 2]).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    for sql in [
        "ALTER SYSTEM SET synchronous_commit = local",
        "ALTER SYSTEM SET synchronous_standby_names = absent",
        "SELECT pg_reload_conf()",
    ] {
        cluster.sql("n1", sql).await;
    }
    cluster
        .until_value("n1", "SHOW synchronous_standby_names", "absent")
        .await;
    for (change, table) in [
        ("ALTER TABLE t ADD v int", "t"),
        ("CREATE TABLE u (id int PRIMARY KEY, v int)", "u"),
    ] {
        let (session, change) = (
            cluster.session("n1").await,
            format!("SET synchronous_commit = on; {change}"),
        );
        let meanwhile = async {
            let insert = format!("INSERT INTO {table} VALUES (1, 7)");
            cluster
                .until("the peer has the change", async || {
                    cluster.try_sql("n2", &insert).await.ok()
                })
                .await;
            assert!(!cluster.synapsectl("n2", &["wait", "--timeout", "1s"]).status.success());
            cluster
                .sql(
                    "n1",
                    "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'",
                )
                .await;
        };
        tokio::join!(session.batch_execute(&change), meanwhile).0.unwrap();
        cluster
            .until_value("n1", &format!("SELECT max(v) FROM {table}"), "7")
            .await;
    }
    cluster.all_equal().await;
}

#[tokio::test]
async fn no_dump_has_a_fence_and_an_owner_may_disable_all_triggers_of_a_fenced_table() {
    let cluster = start(&[Server::Own; 2]).await;
    cluster.run("n1", "CREATE TABLE fenced (id int PRIMARY KEY)").await;
    cluster.all_equal().await;
    let (plain, migration) = (crate::tools::dump(&cluster, "n2", &[]).await, cluster.app("n1").await);
    migration
        .batch_execute("BEGIN; CREATE INDEX ON fenced (id)")
        .await
        .unwrap();
    assert_eq!(cluster.number("n2", "SELECT count(*) FROM synapse.fences()").await, 2);
    assert_eq!(crate::tools::dump(&cluster, "n2", &[]).await, plain);
    migration
        .batch_execute("ALTER TABLE fenced DISABLE TRIGGER ALL; COMMIT")
        .await
        .unwrap();
    cluster.all_equal().await;
}
