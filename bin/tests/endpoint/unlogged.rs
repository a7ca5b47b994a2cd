//! Only the writer has the rows of unlogged tables. A switchover keeps them, and after a failover no old row returns.

use crate::cluster::{Cluster, Server};
use crate::raw::Raw;
use crate::{has, start};

impl Cluster {
    /// A switchover that cuts a transaction off, which for unlogged tables is a crash.
    async fn force_to(&self, node: &str) {
        let mut open = self.client("n1").await;
        open.value("BEGIN; INSERT INTO t VALUES (-1)").await;
        let forced = ["writer", "move", "--to", node, "--force", "--timeout", "10ms"];
        has(&self.ctl("n1", &forced).await, "exit 0");
    }
}

#[tokio::test]
async fn a_switchover_keeps_unlogged_rows_and_the_reader_port_shows_them() {
    let cluster = start(&[Server::Own, Server::Eighteen], "").await;
    let [first, second] = &cluster.by_role().await;
    let mut client = cluster.client("n1").await;
    let tables = r#"CREATE UNLOGGED TABLE session (id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY, gone int, at timestamptz,
            twice int GENERATED ALWAYS AS (2 * id) STORED, body text); ALTER TABLE session DROP gone;
        CREATE UNLOGGED TABLE "Ca rt" (id int REFERENCES session); CREATE UNLOGGED TABLE bare ();
        CREATE UNLOGGED TABLE staging AS SELECT 1 AS v;
        CREATE TABLE parent (v float8); CREATE UNLOGGED TABLE child () INHERITS (parent); CREATE VIEW seen AS TABLE parent;
        INSERT INTO session (at, body) SELECT now(), repeat(E'a\t\n\\', n) FROM generate_series(1, 900) n;
        INSERT INTO "Ca rt" VALUES (1); INSERT INTO bare DEFAULT VALUES; INSERT INTO child VALUES (pi());
        ALTER TABLE session ENABLE ROW LEVEL SECURITY"#;
    client.value(tables).await;
    let all = r#"SELECT concat_ws(' ', (SELECT md5(string_agg(s::text, '' ORDER BY id)) FROM session s), (TABLE "Ca rt"),
        (SELECT count(*) FROM bare), (TABLE seen))"#;
    for (from, to) in [(first, second), (second, first)] {
        client.value("INSERT INTO session (body) VALUES ('next')").await;
        let before = client.value(all).await;
        cluster.move_to(to).await;
        assert_eq!(client.value(all).await, before);
        cluster.until_value(from, "SELECT count(*) FROM session", "0").await;
        let mut reader = Raw::connect(cluster.node(from).endpoint_ports()[1], &[]).await;
        assert_eq!(reader.value(all).await, before);
        assert_eq!(reader.value("SELECT count(*) FROM seen").await, "1");
    }
    has(&client.query("ALTER TABLE staging SET LOGGED").await, "ALTER TABLE");

    // The copy would run it again.
    let counts = "CREATE FUNCTION fails() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END';
        CREATE TRIGGER fails AFTER INSERT ON child EXECUTE FUNCTION fails(); ALTER TABLE child ENABLE REPLICA TRIGGER fails";
    cluster.sql(first, counts).await;
    has(
        &cluster.ctl("n1", &["writer", "move"]).await,
        "a trigger of public.child",
    );
    assert_eq!(client.value("SELECT count(*) FROM seen").await, "1");
}

/// Another node refreshes a view at another moment, and has sequences of its own.
#[tokio::test]
async fn the_reader_port_shows_the_writers_materialized_views_and_sequences() {
    let cluster = start(&[Server::Own; 2], "").await;
    let mut client = cluster.client("n1").await;
    client
        .value("CREATE SEQUENCE s; CREATE MATERIALIZED VIEW m AS SELECT current_setting('port')")
        .await;
    client.value("SELECT nextval('s') FROM generate_series(1, 5)").await;
    for node in cluster.names() {
        let mut reader = Raw::connect(cluster.node(&node).endpoint_ports()[1], &[]).await;
        for query in [
            "TABLE m",
            "SELECT last_value FROM s",
            "SELECT last_value FROM pg_sequences WHERE sequencename = 's'",
        ] {
            assert_eq!(reader.value(query).await, client.value(query).await, "{query}");
        }
    }
}

#[tokio::test]
async fn no_row_of_an_unlogged_table_returns() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [first, second] = &cluster.by_role().await;
    let mut client = cluster.client("n1").await;
    client.value("CREATE UNLOGGED TABLE session (token text PRIMARY KEY); CREATE UNLOGGED TABLE cart (token text REFERENCES session)").await;
    for (in_the_way, goes_on) in [("SELECT", true), ("TABLE session", true), ("LOCK session", false)] {
        client.value("INSERT INTO session VALUES ('revoked')").await;
        cluster.force_to(second).await;
        cluster.until_ready().await;
        let direct = cluster.session(first).await;
        direct.batch_execute(&format!("BEGIN; {in_the_way}")).await.unwrap();
        cluster.force_to(first).await;
        assert_eq!(direct.batch_execute("COMMIT").await.is_ok(), goes_on);
        assert_eq!(client.value("SELECT count(*) FROM session").await, "0", "{in_the_way}");
        cluster.until_ready().await;
    }
}

#[tokio::test]
async fn a_bulk_load_learns_that_its_unlogged_table_was_emptied() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [first, second] = &cluster.by_role().await;
    let mut client = cluster.client("n1").await;
    let load = "CREATE UNLOGGED TABLE copy AS SELECT 1 AS v; CREATE TABLE altered AS SELECT 1 AS v";
    client.value(load).await;
    has(&client.query("ALTER TABLE altered SET UNLOGGED").await, "ALTER TABLE");
    cluster.force_to(second).await;
    cluster.until_ready().await;
    // A later switchover does not make it forget.
    cluster.move_to(first).await;
    for (table, way_out) in [
        ("altered", "TRUNCATE altered"),
        ("copy", "SET synapse.accept_emptied = on"),
    ] {
        let sql = format!("ALTER TABLE {table} SET LOGGED");
        has(&client.query(&sql).await, "E55000");
        client.value(way_out).await;
        has(&client.query(&sql).await, "ALTER TABLE");
    }
}
