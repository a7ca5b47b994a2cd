//! Planned changes under load: the writer moves, nodes are drained and restarted.

use std::cell::Cell;

use futures_util::future::join_all;
use rustix::process::Signal;
use synapse_wal_testing::volume;

use crate::cluster::{Cluster, What};
use crate::raw::Raw;
use crate::rounds::signal;
use crate::{THREE, has, start, start_with};

/// Clients add to one row while `work` runs. None may see an error, and no addition may be lost.
async fn under_load(cluster: &mut Cluster, ports: &[u16], work: impl AsyncFnOnce(&mut Cluster)) {
    let (over, count, mut first) = (Cell::new(false), Cell::new(0), Raw::connect(ports[0], &[]).await);
    first.value("INSERT INTO t VALUES (0, 0)").await;
    // The pause within the transaction paces the load.
    let script = format!("Q BEGIN|Ba|E|S|Q SELECT{}|Q COMMIT", volume(" FROM pg_sleep(0.01)", ""));
    let client = async |port: &u16| {
        let mut client = Raw::connect(*port, &[]).await;
        client.run("Pa UPDATE t SET v = v + 1 WHERE id = 0|S").await;
        // Each transaction follows the last at once, so a move meets open ones.
        while !over.get() {
            assert_eq!(
                client.run(&script).await,
                "BEGIN ZT 2 UPDATE 1 ZT T () SELECT 1 ZT COMMIT ZI",
                "{}",
                client.error
            );
            count.set(count.get() + 1);
        }
    };
    tokio::join!(join_all(ports.iter().map(client)), async {
        work(cluster).await;
        over.set(true);
    });
    assert_eq!(
        first.value("SELECT v FROM t WHERE id = 0").await,
        count.get().to_string()
    );
    cluster.equal(&["t"]).await;
    for node in cluster.names() {
        let conflicts = "SELECT coalesce(jsonb_agg(c), '[]')::text FROM synapse.conflict_log c";
        assert_eq!(cluster.value(&node, conflicts).await.unwrap(), "[]", "on {node}");
    }
}

#[tokio::test]
async fn the_writer_moves_without_a_failed_transaction() {
    let mut cluster = start(&THREE, "wait-timeout = '3m'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let mut session = Raw::connect(cluster.port(a), &[("synapse.pool", "session")]).await;
    session.run("Q SET work_mem = '9MB'|Pa SHOW work_mem|S").await;
    let mut listener = cluster.client(a).await;
    listener.value("LISTEN c").await;
    // A restart of capture is no reason to move.
    cluster
        .sql(
            writer,
            "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_replication",
        )
        .await;
    listener.value("INSERT INTO t VALUES (9); DELETE FROM t").await;
    let ports = [writer, a, b].map(|node| cluster.port(node));
    let moves = async |cluster: &mut Cluster| {
        for to in [a, b, writer, b, a, writer] {
            has(
                &cluster
                    .ctl(a, &["writer", "move", "--to", to, "--timeout", "20s"])
                    .await,
                &format!("exit 0: {to} is the writer"),
            );
        }
    };
    under_load(&mut cluster, &ports, moves).await;
    assert_eq!(session.run("Ba|E|S").await, "2 (9MB) SHOW ZI");
    assert_eq!(listener.read("Z").await, "E08006 closed");
    has(&cluster.ctl(b, &["status"]).await, &format!("writer     {writer}"));
    has(&cluster.ctl(b, &["writer", "move", "--to", "n9"]).await, "exit 2");

    let (mut same, mut differs) = (cluster.client(a).await, cluster.client(writer).await);
    same.run("Q BEGIN|Q INSERT INTO t VALUES (1) RETURNING id").await;
    differs
        .run("Q BEGIN|Q INSERT INTO t VALUES (2) RETURNING random()")
        .await;
    has(
        &cluster.ctl(a, &["writer", "move", "--timeout", "100ms"]).await,
        "exit 5: error: transactions are still open",
    );
    session.value("INSERT INTO t VALUES (3)").await;
    has(
        &cluster
            .ctl(a, &["writer", "move", "--to", b, "--timeout", "100ms", "--force"])
            .await,
        "exit 0",
    );
    assert_eq!(same.query("COMMIT").await, "COMMIT ZI");
    assert_eq!(
        differs.run("Q SELECT|Q INSERT INTO t VALUES (4)|Q COMMIT").await,
        "E40001 ZE E25P02 ZE ROLLBACK ZI"
    );
    assert_eq!(
        differs.value("SELECT array_agg(id ORDER BY id) FROM t").await,
        "{0,1,3}"
    );

    let mut idle = cluster.client(b).await;
    has(&cluster.ctl(a, &["node", "drain", b]).await, "exit 0");
    assert_eq!(idle.read("Z").await, "E57P01 closed");
    has(&Raw::try_connect(cluster.port(b), &[]).await.err().unwrap(), "57P03");
    has(&cluster.ctl(a, &["writer", "move", "--to", b]).await, "drained");
    same.value("DELETE FROM t").await;
    cluster
        .until_value(b, "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'", "0")
        .await;
}

#[tokio::test]
async fn a_writer_whose_server_takes_no_new_connections_is_replaced() {
    let cluster = start_with(&THREE, "wait-timeout = '3m', failover-after = '4s'").await;
    for (id, (sent, why)) in [(Signal::STOP, "has not answered"), (Signal::TERM, "shutting down")]
        .into_iter()
        .enumerate()
    {
        let [writer, other, _] = &cluster.by_role().await;
        let (mut client, postmaster) = (cluster.client(other).await, cluster.node(writer).postgres_pid.unwrap());
        signal(postmaster.into(), sent);
        has(&cluster.console(other, "RECONNECT").await, "RECONNECT");
        client.value(&format!("INSERT INTO t VALUES ({id})")).await;
        cluster.until_problem(writer, why).await;
        has(&cluster.ctl(writer, &["health"]).await, "unhealthy");
        signal(postmaster.into(), Signal::CONT);
    }
}

#[tokio::test]
async fn drains_warn_before_the_majority_goes_and_leave_the_console_open() {
    let cluster = start(&THREE, "").await;
    let [writer, a, b] = &cluster.by_role().await;
    assert!(!cluster.ctl(writer, &["node", "drain", a]).await.contains("warning"));
    let reminds = async || {
        cluster
            .ctl(writer, &["status"])
            .await
            .contains(&format!("node resume {a}"))
            .then_some(())
    };
    cluster.until("the status names the drained node", reminds).await;
    has(
        &cluster.ctl(writer, &["node", "drain", b]).await,
        "only 1 of 3 members run",
    );
    has(
        &cluster.ctl(writer, &["node", "drain", writer, "--force"]).await,
        "exit 0",
    );
    let all_closed = async || (cluster.console(a, "SHOW NODES").await.matches("closed").count() == 3).then_some(());
    cluster.until("the console shows that no node serves", all_closed).await;
}

#[tokio::test]
async fn a_survivor_without_a_majority_says_why_nobody_writes() {
    let mut cluster = start_with(&THREE[..2], "").await;
    let [writer, other] = &cluster.by_role().await;
    cluster.kill(writer, What::Both).await;
    let has_logged = async || {
        let log = std::fs::read_to_string(&cluster.node(other).log).unwrap();
        log.contains("hears of no writer").then_some(())
    };
    cluster.until("the survivor logs it", has_logged).await;
    has(
        &cluster.ctl(other, &["writer", "move"]).await,
        "a majority of the members",
    );
    let is_named = async || {
        let reasons = cluster.get(other, "/readyz").await.unwrap().text;
        (reasons.contains("0 of 1") && reasons.contains("no node for its clients")).then_some(())
    };
    cluster.until("/readyz names the link and the writer", is_named).await;
    cluster.until_checks(other, [503; 3]).await;
    cluster.until_warning(other, "if the network is split").await;
}

#[tokio::test]
async fn a_drained_node_that_is_stopped_is_not_offered_for_removal() {
    let mut cluster = start(&THREE, "").await;
    let [writer, drained, lost] = &cluster.by_role().await;
    has(&cluster.ctl(writer, &["node", "drain", drained]).await, "exit 0");
    cluster.until_checks(drained, [503; 3]).await;
    cluster.kill(drained, What::Both).await;
    let wanted = format!("{drained} is drained and does not answer");
    cluster.until_warning(writer, &wanted).await;
    // A dead peer fails `/readyz`, and no check for load balancers.
    assert_eq!(cluster.get(writer, "/readyz").await.unwrap().status, 503);
    cluster.until_checks(writer, [200; 3]).await;
    cluster.until_checks(lost, [200, 200, 503]).await;
    assert!(
        !cluster.status(writer).await["warnings"]
            .to_string()
            .contains("node remove")
    );
    cluster.kill(lost, What::Both).await;
    let only_the_lost_one = format!("node remove {lost} --confirm");
    cluster.until_warning(writer, &only_the_lost_one).await;
}

impl Cluster {
    /// Waits for these statuses of the checks of the writer port, the reader port and the writer.
    async fn until_checks(&self, node: &str, wanted: [u16; 3]) {
        let look = async || {
            let mut statuses = Vec::new();
            for path in ["/check/writer-port", "/check/reader-port", "/check/writer"] {
                statuses.push(self.get(node, path).await.ok()?.status);
            }
            (statuses == wanted).then_some(())
        };
        self.until(&format!("the checks of {node} say {wanted:?}"), look).await;
    }

    pub(crate) async fn until_warning(&self, node: &str, wanted: &str) {
        let is_there = async || {
            self.status(node).await["warnings"]
                .to_string()
                .contains(wanted)
                .then_some(())
        };
        self.until(wanted, is_there).await;
    }
}

#[tokio::test]
async fn the_last_node_that_can_write_is_drained_only_by_force() {
    let cluster = start(&THREE[..2], "").await;
    let [writer, other] = &cluster.by_role().await;
    has(&cluster.ctl(writer, &["node", "drain", other]).await, "exit 0");
    let is_named = async || {
        let plan = cluster.ctl(writer, &["upgrade", "plan"]).await;
        plan.contains(&format!("cannot write: {other} is drained"))
            .then_some(())
    };
    cluster.until("the plan says why a node cannot write", is_named).await;
    let refused = cluster.ctl(writer, &["node", "drain", writer]).await;
    has(&refused, "exit 5");
    has(&refused, &format!("{writer} is the last node"));
    cluster.client(writer).await.value("INSERT INTO t VALUES (1)").await;
    has(
        &cluster.ctl(writer, &["node", "drain", writer, "--force"]).await,
        "exit 0",
    );
}

/// The old writer is touched only after the new one has passed its check as the writer.
async fn blue_green(cluster: &Cluster) {
    let [old, a, new] = &cluster.by_role().await;
    let refused = cluster.ctl(a, &["upgrade", "plan", "--batch", "2"]).await;
    has(&refused, "exit 1");
    has(&refused, &format!("{a}, {new} at once would leave 1 of 3 members"));

    let (log, config) = (cluster.dir().join("upgraded"), cluster.node(a).config.display());
    let command = format!("echo $NODE >>{}", log.display());
    let ctl = env!("CARGO_BIN_EXE_synapsectl");
    let does_not_write = format!("! {ctl} --config {config} writer show | grep \"^writer: $NODE,\"");
    let run = [
        "upgrade",
        "run",
        "--confirm",
        "--strategy",
        "blue-green",
        "--canary",
        "1s",
        "--command",
        &command,
    ];
    let fails = ["--check", &does_not_write, "--rollback", "true"];
    let failed = cluster.ctl(a, &[run.as_slice(), fails.as_slice()].concat()).await;
    has(&failed, &format!("exit 1: FAILED: {new}"));
    has(&failed, &format!("{old}: becomes the writer"));
    has(&failed, &format!("rolled back: {new}, {a}\n"));
    assert_eq!(std::fs::read_to_string(log).unwrap(), format!("{a}\n{new}\n"));
    assert_eq!(&cluster.by_role::<3>().await[0], old);

    has(
        &cluster.ctl(a, &run).await,
        &format!("exit 0: upgraded: {a}, {new}, {old}\n"),
    );
    assert_eq!(&cluster.by_role::<3>().await[0], new);
}

#[tokio::test]
async fn an_upgrade_restarts_every_node_unseen_and_rolls_back_when_a_check_fails() {
    let mut cluster = start(&THREE, "wait-timeout = '3m'").await;
    let [writer, a, b] = &cluster.by_role().await;
    let (_endpoint, port) = cluster
        .standalone(&[cluster.node("n1").link.clone()], "failover-after = '1m'")
        .await;
    let upgrades = async |cluster: &mut Cluster| {
        has(
            &cluster.ctl(a, &["upgrade", "run", "--command", "false"]).await,
            "exit 5",
        );
        // The test owns the processes. The command makes a pipe, and waits at it for the restart.
        let command = format!("cd {} && mkfifo $NODE && cat $NODE", cluster.dir().display());
        let upgrade = tokio::spawn(cluster.ctl(
            a,
            &["upgrade", "run", "--confirm", "--canary", "1s", "--command", &command],
        ));
        for (node, what) in [(a, What::Engine), (b, What::Postgres), (writer, What::Both)] {
            let pipe = cluster.dir().join(node);
            cluster
                .until("the node's turn", async || {
                    (pipe.exists() || upgrade.is_finished()).then_some(())
                })
                .await;
            cluster.stop(node, what).await;
            cluster.start_again(node, what).await;
            tokio::fs::write(pipe, "").await.unwrap();
        }
        has(
            &upgrade.await.unwrap(),
            &format!("exit 0: upgraded: {a}, {b}, {writer}\n"),
        );
        blue_green(cluster).await;
        let run = |more: &[&str]| cluster.ctl(a, &[&["upgrade", "run", "--confirm", "--command"], more].concat());
        let [_, first, second] = &cluster.by_role().await;
        let fails = format!("[ $NODE != {second} ]");
        let failed = run(&["true", "--check", &fails, "--rollback", "true"]).await;
        has(&failed, &format!("exit 1: FAILED: {second}"));
        has(&failed, &format!("rolled back: {second}, {first}\n"));
        has(&run(&["false"]).await, &format!("{first} stays drained"));
        has(
            &cluster.ctl(a, &["upgrade", "plan"]).await,
            &format!("IN THE WAY: {first} is drained"),
        );
    };
    under_load(&mut cluster, &[port; 2], upgrades).await;
}
