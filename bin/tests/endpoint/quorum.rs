//! Commits that wait for a quorum, and commits in doubt.

use rustix::process::Signal;

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::rounds::signal;
use crate::{THREE, has, start};

impl Cluster {
    /// Holds the advisory lock 600. A query that asks for it waits until the test interrupts it.
    pub(crate) async fn blocker(&self, node: &str) -> Raw {
        let mut blocker = Raw::connect(self.node(node).postgres_port, &[("user", "postgres")]).await;
        blocker.value("SELECT pg_advisory_lock(600)").await;
        blocker
    }

    pub(crate) async fn until_problem(&self, node: &str, wanted: &str) {
        self.until(wanted, async || {
            self.status(node).await["problems"]
                .to_string()
                .contains(wanted)
                .then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn a_commit_returns_when_a_quorum_has_it_and_no_sooner() {
    let mut cluster = start(&THREE, "wait-timeout = '3m'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let (mut client, mut direct) = (cluster.client(a).await, cluster.direct(writer).await);
    let mut admin = Raw::connect(cluster.port(a), &[("user", "postgres")]).await;
    let vacuums = "Q VACUUM FULL pg_class|P VACUUM FULL pg_class|B|E|P SHOW synchronous_commit|B|E|S";
    assert_eq!(
        admin.run(vacuums).await,
        "VACUUM ZI 1 2 VACUUM 1 2 (remote_write) SHOW ZI"
    );
    cluster.hold(writer, a).await;
    client
        .value("SET synchronous_commit = remote_apply; INSERT INTO t VALUES (1)")
        .await;
    assert_eq!(cluster.number(b, "SELECT count(*) FROM t").await, 1);
    assert_eq!(direct.value("SELECT synapse.wait_for_peers('300 ms')").await, "f");
    cluster.hold(writer, b).await;
    // It publishes nothing.
    client.value("RESET synchronous_commit; SELECT FROM t FOR UPDATE").await;
    client.send("Q INSERT INTO t VALUES (2)").await;
    cluster.until_problem(writer, "has waited for a quorum").await;
    cluster.until_waiting(writer, "SyncRep").await;
    // The server would report and show a commit that no other node has. The endpoint lets it do neither.
    client.cancel().await;
    cluster.until_console(a, "SHOW CLIENTS", "waiting").await;
    assert_eq!(cluster.number(writer, "SELECT count(*) FROM t WHERE id = 2").await, 0);
    direct.send(r#"Q SELECT synapse.execute_with_quorum('INSERT INTO t VALUES ($1, length($2[1]))', '{bigint,text[]}', ARRAY['3', '["a''b"]']::jsonb[])"#).await;
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    cluster.until_value(writer, waiting, "2").await;
    has(&cluster.console(a, "SHOW CLIENTS").await, "waiting");
    cluster.resume_all().await;
    assert_eq!(client.read("Z").await, "INSERT 0 1 ZI");
    assert_eq!(direct.read("Z").await, "T (1) SELECT 1 ZI");
    assert_eq!(
        direct
            .value("SELECT synapse.wait_for_peers('90 s'), sum(v), current_setting('synchronous_commit') FROM t")
            .await,
        "t,3,local"
    );
    has(
        &direct
            .query("SELECT synapse.execute_with_quorum('TABLE pg_authid')")
            .await,
        "E42501",
    );

    // The server dies with a commit that only it has. Its client is told when it is back.
    cluster.hold_all().await;
    client.send("Q INSERT INTO t VALUES (4)").await;
    cluster.until_waiting(writer, "SyncRep").await;
    cluster.kill(writer, What::Postgres).await;
    cluster.resume_all().await;
    cluster.start_again(writer, What::Postgres).await;
    has(&client.read("Z").await, "INSERT 0 1 ZI");
    assert_eq!(client.value("SELECT count(*) FROM t").await, "4");
    cluster.stop(writer, What::Engine).await;
    has(
        &cluster
            .direct(writer)
            .await
            .query("SELECT synapse.execute_with_quorum('DELETE FROM t')")
            .await,
        "E55000",
    );
}

/// To print the row, capture needs a lock that the transaction holds.
#[tokio::test]
async fn a_commit_that_blocks_capture_returns_when_a_quorum_has_it() {
    let cluster = start(&THREE, "wait-timeout = '3m'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let schema = "SET ROLE app; CREATE TABLE s (id int); CREATE TABLE r (id int); CREATE TABLE u (id int PRIMARY KEY, t t, s s, r r)";
    cluster.ddl(schema).await;
    // A migration tool holds an advisory lock, so its session could not go on with another connection.
    let mut client = cluster.client(a).await;
    client.value("SELECT pg_advisory_lock(1)").await;
    let in_steps = "Q BEGIN|Q LOCK t|Q INSERT INTO u VALUES (1, '(1,1)')|Q COMMIT";
    has(&client.run(in_steps).await, "ZT COMMIT ZI");
    // The server remembers a type that it has printed, so each takes another one.
    for (script, before, answer) in [
        (
            "Q BEGIN; LOCK s; INSERT INTO u (id, s) VALUES (2, '(2)'); COMMIT",
            "",
            "BEGIN LOCK TABLE INSERT 0 1 COMMIT ZI",
        ),
        (
            "Q BEGIN; SET client_min_messages = error|Q LOCK r; INSERT INTO u (id, r) VALUES (3, '(3)')|Q COMMIT",
            "ZZ",
            "COMMIT ZI",
        ),
    ] {
        cluster.hold(writer, a).await;
        cluster.hold(writer, b).await;
        client.send(script).await;
        client.read(before).await;
        let again = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query ~ 'emit_message'";
        cluster.until_value(writer, again, "1").await;
        cluster.resume_all().await;
        assert_eq!(client.read("Z").await, answer);
    }
    assert_eq!(client.value("SELECT pg_advisory_unlock(1)").await, "t");
    cluster.equal(&["u"]).await;
}

#[tokio::test]
async fn nodes_do_not_wait_for_each_other_for_ever() {
    let mut cluster = crate::start_many(&[Server::Own, Server::Eighteen], "failover-after = '1m', pool-size = 1").await;
    cluster.client("n1").await.value("INSERT INTO t VALUES (1, 0)").await;
    cluster.settle().await;
    cluster.hold_all().await;
    let mut clients = [cluster.direct("n1").await, cluster.direct("n2").await];
    for (node, client) in ["n1", "n2"].into_iter().zip(&mut clients) {
        client
            .send("Q SET synchronous_commit = remote_apply; UPDATE t SET v = pg_backend_pid()")
            .await;
        cluster.until_waiting(node, "SyncRep").await;
    }
    cluster.resume_all().await;
    for client in &mut clients {
        assert_eq!(client.read("Z").await, "SET UPDATE 1 ZI");
    }
    let deadlocks = async |node| cluster.metric(node, "synapse_quorum_deadlocks_total", "").await;
    assert!(deadlocks("n1").await + deadlocks("n2").await > 0.0);

    // A daemon that starts does not take its own journal for a quorum.
    cluster.hold("n1", "n2").await;
    clients[0]
        .send("Q SET synchronous_commit = remote_write; DELETE FROM t")
        .await;
    cluster.until_problem("n1", "has waited for a quorum").await;
    cluster.kill("n1", What::Engine).await;
    cluster.start_again("n1", What::Engine).await;
    cluster.until_problem("n1", "has waited for a quorum").await;
    cluster.until_waiting("n1", "SyncRep").await;
    cluster
        .reconfigure("n1", |text| {
            text.replace("pool-size = 1", "quorum-degrade-after = '500ms'")
        })
        .await;
    assert_eq!(clients[0].read("Z").await, "SET DELETE 1 ZI");
    cluster.until_problem("n1", "without a quorum").await;
    cluster.resume("n1", "n2").await;
    cluster
        .until("the quorum is back", async || {
            (cluster.status("n1").await["writer"]["degraded"] == false).then_some(())
        })
        .await;
}

/// After the crash the server gives the transaction's id to another one, and `pg_xact_status` says "committed".
#[tokio::test]
async fn an_id_that_was_given_out_twice_proves_no_commit() {
    let mut cluster = start(&[Server::Own], "wait-timeout = '3m'").await;
    // An unlogged table leaves no id in the WAL. Its trigger holds up the commit.
    cluster.sql("n1", "SET ROLE app; CREATE UNLOGGED TABLE u (v int);
        CREATE FUNCTION halt() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
        CREATE CONSTRAINT TRIGGER halt AFTER INSERT ON u INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION halt()").await;
    let (_endpoint, port) = cluster
        .standalone(&[cluster.node("n1").link.clone()], "failover-after = '1m'")
        .await;
    let (mut client, mut blind, mut direct) = (
        Raw::connect(port, &[]).await,
        Raw::connect(port, &[]).await,
        cluster.direct("n1").await,
    );
    direct.value("SELECT pg_advisory_lock(1)").await;
    direct.value("BEGIN; LOCK t IN EXCLUSIVE MODE").await;
    blind.send("Q DO 'BEGIN END'; LOCK t IN SHARE MODE").await;
    cluster.until_waiting("n1", "relation").await;
    client.send("Q INSERT INTO u VALUES (1)").await;
    cluster.until_waiting("n1", "advisory").await;
    // Before the lock's holder can go.
    let pid = cluster
        .number("n1", "SELECT pid FROM pg_stat_activity WHERE wait_event = 'advisory'")
        .await;
    cluster.kill("n1", What::Engine).await;
    crate::rounds::signal(pid, rustix::process::Signal::KILL);
    cluster.kill("n1", What::Postgres).await;
    cluster.start_again("n1", What::Postgres).await;
    cluster
        .sql(
            "n1",
            "DO 'BEGIN FOR n IN 1..20 LOOP INSERT INTO t VALUES (n); COMMIT; END LOOP; END'",
        )
        .await;
    cluster.start_again("n1", What::Engine).await;
    assert_eq!(client.read("Z").await, "INSERT 0 1 ZI");
    assert_eq!(client.value("SELECT count(*) FROM u").await, "1");
    assert_eq!(blind.read("Z").await, "E08007 ZI");
}

#[tokio::test]
async fn a_cluster_grows_from_one_node_to_four_under_quorum_commit() {
    let mut cluster = start(&[Server::Own], "wait-timeout = '3m'").await;
    let rows = std::cell::Cell::new(0);
    cluster.client("n1").await.value("INSERT INTO t VALUES (0)").await;
    for (node, mut id) in [("n2", 1_000_000), ("n3", 2_000_000), ("n4", 3_000_000)] {
        let bin = synapse_engine_sandbox::PgBin::PerNode([(node.to_owned(), Server::Own.bin())].into());
        // This restarts the other daemons, which closes their clients.
        cluster.sandbox_mut().add(node, &bin, &|_| {}).await.unwrap();
        let (mut client, is_over) = (cluster.client("n1").await, std::cell::Cell::new(false));
        let load = async {
            while !is_over.get() {
                id += 1;
                // The pause only paces the load.
                client
                    .value(&format!("INSERT INTO t SELECT {id} FROM pg_sleep(0.01)"))
                    .await;
                rows.update(|rows| rows + 1);
            }
        };
        let grow = async {
            // The node waits for its table. Commits do not wait for the node.
            let before = rows.get();
            cluster
                .until("commits go on", async || (rows.get() > before + 20).then_some(()))
                .await;
            cluster
                .sql(
                    node,
                    "CREATE ROLE app LOGIN; CREATE TABLE t (id bigint PRIMARY KEY, v int); GRANT ALL ON t TO app",
                )
                .await;
            cluster.until_ready().await;
            is_over.set(true);
        };
        tokio::join!(load, grow);
    }
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number("n4", "SELECT count(*) FROM t").await, rows.get() + 1);
}

/// repmgr 851
#[tokio::test]
async fn the_status_names_what_keeps_capture_from_a_commit() {
    let cluster = start(&[Server::Own], "").await;
    let mut client = cluster.client("n1").await;
    let sender = cluster
        .number("n1", "SELECT active_pid::int8 FROM pg_replication_slots")
        .await;
    signal(sender, Signal::STOP);
    client.send("Q INSERT INTO t VALUES (1)").await;
    cluster.until_problem("n1", &format!("(process {sender}) hangs")).await;
    signal(sender, Signal::CONT);
    assert_eq!(client.read("Z").await, "INSERT 0 1 ZI");

    client.value("CREATE TABLE u (id int PRIMARY KEY)").await;
    let mut holder = Raw::connect(cluster.node("n1").postgres_port, &[("user", "postgres")]).await;
    let pid = holder
        .value("BEGIN; LOCK pg_publication_rel; SELECT pg_backend_pid()")
        .await;
    client.send("Q INSERT INTO u VALUES (1)").await;
    cluster
        .until_problem("n1", &format!("process {pid} holds a lock"))
        .await;
    holder.value("ROLLBACK").await;
    assert_eq!(client.read("Z").await, "INSERT 0 1 ZI");
    let is_well = async || cluster.ctl("n1", &["status"]).await.starts_with("exit 0").then_some(());
    cluster.until("the status has no problem", is_well).await;
}

/// The law **no read is stale**. A quorum has the commit on disk, and the writer's process waits until it is applied.
#[tokio::test]
async fn a_commit_in_doubt_is_not_acknowledged_before_the_writer_shows_it() {
    let cluster = start(&THREE, "wait-timeout = '3m', quorum = 'applied'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let mut client = cluster.client(a).await;
    client.value("INSERT INTO t VALUES (1, 0)").await;
    cluster.settle().await;
    let lockers = [cluster.session(a).await, cluster.session(b).await];
    for locker in &lockers {
        locker.batch_execute("BEGIN; SELECT FROM t FOR UPDATE").await.unwrap();
    }
    client.send("Q UPDATE t SET v = 1").await;
    cluster.until_waiting(writer, "SyncRep").await;
    // The endpoint drops the server connection, and asks all nodes for the outcome.
    client.cancel().await;
    tokio::select! {
        answer = client.read("Z") => panic!("the commit is invisible, and its client has got {answer}"),
        () = cluster.until_problem(a, "has tried to apply") => {}
    }
    drop(lockers);
    assert_eq!(client.read("Z").await, "UPDATE 1 ZI");
    assert_eq!(client.value("SELECT v FROM t").await, "1");
}
