//! Switching between the modes, and joining a cluster that replicates.

use synapse_engine_sandbox::PgBin;

use crate::cluster::{Cluster, Server};
use crate::{ROLES, start};

#[tokio::test]
async fn a_switch_is_refused_until_the_nodes_are_equal() {
    let mut cluster = Cluster::start_manual(&[Server::Own; 2]).await;
    cluster.sql_all("CREATE TABLE t (id int PRIMARY KEY)").await;
    cluster.sql("n2", "ALTER TABLE t ADD drift int").await;
    cluster
        .reconfigure("n1", |text| text.replace("manual", "replicate"))
        .await;
    cluster
        .until_status("n1", "warnings", "n2 is not ready: its configuration")
        .await;
    cluster
        .reconfigure("n2", |text| text.replace("changes = \"manual\"", ""))
        .await;
    cluster
        .until_status("n1", "warnings", "differ in table public.t column drift")
        .await;
    cluster.sql("n1", "ALTER TABLE t ADD drift int").await;
    cluster.until_status("n2", "schema_changes", "replicate").await;
    cluster.sql("n2", "ALTER TABLE t DROP drift").await;
    cluster.all_equal().await;
    cluster
        .reconfigure("n1", |text| text.replace("replicate", "manual"))
        .await;
    for node in ["n1", "n2"] {
        cluster.until_status(node, "schema_changes", "manual").await;
    }
    cluster.sql_all("DROP TABLE t").await;
    cluster.all_equal().await;
}

#[tokio::test]
async fn a_node_joins_with_the_present_schema_and_passes_the_earlier_ones() {
    let mut cluster = start(&[Server::Own; 2]).await;
    // Scripts for the release make their tables on all nodes.
    for sql in ["CREATE TABLE t ()", "DROP TABLE t"] {
        let done = cluster.synapsectl(
            "n1",
            &[
                "sandbox",
                "sql",
                "--all",
                sql,
                "--dir",
                cluster.dir().join("c").to_str().unwrap(),
            ],
        );
        assert!(done.status.success(), "{done:?}");
    }
    for (node, sql) in [
        (
            "n1",
            "CREATE TABLE t (old int PRIMARY KEY, gone int); CREATE TABLE u AS SELECT 1; INSERT INTO t VALUES (1, 1)",
        ),
        (
            "n2",
            "ALTER TABLE t RENAME old TO id; INSERT INTO t VALUES (2, 2); DROP TABLE u",
        ),
        (
            "n1",
            "ALTER TABLE t DROP gone; CREATE INDEX new ON t (id); SELECT synapse.record_version(1, 'first', '')",
        ),
    ] {
        cluster.run(node, sql).await;
    }
    cluster
        .sandbox_mut()
        .add("n3", &PgBin::All(Server::Own.bin()), &|_| {})
        .await
        .unwrap();
    cluster
        .sql("n3", &format!("{ROLES}; ALTER SCHEMA public OWNER TO app"))
        .await;
    cluster.run("n3", "CREATE TABLE t (id int PRIMARY KEY)").await;
    cluster.until_status("n3", "warnings", "index public.new (on n3)").await;
    cluster
        .run("n3", "SET synapse.ddl = 'alone'; CREATE INDEX new ON t (id)")
        .await;
    cluster.run("n3", "ALTER TABLE t ADD v int").await;
    cluster.all_equal().await;
    assert_eq!(
        cluster
            .number("n3", "SELECT count(*) FROM t, synapse.schema_versions")
            .await,
        2
    );
}

#[tokio::test]
async fn event_triggers_that_are_turned_off_are_a_problem_with_a_remedy() {
    let cluster = start(&[Server::Eighteen]).await;
    for off in [
        "ALTER DATABASE app SET event_triggers = off",
        "ALTER ROLE app SET event_triggers = false",
        "ALTER EVENT TRIGGER _synapse_2 DISABLE",
        "ALTER SYSTEM SET event_triggers = off",
    ] {
        cluster.sql("n1", off).await;
    }
    cluster.sql("n1", "SELECT pg_reload_conf()").await;
    let problem = cluster.until_status("n1", "problems", "ALTER SYSTEM").await;
    let (remedy, _) = problem
        .split_once("superuser run ")
        .unwrap()
        .1
        .split_once("; Then")
        .unwrap();
    assert_eq!(remedy.matches("ALTER").count(), 4, "{remedy}");
    for statement in remedy.split(';') {
        cluster.sql("n1", statement).await;
    }
    cluster.until_status("n1", "problems", "[]").await;
}
