//! Functions of applications that run wherever their tables' rows are written: on every node, in the daemons' sessions.

use crate::cluster::{Cluster, MIXED, Server};

/// An application whose functions refer to each other without a schema. That works in its own sessions.
const APPLICATION: &str = "
    CREATE SCHEMA app AUTHORIZATION app; SET ROLE app; SET search_path = app, public;
    CREATE TABLE words (word text PRIMARY KEY);
    CREATE FUNCTION plain(text) RETURNS text LANGUAGE sql IMMUTABLE STRICT AS 'SELECT lower(btrim($1))';
    CREATE FUNCTION f_plain(text) RETURNS text LANGUAGE sql IMMUTABLE STRICT AS 'SELECT plain($1)';
    CREATE FUNCTION is_known(word text) RETURNS boolean LANGUAGE plpgsql AS
        $$ BEGIN RETURN EXISTS (SELECT FROM words w WHERE w.word = plain(is_known.word)); END $$;
    CREATE TABLE notes (id int PRIMARY KEY, a text CHECK (is_known(a)), b text GENERATED ALWAYS AS (f_plain(a)) STORED);
    CREATE INDEX ON notes (f_plain(a)); CREATE UNIQUE INDEX ON notes (f_plain(a || id));
    RESET ROLE; RESET search_path";

#[tokio::test]
async fn functions_of_a_table_find_what_its_owner_names_without_a_schema() {
    // From version 17 on the server itself requires qualified names in the functions of an index.
    let cluster = Cluster::start(&[Server::Own, Server::Own]).await;
    cluster
        .sql_all("CREATE ROLE app LOGIN; CREATE ROLE synapse_trusted ROLE app; ALTER DATABASE app SET search_path = app, public")
        .await;
    cluster.ddl(APPLICATION).await;
    cluster
        .sql("n1", "INSERT INTO app.words VALUES ('fine'), ('good')")
        .await;
    cluster.equal(&["app.words"]).await;
    cluster
        .sql(
            "n1",
            "INSERT INTO app.notes SELECT i, ' Fine ' FROM generate_series(1, 9) i",
        )
        .await;
    cluster.equal(&["app.notes"]).await;
    cluster
        .sql(
            "n2",
            "UPDATE app.notes SET a = 'GOOD' WHERE id < 4; DELETE FROM app.notes WHERE id = 9",
        )
        .await;
    cluster.equal(&["app.notes"]).await;
    // Rows in conflict are read and written one by one.
    cluster.hold_all().await;
    cluster
        .sql(
            "n1",
            "UPDATE app.notes SET a = 'fine' WHERE id = 1; UPDATE app.notes SET id = 20 WHERE id = 2",
        )
        .await;
    cluster
        .sql(
            "n2",
            "UPDATE app.notes SET a = 'good' WHERE id IN (1, 2); INSERT INTO app.notes VALUES (20, 'fine')",
        )
        .await;
    cluster.resume_all().await;
    cluster.equal(&["app.notes"]).await;
    assert_eq!(
        cluster
            .value("n1", "SELECT b FROM app.notes WHERE id = 1")
            .await
            .as_deref(),
        Some("good")
    );
}

#[tokio::test]
async fn a_function_that_resets_all_settings_takes_none_of_ours() {
    let cluster = Cluster::start(&MIXED).await;
    cluster
        .ddl(
            "CREATE FUNCTION resets(int) RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN RESET ALL; RETURN true; END $$; \
             CREATE TABLE t (id int PRIMARY KEY, n int CHECK (resets(n)), at timestamptz); \
             CREATE TABLE fired (id int PRIMARY KEY); \
             CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS \
                 $$ BEGIN INSERT INTO fired VALUES (new.id); RETURN new; END $$; \
             CREATE TRIGGER fire AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION fire()",
        )
        .await;
    for id in 1..4 {
        let insert = format!("INSERT INTO t VALUES ({id}, 1, '2026-01-02 03:04:05+06')");
        cluster.sql("n1", &insert).await;
        // If the trigger fired on the other node too, its row would be there already.
        cluster.equal(&["t", "fired"]).await;
    }
}

#[tokio::test]
async fn each_owners_functions_are_found_where_it_looks() {
    let cluster = Cluster::start(&MIXED).await;
    for name in ["ta", "tb"] {
        let role = format!("CREATE ROLE {name}; ALTER ROLE {name} SET search_path = {name}, public");
        cluster.sql_all(&role).await;
    }
    let owner = |name: &str, rate: i32| {
        format!(
            "CREATE SCHEMA {name} AUTHORIZATION {name}; \
             SET search_path = {name}, public; \
             CREATE FUNCTION {name}.rate(n int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT n * {rate}'; \
             CREATE TABLE {name}.inv (id int PRIMARY KEY, n int, g int GENERATED ALWAYS AS (public.calc(n)) STORED); \
             ALTER TABLE {name}.inv OWNER TO {name}; "
        )
    };
    let calc =
        "CREATE FUNCTION public.calc(n int) RETURNS int LANGUAGE plpgsql IMMUTABLE AS 'BEGIN RETURN rate(n); END'; ";
    cluster
        .ddl(&(calc.to_owned() + &owner("ta", 10) + &owner("tb", 200)))
        .await;
    cluster.ddl("CREATE TABLE plain (id int PRIMARY KEY, n int)").await;
    // The inserts come both in one transaction and in separate ones.
    let insert = |ids: &str| {
        let each = |name: &str| {
            format!(
                "SET LOCAL search_path = {name}, public; INSERT INTO {name}.inv SELECT i, i FROM generate_series({ids}) i; "
            )
        };
        format!(
            "BEGIN; {} {} INSERT INTO public.plain SELECT i, i FROM generate_series({ids}) i; COMMIT",
            each("ta"),
            each("tb")
        )
    };
    cluster.sql("n1", &insert("1, 3")).await;
    cluster.sql("n1", &insert("4, 4")).await;
    cluster.equal(&["ta.inv", "tb.inv", "public.plain"]).await;
    let sums = "SELECT concat_ws(' ', (SELECT sum(g) FROM ta.inv), (SELECT sum(g) FROM tb.inv))";
    assert_eq!(cluster.value("n2", sums).await.as_deref(), Some("100 2000"));
}

#[tokio::test]
async fn functions_of_a_table_run_as_its_owner_on_every_node() {
    let cluster = Cluster::start(&MIXED).await;
    cluster
        .sql_all("CREATE ROLE app; CREATE ROLE synapse_trusted ROLE app")
        .await;
    cluster
        .ddl(
            "CREATE SCHEMA app AUTHORIZATION app; SET ROLE app; \
             CREATE TABLE app.ran (id int, who name); \
             CREATE FUNCTION app.told(id int) RETURNS boolean LANGUAGE plpgsql AS \
                 $$ BEGIN INSERT INTO app.ran VALUES (id, current_user); RETURN true; END $$; \
             CREATE TABLE app.t (id int PRIMARY KEY CHECK (app.told(id)), a text UNIQUE); \
             CREATE TABLE app.keyless (id int CHECK (app.told(id)), a text); \
             RESET ROLE; CREATE TABLE plain (id int PRIMARY KEY)",
        )
        .await;
    let write = "BEGIN; SET LOCAL ROLE app; INSERT INTO app.t SELECT i, i FROM generate_series(1, 3) i; \
                 INSERT INTO app.keyless VALUES (4, 'x'); RESET ROLE; INSERT INTO plain VALUES (1); COMMIT; \
                 SET ROLE app; UPDATE app.t SET id = 5 WHERE id = 1; UPDATE app.keyless SET id = 6; DELETE FROM app.t WHERE id = 2";
    cluster.sql("n1", write).await;
    cluster.equal(&["app.t", "app.keyless", "plain"]).await;
    // Rows in conflict, also over a unique value, are read and written one by one.
    cluster.hold_all().await;
    cluster
        .sql(
            "n1",
            "SET ROLE app; UPDATE app.t SET a = 'one' WHERE id = 3; INSERT INTO app.t VALUES (7, 'same')",
        )
        .await;
    cluster
        .sql(
            "n2",
            "SET ROLE app; UPDATE app.t SET a = 'two' WHERE id = 3; INSERT INTO app.t VALUES (8, 'same')",
        )
        .await;
    cluster.resume_all().await;
    cluster.equal(&["app.t"]).await;
    for node in ["n1", "n2"] {
        let others = "SELECT count(*)::text FROM app.ran WHERE who <> 'app'";
        assert_eq!(cluster.value(node, others).await.as_deref(), Some("0"), "{node}");
        let here = "SELECT (count(*) > 0)::text FROM app.ran WHERE id = 6";
        assert_eq!(cluster.value(node, here).await.as_deref(), Some("true"), "{node}");
    }
}
