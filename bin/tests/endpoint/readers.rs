//! The reader port, the read/write split, and writes to the nearest node.

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::{THREE, has, start};

const PORT: &str = "SELECT current_setting('port')";

impl Cluster {
    /// The node on which a query runs that returns its port.
    async fn runs_on(&self, client: &mut Raw, sql: &str) -> String {
        let port = client.value(sql).await;
        self.names()
            .into_iter()
            .find(|node| self.node(node).postgres_port.to_string() == port)
            .unwrap()
    }

    async fn until_on(&self, client: &mut Raw, node: &str) {
        self.until(node, async || (self.runs_on(client, PORT).await == node).then_some(()))
            .await;
    }
}

#[tokio::test]
async fn readers_see_their_writes_and_leave_a_node_that_lags_or_dies() {
    let mut cluster = start(&THREE, "split = true, max-lag = '3s'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let (client, reader) = (
        &mut cluster.client(a).await,
        &mut Raw::connect(cluster.port(b) + 1, &[]).await,
    );
    has(&reader.query("DELETE FROM t").await, "E25006");
    for signal in ["LISTEN c", "NOTIFY c", "SELECT pg_notify('c', '')"] {
        has(&reader.query(signal).await, "E25006");
    }
    // pgdog 823. The two clients use different endpoints.
    client.value("SET synchronous_commit = off").await;
    for n in 1..=60 {
        client.value(&format!("INSERT INTO t VALUES ({n})")).await;
        assert_eq!(
            if n % 2 == 0 { &mut *reader } else { &mut *client }
                .value("SELECT max(id) FROM t")
                .await,
            n.to_string()
        );
    }
    for (held, free) in [(a, b), (b, a)] {
        cluster.hold(writer, held).await;
        let written = client
            .value("INSERT INTO t SELECT max(id) + 1 FROM t RETURNING id")
            .await;
        assert_eq!(reader.value("SELECT max(id) FROM t").await, written);
        cluster
            .until_console(b, "SHOW NODES", &format!("({held},lagging"))
            .await;
        cluster.until_on(reader, free).await;
        cluster.until_on(client, free).await;
        cluster.resume(writer, held).await;
        cluster.until_console(b, "SHOW NODES", &format!("({held},reader")).await;
    }
    for sql in [
        format!("{PORT} FROM t LIMIT 1 FOR UPDATE"),
        format!("BEGIN; {PORT}; END"),
        format!("{PORT} FROM pg_class"),
    ] {
        assert_eq!(&cluster.runs_on(client, &sql).await, writer, "{sql}");
    }
    // A type of the user has another number on each node, and a row value carries the numbers of its fields.
    cluster.ddl("CREATE TYPE mood AS ENUM ('a')").await;
    let of_writer = format!("({}", cluster.node(writer).postgres_port);
    for (more, stays) in [
        ("1", false),
        ("'a'::mood", true),
        ("ROW('a'::mood)", true),
        ("t FROM t LIMIT 1", true),
    ] {
        client.run(&format!("CSa|Pa {PORT}, {more}|S")).await;
        let answer = client.run("Ba|E|S").await;
        has(&answer, "SELECT 1");
        assert!(answer.contains(&of_writer) || !stays, "{more}: {answer}");
        let elsewhere = async || (!client.run("Ba|E|S").await.contains(&of_writer)).then_some(());
        if !stays {
            cluster.until("a reader runs the prepared statement", elsewhere).await;
        }
    }
    // The grammar cannot see this write. The reader refuses it, and the writer gets it.
    cluster.ddl("CREATE FUNCTION put(int) RETURNS int LANGUAGE sql AS 'INSERT INTO t VALUES ($1) RETURNING 1'; CREATE OPERATOR ### (function = put, rightarg = int)").await;
    assert_eq!(client.value("SELECT ### 1000").await, "1");
    assert_eq!(client.reported["default_transaction_read_only"], "off");
    cluster.settle().await;
    // Any query may run that operator now. A string that begins a transaction and may write is not retried.
    reader.value("BEGIN").await;
    assert_eq!(reader.query("SELECT max(id) FROM t").await, "T (1000) SELECT 1 ZT");
    cluster.kill(a, What::Both).await;
    assert_ne!(&cluster.runs_on(reader, PORT).await, a);
}

#[tokio::test]
async fn a_split_read_of_what_only_the_writer_has_stays_there() {
    let cluster = start(&[Server::Eighteen, Server::Major("14")], "split = true").await;
    let schema = "SET ROLE app; CREATE UNLOGGED TABLE own (a int); CREATE MATERIALIZED VIEW computed AS TABLE t;
        CREATE FUNCTION owns() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM own';
        CREATE FUNCTION \"Outer\"() RETURNS bigint STABLE RETURN owns(); CREATE VIEW calls AS SELECT \"Outer\"();
        CREATE FUNCTION dynamic(n OUT int) STABLE LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'SELECT 1' INTO n; END $$;
        CREATE VIEW versions AS SELECT xmin AS version FROM t; CREATE VIEW sessions AS SELECT pid FROM pg_stat_activity;
        CREATE TABLE guarded (a int PRIMARY KEY); CREATE POLICY p ON guarded USING (a IN (TABLE own));
        CREATE TABLE parent (a int PRIMARY KEY); CREATE UNLOGGED TABLE child () INHERITS (parent);
        CREATE FUNCTION counts() RETURNS bigint STABLE LANGUAGE sql AS 'SELECT count(*) FROM t'; CREATE VIEW common AS SELECT counts()";
    cluster.ddl(schema).await;
    cluster
        .ddl("CREATE FUNCTION last() RETURNS int IMMUTABLE RETURN 1")
        .await;
    let [writer, reader] = &cluster.by_role().await;
    let client = &mut cluster.client(writer).await;
    // An unknown function counts as a write, so this ends when the endpoint knows the whole schema.
    let common = format!("{PORT} FROM common, last()");
    let is_split = async || (&cluster.runs_on(client, &common).await == reader).then_some(());
    cluster.until("a reader runs a common read", is_split).await;
    for query in [
        "SELECT ctid FROM t",
        "TABLE computed",
        "SELECT owns()",
        "SELECT \"Outer\"()",
        "TABLE calls",
        "SELECT dynamic()",
        "TABLE versions",
        "TABLE sessions",
        "TABLE guarded",
        "TABLE parent",
    ] {
        let sql = format!("{PORT} WHERE EXISTS ({query}) IS NOT NULL");
        assert_eq!(&cluster.runs_on(client, &sql).await, writer, "{query}");
    }
}

#[tokio::test]
async fn the_nearest_node_writes_while_it_can() {
    let mut cluster = start(&[Server::Own; 2], "writes = 'nearest', quorum = 'off'").await;
    let [writer, other] = &cluster.by_role().await;
    let client = &mut cluster.client(other).await;
    cluster.until_on(client, other).await;
    cluster.stop(other, What::Postgres).await;
    assert_eq!(&cluster.runs_on(client, PORT).await, writer);
    cluster.start_again(other, What::Postgres).await;
    cluster.until_on(client, other).await;
}
