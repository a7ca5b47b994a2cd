//! What PostgreSQL keeps on one server follows the writer, is reset, or is refused.

use synapse_shard_relay::wire::put;

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::{THREE, has, start};

/// Read from the catalogues, and not by the code that sends it.
const RIGHTS: &str = r"SELECT string_agg(line, E'\n' ORDER BY line) FROM (
    SELECT concat_ws(' ', to_jsonb(r) - 'oid' - 'rolvaliduntil', extract(epoch FROM rolvaliduntil), shobj_description(oid, 'pg_authid'))
      FROM pg_authid r WHERE rolname !~ '^(pg_|synapse)'
    UNION ALL SELECT (to_jsonb(m) - 'oid' || jsonb_build_object('roleid', roleid::regrole, 'member', member::regrole, 'grantor', grantor::regrole))::text
      FROM pg_auth_members m
    UNION ALL SELECT concat_ws(' ', setrole::regrole, setdatabase = 0, unnest(setconfig)) FROM pg_db_role_setting
    UNION ALL SELECT concat_ws(' ', datconnlimit, unnest(datacl)) FROM pg_database WHERE datname = 'app'
    UNION ALL SELECT concat_ws(' ', tablename, tableowner) FROM pg_tables WHERE schemaname = 'of_a') AS all_lines (line)";
pub(crate) const OWNER: &str = "ALTER ROLE app CREATEROLE; ALTER DATABASE app OWNER TO app";

impl Cluster {
    pub(crate) async fn move_to(&self, node: &str) {
        has(&self.ctl("n1", &["writer", "move", "--to", node]).await, "exit 0");
    }
}

#[tokio::test]
async fn all_nodes_have_the_roles_of_the_server_that_ran_the_statements() {
    let cluster = start(&[Server::Eighteen; 2], "").await;
    cluster.sql_all(OWNER).await;
    let nodes: [String; 2] = cluster.by_role().await;
    for (case, writer) in include_str!("one_node/roles.sql")
        .split("\n\n")
        .zip(nodes.iter().cycle())
    {
        cluster.move_to(writer).await;
        let (before, mut client) = (cluster.value(writer, RIGHTS).await, cluster.client("n1").await);
        for statement in case.lines().filter(|line| !line.starts_with("--")) {
            client.value(statement).await;
        }
        cluster.settle().await;
        let rights = cluster.value("n1", RIGHTS).await;
        assert_ne!(rights, before, "{case}");
        assert_eq!(rights, cluster.value("n2", RIGHTS).await, "{case}");
    }
    for node in &nodes {
        assert_eq!(
            cluster.number(node, "SELECT count(*) FROM synapse.roles_before").await,
            0
        );
    }
}

#[tokio::test]
async fn no_password_reaches_the_role_that_still_has_its_name_on_a_peer() {
    const SWAP: &str = "ALTER ROLE a RENAME TO c; ALTER ROLE b RENAME TO a; ALTER ROLE c RENAME TO b";
    const SECRETS: &str = "SELECT string_agg(concat(rolpassword, rolcanlogin), ' ' ORDER BY rolname) FROM pg_authid WHERE rolname IN ('a', 'b')";
    let cluster = start(&THREE, "").await;
    cluster.sql_all(OWNER).await;
    let [writer, peer, _] = &cluster.by_role().await;
    let (mut client, mut blocker) = (cluster.client(writer).await, cluster.client(writer).await);
    client
        .value("CREATE ROLE a PASSWORD 'one'; CREATE USER b PASSWORD 'other'; CREATE USER witness")
        .await;
    let of_peer_after_a_comparison = async || {
        let secret = "SELECT rolpassword FROM pg_authid WHERE rolname = 'witness'";
        cluster.sql(writer, "ALTER ROLE witness PASSWORD 'new'").await;
        let new = cluster.value(writer, secret).await.unwrap();
        cluster.until_value(peer, secret, &new).await;
        cluster.value(peer, SECRETS).await
    };
    cluster.settle().await;
    let before = cluster.value(peer, SECRETS).await;

    // The new names are committed, and not sent yet.
    blocker.value("SELECT pg_advisory_lock(1)").await;
    client
        .send(&format!("Q {SWAP}; COMMIT; SELECT pg_advisory_xact_lock(1)"))
        .await;
    let waiting = "SELECT count(*) FROM pg_locks WHERE (locktype, classid, objid) = ('advisory', 0, 1) AND NOT granted";
    cluster.until_value(writer, waiting, "1").await;
    assert_eq!(of_peer_after_a_comparison().await, before);
    blocker.value("SELECT pg_advisory_unlock(1)").await;
    client.read("Z").await;
    cluster.settle().await;
    let swapped = cluster.value(writer, SECRETS).await;
    assert_ne!(swapped, before);
    assert_eq!(cluster.value(peer, SECRETS).await, swapped);

    // A peer that is behind takes new passwords, until names are on their way to it.
    assert_eq!(of_peer_after_a_comparison().await, swapped);
    for from in cluster.names().iter().filter(|it| *it != peer) {
        cluster.hold(from, peer).await;
    }
    client.value("INSERT INTO t VALUES (1)").await;
    assert_eq!(of_peer_after_a_comparison().await, swapped);
    client
        .value(&format!(
            "{SWAP}; ALTER ROLE a PASSWORD 'third'; ALTER ROLE b PASSWORD 'fourth'"
        ))
        .await;
    let log = || std::fs::read_to_string(&cluster.node(peer).log).unwrap();
    let waits = async || log().contains("roles may have new names").then_some(());
    cluster.until("the peer says why it takes no passwords", waits).await;
    assert_eq!(cluster.value(peer, SECRETS).await, swapped);
    cluster.resume_all().await;
    cluster.settle().await;
    assert_eq!(cluster.value(peer, SECRETS).await, cluster.value(writer, SECRETS).await);
}

#[tokio::test]
async fn a_revocation_holds_for_readers_and_for_a_node_that_was_down() {
    let mut cluster = start(&THREE, "quorum = 'durable'").await;
    cluster.sql_all(OWNER).await;
    cluster.by_role::<3>().await;
    cluster.move_to("n2").await;
    let mut owner = cluster.client("n1").await;
    owner
        .value("CREATE ROLE finance; CREATE USER ann IN ROLE finance; GRANT SELECT ON t TO finance")
        .await;
    cluster.settle().await;
    let [writer_port, reader_port] = cluster.node("n1").endpoint_ports();
    let mut reader = Raw::connect(reader_port, &[("user", "ann")]).await;
    reader.value("TABLE t").await;
    cluster.stop("n3", What::Both).await;
    assert_eq!(owner.run("P REVOKE finance FROM ann|B|E|S").await, "1 2 REVOKE ROLE ZI");
    assert_eq!(reader.query("TABLE t").await, "E42501 ZI");
    // Only version 18 has this setting.
    owner.value("ALTER ROLE ann SET transaction_timeout = '1h'").await;
    owner.value("ALTER DATABASE app SET timezone = 'Asia/Tokyo'").await;
    cluster.start_again("n3", What::Both).await;
    cluster.by_role::<3>().await;
    let refused = cluster.ctl("n1", &["writer", "move", "--to", "n3"]).await;
    has(&refused, "other rights or settings on n3 than here: ann");
    let forced = cluster.ctl("n1", &["writer", "move", "--to", "n3", "--force"]).await;
    has(&forced, "exit 0");
    let mut ann = Raw::connect(writer_port, &[("user", "ann")]).await;
    assert_eq!(ann.query("TABLE t").await, "E42501 ZI");
    assert_eq!(
        ann.value("SELECT '2030-01-01 20:00+00'::timestamptz::date").await,
        "2030-01-02"
    );
    let is_named = async || {
        let warnings = cluster.get("n3", "/v1/status").await.ok()?.json()["warnings"].to_string();
        warnings
            .contains("other rights or settings on n2 than here: ann;")
            .then_some(())
    };
    cluster
        .until("status names the role whose setting was refused", is_named)
        .await;
}

#[tokio::test]
async fn no_large_object_is_written_and_old_ones_can_be_converted() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [writer, other] = &cluster.by_role().await;
    let old = "SET ROLE app; CREATE TABLE doc (id int PRIMARY KEY, body oid); INSERT INTO doc VALUES (1, lo_from_bytea(0, 'contract'))";
    cluster.sql(writer, old).await;
    let mut client = cluster.client("n1").await;
    for script in [
        "Q INSERT INTO doc VALUES (2, lo_from_bytea(0, 'lost'))",
        "P SELECT lo_put(body, 0, 'x') FROM doc|B|E|S",
        "Q DO $$ BEGIN EXECUTE 'SELECT lo_unlink(body) FROM doc'; END $$",
        &format!("Q SELECT lo_from_bytea(0, '{}')", "x".repeat(600_000)),
    ] {
        has(&client.run(script).await, "E0A000 ZI");
    }
    // JDBC and libpq call `lo_creat(-1)` by its number.
    let mut call = Vec::new();
    put(
        &mut call,
        b'F',
        &[&957_u32.to_be_bytes(), b"\0\0\0\x01\0\0\0\x02-1\0\0"],
    );
    client.value("BEGIN").await;
    client.send_bytes(&call).await;
    assert_eq!(client.read("Z").await, "E0A000 ZE");
    has(&client.error, "TYPE bytea USING lo_get");
    client.value("ROLLBACK").await;
    assert_eq!(client.value("SELECT count(*) FROM pg_largeobject_metadata").await, "1");
    client
        .value("ALTER TABLE doc ALTER body TYPE bytea USING lo_get(body)")
        .await;
    has(&cluster.ctl("n1", &["writer", "move"]).await, "has large objects");
    let unlink = "SELECT lo_unlink(oid) FROM pg_largeobject_metadata";
    cluster.sql(writer, unlink).await;
    cluster.move_to(other).await;
    assert_eq!(client.value("SELECT encode(body, 'escape') FROM doc").await, "contract");
}

#[tokio::test]
async fn a_single_node_keeps_its_unlogged_rows_and_takes_large_objects() {
    let mut cluster = crate::start_with(&[Server::Own], "failover-after = '3s'").await;
    let kept = "CREATE UNLOGGED TABLE kept AS SELECT lo_from_bytea(0, 'a') AS body";
    cluster.client("n1").await.value(kept).await;
    cluster.stop("n1", What::Engine).await;
    cluster.start_again("n1", What::Engine).await;
    cluster.by_role::<1>().await;
    assert_eq!(
        cluster
            .client("n1")
            .await
            .value("SELECT length(lo_get(body)) FROM kept")
            .await,
        "1"
    );
}

#[tokio::test]
async fn a_switchover_waits_for_a_migration() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [first, second] = &cluster.by_role().await;
    let (mut tool, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    // As Rails: one connection, and a transaction for each file.
    tool.value("SELECT pg_advisory_lock(7)").await;
    tool.value("ALTER TABLE t ADD a int").await;
    let refused = cluster.ctl("n1", &["writer", "move", "--timeout", "1s"]).await;
    has(&refused, "--force");
    tool.value("ALTER TABLE t ADD b int").await;
    assert_eq!(tool.value("SELECT pg_advisory_unlock(7)").await, "t");
    cluster.move_to(second).await;
    // As Flyway: the lock has a connection of its own.
    tool.value("SELECT pg_advisory_lock(7)").await;
    other.value("BEGIN; ALTER TABLE t ADD c int").await;
    tokio::join!(cluster.move_to(first), async {
        let log = &cluster.node(second).log;
        let waits = async || {
            std::fs::read_to_string(log)
                .unwrap()
                .contains("the switchover waits")
                .then_some(())
        };
        cluster.until("the switchover waits", waits).await;
        other.value("COMMIT").await;
        other.value("ALTER TABLE t ADD d int").await;
        assert_eq!(tool.value("SELECT pg_advisory_unlock(7)").await, "t");
    });
    tool.value("SELECT a, b, c, d FROM t").await;
}

#[tokio::test]
async fn a_new_writer_takes_no_duplicate_while_it_builds_a_unique_index() {
    const DUPLICATE: &str = "INSERT INTO t VALUES (2, 7)";
    let cluster = start(&[Server::Own; 2], "").await;
    let [_, second] = &cluster.by_role().await;
    let mut client = cluster.client("n1").await;
    // The build on the second node waits in this function.
    let slow = "CREATE FUNCTION slow(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT pg_advisory_xact_lock_shared(600) WHERE $1 = 0; SELECT $1'";
    client.value(slow).await;
    client.value("INSERT INTO t VALUES (0, 0), (1, 7)").await;
    let blocker = cluster.blocker(second).await;
    client.value("CREATE UNIQUE INDEX CONCURRENTLY ON t (slow(v))").await;
    cluster
        .until_value(second, "SELECT count(*) FROM synapse.ddl_jobs", "1")
        .await;
    has(
        &cluster.ctl("n1", &["writer", "move", "--timeout", "1s"]).await,
        "is still running `CREATE UNIQUE",
    );
    has(&cluster.ctl("n1", &["writer", "move", "--force"]).await, "exit 0");
    has(&client.query(DUPLICATE).await, "E40001");
    drop(blocker);
    cluster
        .until_value(second, "SELECT count(*) FROM synapse.ddl_jobs", "0")
        .await;
    has(&client.query(DUPLICATE).await, "E23505");
}

#[tokio::test]
async fn a_schema_change_under_an_old_snapshot_succeeds_as_on_one_server() {
    let cluster = start(&[Server::Own], "").await;
    cluster.create_plain("n1").await;
    for (port, database) in [(cluster.node("n1").postgres_port, "plain"), (cluster.port("n1"), "app")] {
        let connect = async || Raw::connect(port, &[("database", database)]).await;
        let mut client = connect().await;
        client.value("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
        connect().await.value("CREATE TABLE first ()").await;
        assert_eq!(
            client.run("Q CREATE TABLE second ()|Q COMMIT").await,
            "CREATE TABLE ZT COMMIT ZI"
        );
    }
}

#[tokio::test]
async fn a_new_writer_names_the_views_that_it_has_computed_with_other_rows() {
    let cluster = start(&[Server::Own, Server::Eighteen], "").await;
    let [first, second] = &cluster.by_role().await;
    let (mut client, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    let schema =
        "SET TimeZone = 'Asia/Tokyo'; CREATE TABLE sale (v int PRIMARY KEY); CREATE UNLOGGED TABLE scratch AS SELECT 1;
        INSERT INTO scratch VALUES (2); CREATE MATERIALIZED VIEW of_scratch AS SELECT count(*) FROM scratch;
        CREATE MATERIALIZED VIEW of_sales AS SELECT count(*) FROM sale;
        CREATE MATERIALIZED VIEW same AS SELECT v, v / 7.0::float8 AS f, to_timestamp(v), json '{}' FROM t;
        CREATE UNIQUE INDEX ON same (v); CREATE MATERIALIZED VIEW unfilled AS SELECT now() WITH NO DATA;
        CREATE MATERIALIZED VIEW large AS SELECT repeat('x', 1000) FROM generate_series(1, 20000)";
    client.value(schema).await;
    client.value("INSERT INTO t VALUES (1, 1), (2, 2)").await;
    client.value("REFRESH MATERIALIZED VIEW CONCURRENTLY same").await;
    client.value("BEGIN; REFRESH MATERIALIZED VIEW of_sales").await;
    other.value("INSERT INTO sale VALUES (1)").await;
    client.value("COMMIT").await;
    cluster.settle().await;
    let stale = "SELECT string_agg(view || ' ' || why, ', ' ORDER BY view::text) FROM synapse.stale_views";
    let listed = "large not compared, of_sales differs, of_scratch differs";
    cluster.until_value(second, stale, listed).await;
    assert_eq!(cluster.value(first, stale).await, None);
    assert!(!cluster.status(second).await["warnings"].to_string().contains("refresh"));

    cluster.move_to(second).await;
    let changed = "refresh of public.of_sales gave other rows here";
    let warnings = cluster.until_status(second, "warnings", changed).await;
    has(&warnings, "refresh of public.large was not compared");
    for view in ["large", "of_sales", "of_scratch"] {
        client.value(&format!("REFRESH MATERIALIZED VIEW {view}")).await;
    }
    let is_gone = async || (!cluster.status(second).await["warnings"].to_string().contains("refresh")).then_some(());
    cluster.until("the warnings are gone", is_gone).await;
}
