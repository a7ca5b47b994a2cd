//! What travels, what stays, and what is refused.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::cluster::{MIXED, Server};
use crate::{has, refusal, start};

#[tokio::test]
async fn statements_travel_with_their_rows_between_three_majors() {
    let cluster = start(&[Server::Own, Server::Eighteen, Server::Major("14")]).await;
    let nodes = cluster.names();
    for (string, node) in include_str!("travels.sql").split("\n\n").zip(nodes.iter().cycle()) {
        cluster.run(node, string).await;
        cluster.settle().await;
    }
    cluster.sql_all("INSERT INTO narrowed DEFAULT VALUES").await;
    cluster.all_equal().await;
    cluster.equal(&["t", "kept", "copied", "child", "app.large"]).await;
    for node in &nodes {
        let facts = "SELECT concat_ws(' ', (TABLE derived), (TABLE counted), (SELECT count(*) FROM kept), (SELECT count(*) FROM later_key), \
                     (SELECT count(*) FROM synapse.conflict_log), (SELECT count(*) FROM synapse.ddl_places), to_regclass('app.streamed'))";
        assert_eq!(cluster.value(node, facts).await.unwrap(), "b 96 4 2 0 0", "{node}");
    }
}

#[tokio::test]
async fn rows_follow_their_tables_when_schemas_change_places() {
    let cluster = start(&[Server::Own, Server::WithVector, Server::Major("14")]).await;
    let make =
        "CREATE SCHEMA a CREATE TABLE t (id int PRIMARY KEY); CREATE SCHEMA b CREATE TABLE t (id int PRIMARY KEY)";
    let swap = "ALTER SCHEMA a RENAME TO c; ALTER SCHEMA b RENAME TO a; ALTER SCHEMA c RENAME TO b";
    let mut id = 0;
    for change in [make, swap] {
        cluster.run("n1", change).await;
        cluster.settle().await;
        for node in cluster.names() {
            id += 1;
            cluster
                .run(
                    &node,
                    &format!("INSERT INTO a.t VALUES ({id}); INSERT INTO b.t VALUES (-{id})"),
                )
                .await;
        }
        cluster.all_equal().await;
    }
    assert_eq!(
        cluster.number("n2", "SELECT sum(id) FROM a.t").await,
        -1 - 2 - 3 + 4 + 5 + 6
    );
}

#[tokio::test]
async fn what_cannot_travel_is_refused_before_it_commits() {
    let cluster = start(&[Server::Own; 2]).await;
    cluster.sql("n1", "CREATE ROLE only_here LOGIN").await;
    let mixed = "CREATE TABLE t AS SELECT 1 AS a; SET synapse.ddl = 'alone'; CREATE UNLOGGED TABLE own (a int); CREATE INDEX ON t (a); \
                 RESET synapse.ddl; ALTER TABLE t ADD b int; \
                 CREATE FUNCTION twice(int) RETURNS void LANGUAGE sql AS 'CREATE TABLE one ()'; \
                 CREATE FUNCTION twice() RETURNS void LANGUAGE sql AS 'CREATE TABLE other ()'";
    cluster.run("n1", mixed).await;
    cluster
        .run("n1", "CREATE TABLE c (id int PRIMARY KEY, m int, n int)")
        .await;
    cluster.settle().await;
    cluster
        .run("n1", "SELECT synapse.set_conflict_policy('c', 'counter(m, n)')")
        .await;
    cluster.settle().await;
    let session = cluster.app("n1").await;
    cluster.hold("n1", "n2").await;
    has(
        &refusal(&session, "CREATE INDEX CONCURRENTLY ON c (n)").await,
        "on hold",
    );
    cluster.resume("n1", "n2").await;
    cluster.run("n1", "INSERT INTO c VALUES (1, 0, 0), (2, 0, 0)").await;
    has(
        &refusal(&session, "CREATE UNIQUE INDEX CONCURRENTLY failed ON c (m)").await,
        "23505",
    );
    for sql in [
        "CREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS failed ON c (m)",
        "ALTER TABLE c ALTER m TYPE bigint",
        "ALTER TABLE c ADD r float DEFAULT random()",
    ] {
        has(
            &refusal(&session, sql).await,
            "Run DROP INDEX CONCURRENTLY IF EXISTS public.failed",
        );
    }
    cluster.run("n1", "DROP INDEX CONCURRENTLY failed").await;
    for (sql, why) in [
        ("GRANT SELECT ON t TO reader, only_here", "CREATE ROLE only_here LOGIN;"),
        ("ALTER TABLE own ADD b int", "n2 has no table public.own"),
        (
            "CREATE TEMP TABLE tmp (a int); CREATE TABLE u (LIKE tmp)",
            "temporary object",
        ),
        (
            "SET synapse.ddl_resend_limit = '1kB'; ALTER TABLE t ADD r float DEFAULT random()",
            "in portions",
        ),
        ("SET synapse.ddl = 'lone'; DROP TABLE t", "invalid value"),
        ("ALTER TABLE c ALTER n TYPE text", "is a counter"),
        ("SELECT twice()", "text of this CREATE TABLE is not known"),
    ] {
        has(&refusal(&session, sql).await, why);
    }
    session
        .batch_execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
        .await
        .unwrap();
    cluster.run("n2", "ALTER TABLE t DROP b").await;
    has(&refusal(&session, "ALTER TABLE t ADD c int").await, "40001");
    cluster
        .sql(
            "n1",
            "DROP ROLE only_here; SET synapse.ddl = 'alone'; DROP TABLE own; DROP INDEX t_a_idx",
        )
        .await;
    cluster.all_equal().await;
}

/// The server's own parser confirms that each string has the statements that it was made of.
#[tokio::test]
async fn strings_are_cut_where_the_server_cuts_them() {
    let cluster = start(&[Server::Own]).await;
    let (session, mut random) = (cluster.session("n1").await, StdRng::seed_from_u64(20));
    let bits = [
        ";",
        "'",
        "\"",
        "\\",
        "$$",
        "$a$",
        "--",
        "/*",
        "*/",
        "(",
        "\n",
        " end ",
        "é",
        "e",
        " begin atomic ",
    ];
    let cut = async |text: &str| -> Vec<String> {
        let rows = session
            .query("SELECT statement FROM synapse.statements($1)", &[&text])
            .await;
        rows.unwrap().iter().map(|row| row.get(0)).collect()
    };
    for _ in 0..150 {
        let mut statements = Vec::new();
        for _ in 0..4 {
            let length = *[1, 4, 20, 200].choose(&mut random).unwrap();
            let noise: String = (0..length).map(|_| *bits.choose(&mut random).unwrap()).collect();
            cut(&noise).await;
            statements.push(match random.random_range(0..7) {
                0 => format!("SELECT name'{}'", noise.replace('\'', "''")),
                1 => format!("SELECT E'{}'", noise.replace('\\', "\\\\").replace('\'', "\\'")),
                2 => format!("SELECT 1 AS a$$, $ab${noise}$ab$"),
                3 => format!("SELECT 1 AS \"{}\"", noise.replace('"', "\"\"")),
                4 => format!("SELECT -- {}\n1", noise.replace('\n', "")),
                5 => format!(
                    "SELECT E'a' -- b\n '{}', '\\'",
                    noise.replace('\\', "\\\\").replace('\'', "\\'")
                ),
                _ => format!("SELECT /*/* {} */;*/ 1", noise.replace('*', "")),
            });
        }
        let string = statements.join([";", " ;;\r\n", "; -- ;\n"].choose(&mut random).unwrap());
        // A description, a row and a tag for each.
        assert_eq!(session.simple_query(&string).await.unwrap().len(), 3 * statements.len());
        assert_eq!(cut(&string).await, statements);
    }
}

#[tokio::test]
async fn a_refusal_has_one_line_of_our_context_and_keeps_the_users() {
    let cluster = start(&MIXED).await;
    cluster.run("n1", "CREATE TABLE t AS SELECT 1 AS id").await;
    cluster.sql("n1", "CREATE ROLE lonely").await;
    let session = cluster.app("n1").await;
    let rewrite = "SET synapse.ddl_resend_limit = '1'; ALTER TABLE t ADD r float DEFAULT random()";
    let temporary = "CREATE TEMP TABLE scratch (a int); CREATE TABLE u (LIKE scratch)";
    // Refused at the start of a statement, in its rewrite, at its end, and inside the user's code.
    for (sql, code, hint, lines) in [
        ("GRANT SELECT ON t TO lonely", "42704", "only through an endpoint", 1),
        (rewrite, "54000", "ddl_resend_limit", 1),
        (temporary, "0A000", "an ordinary one", 1),
        (
            "DO $$ BEGIN GRANT SELECT ON t TO lonely; END $$",
            "42704",
            "only through an endpoint",
            3,
        ),
    ] {
        let error = session.batch_execute(sql).await.expect_err(sql);
        let error = error.as_db_error().unwrap();
        assert_eq!(error.code().code(), code, "{error:?}");
        has(error.message(), "schema change refused: ");
        has(error.hint().unwrap(), hint);
        assert_eq!(error.where_().unwrap().lines().count(), lines, "{error:?}");
    }
    cluster.sql("n1", "DROP ROLE lonely").await;
    cluster.all_equal().await;
}

/// Matrix Synapse gives its background updates up after a few such failures in a row.
#[tokio::test]
async fn a_change_under_repeatable_read_gets_through_beside_a_migration() {
    let cluster = start(&[Server::Own; 2]).await;
    let (migration, session) = (cluster.app("n1").await, cluster.app("n1").await);
    migration.batch_execute("BEGIN; CREATE TABLE m0 ()").await.unwrap();
    // Each of its changes commits once the session waits for it, and the next begins at once.
    let migrate = async {
        let waiting = "SELECT count(*) FROM pg_locks WHERE relation = 'synapse.ddl_key'::regclass AND NOT granted";
        for n in 1..u32::MAX {
            cluster.until_value("n1", waiting, "1").await;
            let next = format!("COMMIT; BEGIN; CREATE TABLE m{n} ()");
            migration.batch_execute(&next).await.unwrap();
        }
    };
    let retry = async {
        for _ in 0..5 {
            let sql = "BEGIN ISOLATION LEVEL REPEATABLE READ; CREATE TABLE mine (); COMMIT";
            let Err(error) = session.batch_execute(sql).await else {
                return;
            };
            has(
                error.as_db_error().unwrap().hint().unwrap_or_default(),
                "READ COMMITTED",
            );
            session.batch_execute("ROLLBACK").await.unwrap();
        }
        panic!("each retry has failed");
    };
    tokio::select! {
        () = migrate => unreachable!(),
        () = retry => {}
    }
}

#[tokio::test]
async fn a_column_that_is_not_null_for_new_rows_only_is_no_key() {
    let cluster = start(&[Server::Eighteen; 2]).await;
    for (table, identity) in [("plain", "DEFAULT"), ("indexed", "USING INDEX indexed_code_key")] {
        let rows = format!("SELECT string_agg(concat(code, ':', v), ' ' ORDER BY v) FROM {table}");
        for (sql, wanted) in [
            (
                "CREATE TABLE $t (code int UNIQUE, v int); INSERT INTO $t VALUES (NULL, 1), (NULL, 2), (NULL, 3)",
                ":1 :2 :3",
            ),
            (
                "ALTER TABLE $t ADD CONSTRAINT c NOT NULL code NOT VALID; ALTER TABLE $t REPLICA IDENTITY $i",
                ":1 :2 :3",
            ),
            (
                "UPDATE $t SET code = 5 WHERE v = 2; DELETE FROM $t WHERE v = 1",
                "5:2 :3",
            ),
            ("UPDATE $t SET code = 6 WHERE v = 3", "5:2 6:3"),
            ("ALTER TABLE $t VALIDATE CONSTRAINT c", "5:2 6:3"),
            (
                "UPDATE $t SET v = 4 WHERE code = 5; DELETE FROM $t WHERE code = 6",
                "5:4",
            ),
        ] {
            cluster
                .run("n1", &sql.replace("$t", table).replace("$i", identity))
                .await;
            cluster.settle().await;
            assert_eq!(cluster.value("n2", &rows).await.as_deref(), Some(wanted), "{sql}");
        }
    }
    cluster.all_equal().await;
}
