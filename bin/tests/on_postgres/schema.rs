//! Tables whose definition changes while the daemons run and rows are being replicated.

use crate::cluster::{Cluster, MIXED, Server, What};

/// A cluster with a table `t` of this definition and one row. Every daemon knows the table.
async fn replicating(definition: &str, row: &str) -> Cluster {
    let cluster = Cluster::start(&MIXED).await;
    cluster.ddl(&format!("CREATE TABLE t ({definition})")).await;
    with_row(cluster, row).await
}

/// The same in manual mode, where nodes differ for a while.
async fn known(definition: &str, row: &str) -> Cluster {
    let cluster = Cluster::start_manual(&MIXED).await;
    cluster.sql_all(&format!("CREATE TABLE t ({definition})")).await;
    with_row(cluster, row).await
}

async fn with_row(cluster: Cluster, row: &str) -> Cluster {
    cluster.sql("n1", &format!("INSERT INTO t VALUES ({row})")).await;
    cluster.equal(&["t"]).await;
    cluster
}

#[tokio::test]
async fn a_changed_column_takes_values_whole_at_once() {
    let cluster = replicating(
        "id int PRIMARY KEY, n int, g int GENERATED ALWAYS AS (n * 2) STORED, short varchar(3), cut numeric(6, 1), gone int",
        "1, 1, DEFAULT, 'abc', 1.5, 1",
    )
    .await;
    cluster
        .ddl(
            "ALTER TABLE t ALTER g DROP EXPRESSION; ALTER TABLE t ALTER short TYPE varchar(20), ALTER cut TYPE numeric(12, 6); \
             ALTER TABLE t DROP gone; ALTER TABLE t ADD gone text",
        )
        .await;
    cluster
        .sql(
            "n1",
            "INSERT INTO t VALUES (6, 6, 6, 'longer than it was', 1.234567, 'again')",
        )
        .await;
    cluster.equal(&["t"]).await;
    let row = "SELECT concat_ws('|', g, short, cut, gone) FROM t WHERE id = 6";
    assert_eq!(
        cluster.value("n2", row).await.as_deref(),
        Some("6|longer than it was|1.234567|again")
    );
}

#[tokio::test]
async fn a_unique_index_made_while_the_daemon_runs_decides_conflicts() {
    let cluster = replicating("id int PRIMARY KEY, a text", "1, 'x'").await;
    cluster.ddl("CREATE UNIQUE INDEX t_a ON t (a)").await;
    cluster.hold_all().await;
    cluster.sql("n1", "INSERT INTO t VALUES (10, 'same')").await;
    cluster.sql("n2", "INSERT INTO t VALUES (20, 'same')").await;
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM t WHERE a = 'same'").await, 1);
}

#[tokio::test]
async fn rows_on_their_way_to_what_is_dropped_are_left_out() {
    let cluster = known("id int PRIMARY KEY, a int, b int", "1, 1, 1").await;
    // A table that exists on one node only, as bulk loads and repacking create them.
    cluster.sql("n1", "CREATE TABLE copy AS SELECT * FROM t").await;
    cluster.sql("n1", "DROP TABLE copy").await;
    cluster
        .sql(
            "n1",
            "BEGIN; CREATE TABLE copy AS SELECT * FROM t; DROP TABLE copy; COMMIT",
        )
        .await;
    cluster.sql("n1", "INSERT INTO t VALUES (2, 2, 2)").await;
    cluster.equal(&["t"]).await;

    cluster.hold_all().await;
    cluster.sql("n1", "INSERT INTO t VALUES (3, 3, 3)").await;
    cluster.sql_all("ALTER TABLE t DROP COLUMN b").await;
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number("n2", "SELECT a FROM t WHERE id = 3").await, 3);

    // A row of the dropped table does not belong to the new table with the same name.
    cluster.hold_all().await;
    cluster.sql("n1", "INSERT INTO t VALUES (4, 4)").await;
    cluster
        .sql_all("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, a int)")
        .await;
    cluster.resume_all().await;
    cluster.sql("n1", "INSERT INTO t VALUES (5, 5)").await;
    cluster.equal(&["t"]).await;
    assert_eq!(
        cluster.value("n2", "SELECT array_agg(id) FROM t").await.as_deref(),
        Some("{5}")
    );
}

#[tokio::test]
async fn a_displaced_row_goes_with_its_table() {
    let cluster = replicating("id int PRIMARY KEY, a text UNIQUE", "1, 'x'").await;
    cluster.hold_all().await;
    cluster.sql("n1", "INSERT INTO t VALUES (10, 'same')").await;
    cluster.sql("n2", "INSERT INTO t VALUES (20, 'same')").await;
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    let displaced = "SELECT count(*) FROM synapse.displaced";
    assert_eq!(cluster.number("n1", displaced).await, 1);
    cluster
        .ddl("DROP TABLE t; CREATE TABLE t (id int PRIMARY KEY, r int4range, EXCLUDE USING gist (r WITH &&))")
        .await;
    assert_eq!(cluster.number("n1", displaced).await, 0);
    cluster.hold_all().await;
    cluster.sql("n1", "INSERT INTO t VALUES (10, '[1,5)')").await;
    cluster.sql("n2", "INSERT INTO t VALUES (20, '[3,9)')").await;
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM t").await, 1);
}

#[tokio::test]
async fn a_unique_index_without_nulls_is_the_key_of_a_table_that_has_no_other() {
    let cluster = Cluster::start(&MIXED).await;
    cluster
        .ddl(
            "CREATE TABLE joins (a int NOT NULL, b int NOT NULL, note text); CREATE UNIQUE INDEX ON joins (a, b); \
             CREATE TABLE documents (body jsonb, id text GENERATED ALWAYS AS (body ->> 'id') STORED PRIMARY KEY)",
        )
        .await;
    // Only PostgreSQL 18 publishes this column.
    cluster
        .sql(
            "n2",
            "INSERT INTO documents VALUES ('{\"id\": \"x\"}'), ('{\"id\": \"y\"}')",
        )
        .await;
    cluster
        .sql("n1", "INSERT INTO joins VALUES (1, 1, 'n1'), (1, 2, 'n1')")
        .await;
    cluster.equal(&["joins", "documents"]).await;
    cluster.hold_all().await;
    for node in ["n1", "n2"] {
        let sql =
            format!("INSERT INTO joins VALUES (2, 2, '{node}'); UPDATE joins SET note = '{node} too' WHERE b = 1");
        cluster.sql(node, &sql).await;
    }
    cluster.resume_all().await;
    cluster
        .sql(
            "n2",
            "UPDATE documents SET body = body || '{\"n\": 1}'; DELETE FROM documents WHERE id = 'y'",
        )
        .await;
    cluster.equal(&["joins", "documents"]).await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM joins").await, 3);
    assert_eq!(cluster.number("n1", "SELECT body -> 'n' FROM documents").await, 1);
}

#[tokio::test]
async fn an_application_may_write_to_generated_columns_of_every_make() {
    let cluster = Cluster::start_manual(&MIXED).await;
    let eighteen = "n2";
    cluster
        .sql_all(
            "CREATE TABLE keyless (n int, g int GENERATED ALWAYS AS (n * 2) STORED); \
             CREATE TABLE whole (n int PRIMARY KEY, a int, g int GENERATED ALWAYS AS (n * 2) STORED); \
             ALTER TABLE whole REPLICA IDENTITY FULL",
        )
        .await;
    cluster
        .sql(
            "n1",
            "CREATE TABLE virtual (n int PRIMARY KEY, a int); CREATE TABLE pairs (n int NOT NULL UNIQUE, a int)",
        )
        .await;
    cluster
        .sql(
            eighteen,
            "CREATE TABLE virtual (n int PRIMARY KEY, a int, g int GENERATED ALWAYS AS (n * 2)); \
             CREATE TABLE pairs (n int NOT NULL UNIQUE, a int, g int GENERATED ALWAYS AS (n * 2))",
        )
        .await;
    for table in ["whole", "virtual", "pairs"] {
        let sql = format!(
            "INSERT INTO {table} (n, a) VALUES (1, 1), (2, 2); UPDATE {table} SET a = 3 WHERE n = 1; DELETE FROM {table} WHERE n = 2"
        );
        cluster.sql(eighteen, &sql).await;
    }
    cluster
        .sql(eighteen, "INSERT INTO keyless VALUES (1), (2); UPDATE keyless SET n = 3 WHERE n = 1; DELETE FROM keyless WHERE n = 2")
        .await;
    cluster.equal(&["keyless", "whole"]).await;
    for table in ["virtual", "pairs"] {
        assert_eq!(
            cluster.number("n1", &format!("SELECT a FROM {table}")).await,
            3,
            "{table}"
        );
    }
}

#[tokio::test]
async fn a_policy_leaves_a_table_with_a_virtual_column_writable() {
    let cluster = Cluster::start(&[Server::Eighteen, Server::Eighteen]).await;
    cluster
        .ddl(
            "CREATE TABLE t (n int PRIMARY KEY, a int, g int GENERATED ALWAYS AS (n * 2)); INSERT INTO t VALUES (1, 1)",
        )
        .await;
    cluster.equal(&["t"]).await;
    // This policy needs old rows, and PostgreSQL refuses to send them as a whole if a column is virtual.
    cluster
        .sql("n1", "SELECT synapse.set_conflict_policy('t', 'first-write-wins')")
        .await;
    cluster.equal(&["t"]).await;
    for node in ["n1", "n2"] {
        cluster
            .sql(
                node,
                "UPDATE t SET a = a + 1; INSERT INTO t VALUES (2, 2); DELETE FROM t WHERE n = 2",
            )
            .await;
        cluster.equal(&["t"]).await;
    }
}

#[tokio::test]
async fn rows_that_are_on_their_way_follow_a_renamed_column() {
    let mut cluster = known("id int PRIMARY KEY, v int, w int", "1, 1, 1").await;
    let rows = "SELECT string_agg(concat(t.*), ' ' ORDER BY k) FROM t";
    cluster.hold_all().await;
    // The later write wins, under whichever name each was made.
    for (node, sql) in [
        (
            "n1",
            "INSERT INTO t VALUES (2, 2, 2), (3, 3, 3); UPDATE t SET v = 10 WHERE id = 1",
        ),
        (
            "n2",
            "INSERT INTO t VALUES (2, 20, 20); ALTER TABLE t RENAME v TO x; INSERT INTO t VALUES (4, 4, 4)",
        ),
        ("n2", "UPDATE t SET x = 11 WHERE id = 1"),
        ("n1", "INSERT INTO t VALUES (4, 40, 40)"),
        ("n1", "ALTER TABLE t RENAME v TO x"),
    ] {
        cluster.sql(node, sql).await;
    }
    cluster
        .sql_all("ALTER TABLE t RENAME x TO y; ALTER TABLE t RENAME id TO k")
        .await;
    cluster.resume_all().await;
    cluster.equal(&["t"]).await;
    assert_eq!(
        cluster.value("n1", rows).await.unwrap(),
        "(1,11,1) (2,20,20) (3,3,3) (4,40,40)"
    );

    // The same for a daemon that has not seen the rename, and a column that is dropped afterwards.
    cluster.stop("n2", What::Engine).await;
    cluster.sql("n2", "INSERT INTO t VALUES (5, 5, 5), (6, 6, 6)").await;
    cluster.sql("n1", "INSERT INTO t VALUES (5, 50, 50)").await;
    cluster.sql("n2", "UPDATE t SET y = 12 WHERE k = 1").await;
    cluster
        .sql_all("ALTER TABLE t RENAME y TO z; ALTER TABLE t RENAME w TO old; ALTER TABLE t DROP old")
        .await;
    cluster.start_again("n2", What::Engine).await;
    cluster.equal(&["t"]).await;
    assert_eq!(
        cluster.value("n1", rows).await.unwrap(),
        "(1,12) (2,20) (3,3) (4,40) (5,50) (6,6)"
    );
}

#[tokio::test]
async fn a_column_that_only_one_node_has_renamed_or_dropped_loses_no_value() {
    let cluster = known("id int PRIMARY KEY, v int, w int", "1, 1, 1").await;
    cluster.sql("n1", "ALTER TABLE t RENAME v TO x").await;
    cluster.sql("n2", "INSERT INTO t VALUES (2, 2, 2)").await;
    let stopped = |peer: &serde_json::Value| peer["state"] == "stopped";
    let peer = cluster.until_peer("n1", "n2", "stopped", stopped).await;
    assert!(peer["error"]["message"].as_str().unwrap().contains("\"v\""), "{peer}");
    cluster
        .sql("n1", "ALTER TABLE t RENAME x TO v; ALTER TABLE t DROP w")
        .await;
    let message = |peer: &serde_json::Value| peer["error"]["message"].to_string().contains("\\\"w\\\"");
    cluster
        .until_peer("n1", "n2", "stopped at the other column", message)
        .await;
    cluster.sql("n2", "ALTER TABLE t DROP w").await;
    cluster
        .until_peer("n1", "n2", "connected", |peer| peer["state"] == "connected")
        .await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number("n1", "SELECT v FROM t WHERE id = 2").await, 2);
}

#[tokio::test]
async fn a_column_that_comes_one_node_after_the_other_keeps_what_was_written_to_it() {
    let cluster = known("id int PRIMARY KEY, v int", "1, 1").await;
    cluster
        .sql("n1", "INSERT INTO t SELECT i, i FROM generate_series(2, 9) i")
        .await;
    cluster.equal(&["t"]).await;
    let add = "ALTER TABLE t ADD c int NOT NULL DEFAULT 0";
    cluster.sql("n1", add).await;
    cluster.sql("n1", "UPDATE t SET c = 7").await;
    // These writes are later, and come from a table without the column. They do not affect its value.
    cluster.sql("n2", "UPDATE t SET v = 5 WHERE id < 5").await;
    cluster.sql("n2", "INSERT INTO t VALUES (10, 10)").await;
    cluster.sql("n2", add).await;
    cluster.equal(&["t"]).await;
    let rows = "SELECT string_agg(concat_ws('.', id, v, c), ' ' ORDER BY id) FROM t WHERE id IN (1, 9, 10)";
    assert_eq!(cluster.value("n2", rows).await.as_deref(), Some("1.5.7 9.9.7 10.10.0"));
}

#[tokio::test]
async fn rows_from_before_their_table_had_its_key_arrive() {
    let cluster = Cluster::start_manual(&MIXED).await;
    cluster.sql_all("CREATE TABLE t (id int NOT NULL, a text)").await;
    cluster.sql("n1", "ALTER TABLE t ADD PRIMARY KEY (id)").await;
    cluster.sql("n2", "INSERT INTO t VALUES (1, 'n2'), (2, 'n2')").await;
    cluster
        .sql(
            "n2",
            "UPDATE t SET a = 'again' WHERE id = 1; DELETE FROM t WHERE id = 2",
        )
        .await;
    cluster.sql("n2", "ALTER TABLE t ADD PRIMARY KEY (id)").await;
    cluster.equal(&["t"]).await;
    assert_eq!(
        cluster.value("n1", "SELECT string_agg(a, '') FROM t").await.as_deref(),
        Some("again")
    );
    // The order is that of a restored dump: first the rows, then the key.
    cluster
        .sql_all("DROP TABLE t; CREATE TABLE t (id int NOT NULL, a text)")
        .await;
    cluster
        .sql("n1", "INSERT INTO t SELECT i, 'dump' FROM generate_series(1, 50) i")
        .await;
    cluster.sql_all("ALTER TABLE t ADD PRIMARY KEY (id)").await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number("n2", "SELECT count(*) FROM t").await, 50);
}

#[tokio::test]
async fn a_publication_that_somebody_drops_stands_again_and_no_row_is_lost() {
    let cluster = replicating("id int PRIMARY KEY, v int", "1, 1").await;
    for node in cluster.names() {
        cluster.sql(&node, "DROP PUBLICATION synapse").await;
        cluster.sql(&node, "INSERT INTO t SELECT max(id) + 1, 1 FROM t").await;
        cluster.equal(&["t"]).await;
    }
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM t").await, 3);
}
