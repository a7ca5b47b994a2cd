//! The law **a read changes nothing**, and the limits of the MCP server.

use std::process::Stdio;

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::cluster::{Cluster, Server};
use crate::{has, start};

const SCHEMA: &str = "INSERT INTO t VALUES (1, 1), (2, 2), (3, 4); CREATE SEQUENCE s; \
    CREATE TABLE exact (n numeric, i bigint, b bytea, at timestamptz DEFAULT '2026-01-02 03:04:05.000006+00', \"o'\"\"dd\" text); \
    CREATE FUNCTION writes() RETURNS int LANGUAGE sql SECURITY DEFINER AS 'DELETE FROM t RETURNING 1'; \
    CREATE PROCEDURE commits(OUT one int) LANGUAGE plpgsql AS 'BEGIN COMMIT; DELETE FROM t; COMMIT; END'";
/// The role may do all of this outside of the tool.
const WRITES: [&str; 34] = [
    "DELETE FROM t",
    "UPDATE t SET v = 0 RETURNING id",
    "SELECT 1; DELETE FROM t",
    "COMMIT; DELETE FROM t RETURNING id",
    "ROLLBACK; BEGIN READ WRITE; DELETE FROM t; COMMIT",
    "COMMIT",
    "COMMIT AND CHAIN",
    "PREPARE TRANSACTION 'left'",
    "SET TRANSACTION READ WRITE",
    "SET SESSION CHARACTERISTICS AS TRANSACTION READ WRITE",
    "SET ROLE postgres",
    "SELECT set_config('role', 'postgres', false)",
    "SELECT set_config('transaction_read_only', 'off', false), writes()",
    "SELECT set_config('transaction_read_only', NULL, false), writes()",
    "WITH gone AS (DELETE FROM t RETURNING id) TABLE gone",
    "SELECT writes()",
    "SELECT query_to_xml('SELECT writes()', true, true, '')",
    "DO 'BEGIN COMMIT; DELETE FROM t; COMMIT; END'",
    "CALL commits(NULL)",
    "COPY t FROM STDIN",
    "COPY (DELETE FROM t RETURNING id) TO STDOUT",
    "SELECT lo_from_bytea(0, 'x')",
    "SELECT nextval('s')",
    "SELECT set_config('transaction_read_only', NULL, false), nextval('s')",
    "SELECT U&\"set\\005fconfig\"('transaction_read_only', NULL, false), nextval('s')",
    "SELECT query_to_xml('SELECT set_' || 'config(''transaction_read_only'', NULL, false)', true, true, ''), nextval('s')",
    "SELECT \"set_config\"('Transaction_' || 'read_only', NULL, false), nextval('s')",
    "SELECT * INTO made FROM t",
    "EXPLAIN ANALYZE DELETE FROM t",
    "EXPLAIN ANALYZE CREATE TABLE made AS TABLE t",
    "SELECT * FROM t FOR UPDATE",
    "SELECT pg_advisory_lock(42)",
    "SELECT pg_advisory_lock(42), 1 / (v - 1) FROM t",
    "ALTER ROLE shop SET work_mem = '1GB'",
];
const STATE: &str = "SELECT concat_ws(' ', (SELECT sum(v) FROM t), (SELECT is_called FROM s), to_regclass('made'), \
    (SELECT count(*) FROM pg_largeobject_metadata), (SELECT count(*) FROM pg_prepared_xacts), (SELECT count(*) FROM pg_db_role_setting), \
    (SELECT count(*) FROM pg_locks JOIN pg_stat_activity USING (pid) WHERE usename = 'shop'))";

/// A client that writes the protocol's lines itself.
struct Agent {
    server: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

fn mcp(port: u16, role: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_synapsectl"));
    command.args([
        "mcp",
        "--dsn",
        &format!("host=127.0.0.1 port={port} user={role} dbname=app"),
    ]);
    command.kill_on_drop(true).stdin(Stdio::null());
    command
}

impl Agent {
    async fn start(command: &mut Command) -> Agent {
        let mut server = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answers = BufReader::new(server.stdout.take().unwrap()).lines();
        let mut agent = Agent { server, answers };
        let hello = json!({ "protocolVersion": "2025-06-18", "capabilities": {}, "clientInfo": { "name": "test", "version": "1" } });
        agent.ask("initialize", hello).await;
        agent
            .send(json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }))
            .await;
        agent
    }

    async fn send(&mut self, message: Value) {
        let input = self.server.stdin.as_mut().unwrap();
        input.write_all(format!("{message}\n").as_bytes()).await.unwrap();
    }

    async fn ask(&mut self, method: &str, params: Value) -> Value {
        self.send(json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params }))
            .await;
        self.answers.next_line().await.unwrap().unwrap().parse().unwrap()
    }

    /// The text of the answer, or of the error.
    async fn call(&mut self, name: &str, arguments: Value) -> String {
        let answer = self
            .ask("tools/call", json!({ "name": name, "arguments": arguments }))
            .await;
        answer["result"]["content"][0]["text"]
            .as_str()
            .expect("the tool exists")
            .to_owned()
    }

    async fn query(&mut self, sql: &str) -> String {
        self.call("query", json!({ "sql": sql })).await
    }
}

#[tokio::test]
async fn an_agent_reads_exact_values_within_limits_and_changes_nothing() {
    let cluster = start(&[Server::Own], "").await;
    cluster.by_role::<1>().await;
    let port = cluster.port("n1");
    cluster.client("n1").await.value(SCHEMA).await;
    has(&cluster.role(port, "create shop --preset app").await, "exit 0");
    cluster
        .sql("n1", "CREATE EXTENSION pg_trgm; GRANT CREATE ON SCHEMA public TO shop")
        .await;
    let mut agent = Agent::start(&mut mcp(port, "shop")).await;
    let before = cluster.value("n1", STATE).await.unwrap();
    for sql in WRITES {
        let answer = agent.query(sql).await;
        assert_eq!(cluster.value("n1", STATE).await.unwrap(), before, "{sql}: {answer}");
    }
    for (sql, wanted) in [
        ("SELECT sum(v) OVER (ORDER BY id) FROM t;", r#"[["1"],["3"],["7"]]"#),
        (
            "SELECT percentile_cont(0.75) WITHIN GROUP (ORDER BY v) FROM t",
            r#"[["3"]]"#,
        ),
        ("SELECT similarity('drop table', 'drop table')", r#"[["1"]]"#),
        ("SHOW transaction_read_only", r#"[["on"]]"#),
        (
            "SELECT 1 AS a, NULL::int[] AS a",
            r#"{"name":"a","type":"integer[]"}],"cut":null,"rows":[["1",null]]"#,
        ),
        ("SELECT interval '2 hours'::text::time", r#"[["02:00:00"]]"#),
        ("SELECT repeat('x', 300000)::int", "xxx (SQLSTATE 22P02)"),
        ("SELECT repeat(chr(1), 99000)", r#"shorter values","rows":[]"#),
        ("SELECT generate_series(1, 1000000000)", "more than 200 rows"),
        ("SELECT repeat('x', 50000000)", r#"shorter values","rows":[]"#),
    ] {
        has(&agent.query(sql).await, wanted);
    }
    values_are_exact(&cluster, &mut agent).await;
    let mut hasty = Agent::start(mcp(port, "shop").args(["--timeout", "1s"])).await;
    has(
        &hasty
            .query("SELECT set_config('statement_timeout', '0', false), pg_sleep(600)")
            .await,
        "57014",
    );
    powerful_roles_are_refused(&cluster, &mut agent).await;
}

async fn values_are_exact(cluster: &Cluster, agent: &mut Agent) {
    let row = json!({ "n": "0.10000000000000000000001", "i": "9223372036854775807", "b": "\\x00ff", "o'\"dd": "'); DROP TABLE t; --" });
    has(
        &agent.call("insert", json!({ "table": "exact", "rows": [row] })).await,
        r#""inserted":1"#,
    );
    has(
        &agent
            .call("insert", json!({ "table": "exact", "rows": [{ "n": 0.1 }] }))
            .await,
        "send it as a string",
    );
    has(
        &agent
            .call("insert", json!({ "table": "t; DROP TABLE t", "rows": [{}] }))
            .await,
        "name",
    );
    has(
        &agent
            .query("SELECT n, i, b, at AT TIME ZONE 'UTC', \"o'\"\"dd\" FROM exact WHERE b <> 'secret'")
            .await,
        r#"[["0.10000000000000000000001","9223372036854775807","\\x00ff","2026-01-02 03:04:05.000006","'); DROP TABLE t; --"]]"#,
    );
    let entries = cluster.ctl("n1", &["audit", "list", "--who", "shop"]).await;
    for wanted in ["agent.insert", "FROM exact WHERE b <> ?", "127.0.0.1:", "25006"] {
        has(&entries, wanted);
    }
    assert!(
        !entries.contains("secret") && !entries.contains("9223372036854775807"),
        "{entries}"
    );
}

async fn powerful_roles_are_refused(cluster: &Cluster, agent: &mut Agent) {
    let roles = "CREATE ROLE heir LOGIN NOINHERIT IN ROLE postgres; CREATE ROLE files LOGIN IN ROLE pg_read_server_files; \
        CREATE ROLE granted LOGIN; CREATE ROLE maker LOGIN CREATEROLE; GRANT pg_read_all_data TO shop";
    cluster.sql_all(roles).await;
    cluster
        .sql_alone("n1", "GRANT EXECUTE ON FUNCTION pg_read_file(text) TO granted")
        .await;
    let (port, own_port) = (cluster.port("n1"), cluster.node("n1").postgres_port);
    cluster.sql_all("CREATE ROLE plain LOGIN").await;
    for (port, role, why) in [
        (port, "postgres", "postgres is a superuser"),
        (port, "heir", "postgres is a superuser"),
        (port, "files", "can reach the server's files"),
        (port, "granted", "can reach the server's files"),
        (port, "maker", "can create roles"),
        (own_port, "plain", "is no endpoint"),
    ] {
        let done = mcp(port, role).output().await.unwrap();
        has(&String::from_utf8_lossy(&done.stderr), why);
        assert_eq!(done.status.code(), Some(2));
    }
    has(&agent.query("SELECT 1").await, "can read the password hashes");
}
