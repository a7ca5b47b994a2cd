//! Only the writer writes, whichever port a client has chosen.

use crate::cluster::{Cluster, Server, What, Writers};
use crate::raw::Raw;
use crate::{THREE, has, start, start_with, void};

const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";

impl Cluster {
    /// A client of a server's own port.
    pub(crate) async fn direct(&self, node: &str) -> Raw {
        Raw::connect(self.node(node).postgres_port, &[]).await
    }
}

#[tokio::test]
async fn other_nodes_and_the_reader_port_refuse_each_kind_of_write_and_name_the_endpoint() {
    let mut cluster = start(&THREE, "").await;
    let [writer, peer, _] = &cluster.by_role().await;
    let tables = "SET ROLE app; CREATE UNLOGGED TABLE u (v int); CREATE VIEW w AS TABLE t; CREATE TABLE own_rows (v int);
        CREATE TABLE p (v int) PARTITION BY LIST (v); CREATE TABLE p1 PARTITION OF p DEFAULT; CREATE MATERIALIZED VIEW m AS TABLE t;
        CREATE FUNCTION fee() RETURNS void SECURITY DEFINER LANGUAGE sql AS 'UPDATE t SET v = v + 1'; INSERT INTO t VALUES (1, 0)";
    cluster.ddl(tables).await;
    let excluded = |text: &str| format!("{text}\n[replication]\nexclude = ['public.own_*']\n");
    cluster.reconfigure(peer, excluded).await;
    cluster.until_ready().await;
    let mut direct = cluster.direct(peer).await;
    for write in [
        "UPDATE t SET v = v + 1",
        "INSERT INTO w VALUES (2)",
        "DELETE FROM p",
        "INSERT INTO p1 VALUES (1)",
        "INSERT INTO u VALUES (1)",
        "TRUNCATE t",
        "SELECT fee()",
        "CREATE TABLE other (v int)",
        "CREATE INDEX CONCURRENTLY ON t (v)",
        "REFRESH MATERIALIZED VIEW m",
        "ALTER TABLE t DISABLE TRIGGER ALL",
    ] {
        let answer = direct.query(write).await;
        assert!(answer.ends_with("E25006 ZI"), "{write}: {answer}");
        has(&direct.error, &format!("127.0.0.1:{}", cluster.port(peer)));
    }
    direct.value("CREATE TEMP TABLE scratch AS TABLE t").await;
    direct.value("UPDATE scratch SET v = 1").await;
    let takes_own = async || (direct.query("INSERT INTO own_rows VALUES (1)").await == "INSERT 0 1 ZI").then_some(());
    cluster.until("an excluded table takes rows", takes_own).await;

    // `pg_dump` reads on the writer's node, and other readers do not.
    for application in ["pg_dump", "shop"] {
        let port = cluster.node(peer).endpoint_ports()[1];
        let mut reader = Raw::connect(port, &[("application_name", application)]).await;
        reader.value("BEGIN READ WRITE").await;
        assert_eq!(reader.query("UPDATE t SET v = v + 1").await, "E25006 ZE");
        has(&reader.error, "reader port");
    }

    let mut former = cluster.direct(writer).await;
    former.value("ALTER TABLE t DISABLE TRIGGER ALL").await;
    former.value("SELECT fee()").await;
    has(&cluster.ctl(writer, &["writer", "move", "--to", peer]).await, "exit 0");
    assert_eq!(former.query("SELECT fee()").await, "T E25006 ZI");
    direct.value("SELECT fee()").await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number(writer, "SELECT v FROM t").await, 2);
}

#[tokio::test]
async fn a_commit_waits_for_the_quorum_on_each_port_unless_its_client_has_asked_for_less() {
    let cluster = start(&THREE, "wait-timeout = '3m'").await;
    let [writer, a, b] = &cluster.by_role().await;
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    for (id, level) in [(1, "local"), (2, "off")] {
        let insert = format!("SET synchronous_commit = {level}; INSERT INTO t VALUES ({id})");
        cluster.direct(writer).await.value(&insert).await;
    }
    let mut clients = Vec::new();
    for (mut client, setting) in [
        (cluster.client(a).await, "SET synchronous_commit = on"),
        (cluster.direct(writer).await, "SET synchronous_commit = on"),
        (cluster.direct(writer).await, "RESET synchronous_commit"),
    ] {
        client.value(setting).await;
        client
            .send(&format!("Q INSERT INTO t VALUES ({})", clients.len() + 3))
            .await;
        clients.push(client);
    }
    let mut blocks = Vec::new();
    for block in [
        "Q BEGIN|Q SET CONSTRAINTS ALL IMMEDIATE|Q INSERT INTO t VALUES (6)|Q RESET synchronous_commit",
        "Q BEGIN|Q INSERT INTO t VALUES (7)|Q RESET ALL",
    ] {
        let mut client = cluster.direct(writer).await;
        has(&client.run(block).await, "RESET ZT");
        client.send("Q COMMIT").await;
        blocks.push(client);
    }
    cluster.until_value(writer, WAITING, "5").await;
    // By then the writer's own journal has had them for seconds, which must not be enough for `on`.
    cluster.until_problem(writer, "has waited for a quorum").await;
    assert_eq!(cluster.number(writer, WAITING).await, 5);
    cluster.resume_all().await;
    for mut client in blocks {
        assert_eq!(client.read("Z").await, "COMMIT ZI");
    }
    for mut client in clients {
        assert_eq!(client.read("Z").await, "INSERT 0 1 ZI");
    }
}

/// Capture needs the type's lock, so the daemon ends the commit's wait for the quorum.
#[tokio::test]
async fn a_commit_that_locks_a_composite_type_is_not_acknowledged_without_a_quorum() {
    let cluster = start(&THREE, "wait-timeout = '3m'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let migration = |n| {
        format!(
            "Q SET client_min_messages = error; CREATE TYPE pair{n} AS (x int); CREATE TABLE pairs{n} (p pair{n});
             INSERT INTO pairs{n} VALUES (ROW(1)); SELECT pg_advisory_xact_lock_shared(1)"
        )
    };
    let mut direct = cluster.direct(writer).await;
    direct.send(&migration(1)).await;
    has(&direct.read("E").await, "N57P01");
    cluster.equal(&["pairs1"]).await;

    // The peers have to answer the schema change, and are cut off before its commit.
    let (mut client, mut holder) = (cluster.client(a).await, cluster.direct(writer).await);
    holder.value("SELECT pg_advisory_lock(1)").await;
    client.send(&migration(2)).await;
    let held = "SELECT count(*) FROM pg_locks WHERE (locktype, classid, objid, granted) = ('advisory', 0, 1, false)";
    cluster.until_value(writer, held, "1").await;
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    holder.value("SELECT pg_advisory_unlock(1)").await;
    let waits_again = format!("{WAITING} AND query LIKE '%synapse-quorum%'");
    cluster.until_value(writer, &waits_again, "1").await;
    cluster.resume_all().await;
    has(&client.read("Z").await, "SELECT 1 ZI");
}

#[tokio::test]
async fn the_own_port_prepares_a_transaction_only_for_a_client_that_has_chosen_its_level() {
    let cluster = start(&THREE, "wait-timeout = '3m'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let mut direct = cluster.direct(writer).await;
    let prepare = "Q BEGIN|Q INSERT INTO t VALUES (1)|Q PREPARE TRANSACTION 'g'";
    has(&direct.run(prepare).await, "E0A000 ZI");
    direct.value("SET synchronous_commit = remote_write").await;
    has(&direct.run(prepare).await, "PREPARE TRANSACTION ZI");
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    direct.send("Q COMMIT PREPARED 'g'").await;
    cluster.until_problem(writer, "has waited for a quorum").await;
    cluster.resume_all().await;
    assert_eq!(direct.read("Z").await, "COMMIT PREPARED ZI");
}

#[tokio::test]
async fn a_switchover_waits_for_a_transaction_of_the_writers_own_port() {
    let cluster = start(&THREE, "").await;
    let [writer, next, _] = &cluster.by_role().await;
    let (mut open, mut later) = (cluster.direct(writer).await, cluster.direct(writer).await);
    open.value("BEGIN; INSERT INTO t VALUES (1)").await;
    let refused = cluster.ctl(writer, &["writer", "move", "--to", next, "--timeout", "1s"]);
    has(&refused.await, "still open");
    later.value("INSERT INTO t VALUES (2)").await;

    let moved = tokio::spawn(cluster.ctl(writer, &["writer", "move", "--to", next, "--timeout", "20s"]));
    let is_pausing = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'synapsed own port' AND wait_event = 'advisory'";
    cluster.until_value(writer, is_pausing, "1").await;
    open.value("INSERT INTO t VALUES (3); COMMIT").await;
    has(&moved.await.unwrap(), "exit 0");
    assert_eq!(cluster.number(next, "SELECT count(*) FROM t").await, 3);
    assert_eq!(later.query("INSERT INTO t VALUES (4)").await, "E25006 ZI");
}

#[tokio::test]
async fn a_failover_voids_what_the_own_port_has_not_acknowledged_and_never_acknowledges_it() {
    let mut cluster = start_with(&THREE, void::KEYS).await;
    let [writer, a, b] = &cluster.by_role().await;
    let mut client = cluster.client(a).await;
    client.value("INSERT INTO t VALUES (1, 0), (2, 0), (3, 0)").await;
    cluster.settle().await;
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    let (mut waiting, mut open) = (cluster.direct(writer).await, cluster.direct(writer).await);
    waiting.send("Q UPDATE t SET v = v + 100 WHERE id < 3").await;
    open.value("BEGIN; UPDATE t SET v = v + 100 WHERE id = 3").await;
    cluster.until_value(writer, WAITING, "1").await;
    cluster.kill(writer, What::Engine).await;
    client.value("UPDATE t SET v = v + 1 WHERE id > 1").await;
    assert_eq!(open.query("COMMIT").await, "E25006 ZI");

    cluster.start_again(writer, What::Engine).await;
    cluster.resume_all().await;
    let said = waiting.read("Z").await;
    assert!(said.ends_with("closed") && !said.contains("UPDATE"), "{said}");
    cluster
        .until_value(writer, "SELECT count(*) FROM synapse.voided", "1")
        .await;
    cluster.equal(&["t"]).await;
    assert_eq!(
        client.value("SELECT string_agg(v::text, ' ' ORDER BY id) FROM t").await,
        "0 1 1"
    );
}

#[tokio::test]
async fn a_lone_node_takes_writes_while_its_daemon_is_down() {
    let mut cluster = start(&[Server::Own], "").await;
    cluster.stop("n1", What::Engine).await;
    cluster.direct("n1").await.value("INSERT INTO t VALUES (1)").await;
}

#[tokio::test]
async fn one_key_on_one_node_changes_who_writes_in_the_whole_cluster() {
    let mut cluster = start(&[Server::Own; 3], "").await;
    let mut id = 0;
    for (writers, refusing) in [(Writers::Many, 0), (Writers::One, 2)] {
        let key = format!("[cluster]\nwriters = '{}'", format!("{writers:?}").to_lowercase());
        let with_key = |text: &str| text.replace("\nwriters = 'many'", "").replace("[cluster]", &key);
        cluster.reconfigure("n2", with_key).await;
        // Each daemon restarts for it, at its own time.
        let rows = i64::from(writers == Writers::One);
        for node in cluster.names() {
            let sql = "SELECT count(*) FROM synapse.one_writer";
            let follows = async || (cluster.number(&node, sql).await == rows).then_some(());
            cluster.until("a daemon has restarted", follows).await;
        }
        let has_changed = async || {
            let mut refused = 0;
            for node in cluster.names() {
                id += 1;
                let said = cluster
                    .direct(&node)
                    .await
                    .query(&format!("INSERT INTO t VALUES ({id})"))
                    .await;
                refused += usize::from(said == "E25006 ZI");
            }
            (refused == refusing).then_some(())
        };
        cluster.until("all nodes follow", has_changed).await;
        cluster.until_ready().await;
    }
    cluster.equal(&["t"]).await;
}
