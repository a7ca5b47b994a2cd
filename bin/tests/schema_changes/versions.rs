//! `synapsectl schema apply`, `status`, `verify` and `rollback`.

use crate::cluster::Server;
use crate::{has, start};

#[tokio::test]
async fn numbered_files_run_once_in_the_cluster() {
    let cluster = start(&[Server::Own; 2]).await;
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(dir.path().join(name), text).unwrap();
    let schema = |node: &str, words: &[&str], exit: i32| {
        let dsn = cluster.node(node).dsn.replace("user=postgres", "user=app");
        let done = cluster.synapsectl(
            node,
            &[&["schema"], words, &[dir.path().to_str().unwrap(), "--dsn", &dsn]].concat(),
        );
        assert_eq!(done.status.code(), Some(exit), "{done:?}");
        String::from_utf8([done.stdout, done.stderr].concat()).unwrap()
    };
    write(
        "1_t.up.sql",
        "BEGIN;\nCREATE TABLE t (id int);\nSET search_path = '';\nCOMMIT;\n",
    );
    write("2_rows.up.sql", "INSERT INTO t VALUES (1)");
    write("2_rows.down.sql", "DELETE FROM t");
    std::thread::scope(|scope| {
        scope.spawn(|| schema("n1", &["apply"], 0));
        schema("n2", &["apply"], 0);
    });
    write(
        "3_index.up.sql",
        "-- transaction: off\nCREATE INDEX CONCURRENTLY i ON t (id);",
    );
    write("3_index.down.sql", "DROP INDEX i");
    write("4_bad.sql", "CREATE TABLE u ();\nCOMMIT;\nSELECT 1 / 0;");
    has(&schema("n2", &["apply"], 2), "line 2: a file is one transaction");
    write("4_bad.sql", "CREATE TABLE u ();\n\nSELECT 1 / 0;");
    has(&schema("n2", &["apply"], 1), "4_bad.sql, line 3: division by zero");
    cluster.all_equal().await;
    assert_eq!(
        cluster
            .number("n1", "SELECT count(*) FROM t WHERE to_regclass('u') IS NULL")
            .await,
        1
    );
    has(&schema("n1", &["verify"], 0), "3 applied, 1 pending");
    has(&schema("n1", &["rollback", "--to", "1"], 5), "3 (index), 2 (rows)");
    schema("n1", &["rollback", "--to", "1", "--confirm"], 0);
    cluster.all_equal().await;
    let status: serde_json::Value = serde_json::from_str(&schema("n2", &["status", "--output", "json"], 0)).unwrap();
    assert_eq!(status["migrations"][0]["applied"]["by"], "app");
    assert_eq!(status["migrations"][1]["state"], "pending");
    write(
        "4_bad.sql",
        "CREATE ROLE here; GRANT SELECT ON t TO reader;\nCREATE TABLE u (id serial); ALTER SEQUENCE u_id_seq RESTART 50000000",
    );
    cluster.sql_all("ALTER ROLE app CREATEROLE").await;
    let said = schema("n1", &["apply"], 0);
    has(&said, "WARNING: synapse: the number after RESTART does not hold");
    has(&said, "4_bad.sql, line 1 is not replicated");
    assert_eq!(said.matches("is not replicated").count(), 1, "{said}");
    cluster
        .run("n1", "ALTER SEQUENCE u_id_seq START WITH 50000000 RESTART")
        .await;
    cluster.settle().await;
    assert!(cluster.number("n2", "SELECT nextval('u_id_seq')").await >= 50_000_000);
    write("1_t.up.sql", "CREATE TABLE t (id bigint)");
    has(&schema("n2", &["verify"], 1), "1 (t) has changed");
    schema("n2", &["apply"], 5);
}
