//! Every fault at every step of a change. `make soak-schema` runs all pairs, as root. Otherwise each step meets one fault,
//! and no disk is full.

use tokio_postgres::Client;

use crate::cluster::{Cluster, Server, What};
use crate::network::Network;
use crate::{has, refusal, start};

/// Where a change of n1 stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    HasTurn,
    /// n2 waits for a reader of the table.
    Fencing,
    Altered,
    /// It is not shipped to n2.
    Committed,
    /// n2 has run its first statement.
    Replaying,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill(&'static str, What),
    Cut,
    /// Of the server and of the daemon.
    FullDisk(&'static str),
}

const STEPS: [Step; 5] = [
    Step::Altered,
    Step::Committed,
    Step::Replaying,
    Step::HasTurn,
    Step::Fencing,
];
const FAULTS: [Fault; 7] = [
    Fault::Kill("n2", What::Postgres),
    Fault::Kill("n1", What::Postgres),
    Fault::Kill("n2", What::Engine),
    Fault::Kill("n1", What::Engine),
    Fault::Cut,
    Fault::FullDisk("n1"),
    Fault::FullDisk("n2"),
];

impl Fault {
    async fn strike(self, cluster: &mut Cluster, network: &Network) {
        match self {
            Fault::Kill(node, what) => cluster.kill(node, what).await,
            Fault::Cut => network.part("n2", &cluster.names()),
            Fault::FullDisk(node) => cluster.shell(node, "! cat /dev/zero >$1/filler 2>/dev/null"),
        }
    }

    async fn end(self, cluster: &mut Cluster, network: &Network) {
        match self {
            Fault::Kill(node, what) => cluster.start_again(node, what).await,
            Fault::Cut => network.heal(),
            Fault::FullDisk(node) => {
                cluster.shell(node, "rm $1/filler");
                cluster.start_again(node, What::Both).await;
            }
        }
    }
}

impl Cluster {
    /// Runs a line whose $1 is the node's directory.
    fn shell(&self, node: &str, line: &str) {
        let mut shell = std::process::Command::new("sh");
        shell
            .args(["-ec", line, "sh"])
            .arg(self.node(node).config.parent().unwrap());
        assert!(shell.status().unwrap().success(), "{line}");
    }

    /// Each node writes a row if it is let.
    async fn write_everywhere(&self) -> i64 {
        let mut written = 0;
        for node in self.names() {
            written += i64::from(
                self.try_sql(&node, "SET lock_timeout = 100; INSERT INTO t DEFAULT VALUES")
                    .await
                    .is_ok(),
            );
        }
        written
    }
}

/// Takes a change up to a step. Returns what is left of it, which has begun if the step is `Fencing`.
async fn approach(cluster: &Cluster, step: Step, round: usize, blocker: &Client) -> impl Future<Output = bool> + use<> {
    let session = cluster.app("n1").await;
    let alter =
        format!("ALTER TABLE t ALTER n TYPE numeric USING n * 2, ADD c{round} int; INSERT INTO log VALUES ({round})");
    session.batch_execute("BEGIN; SELECT synapse.fence()").await.unwrap();
    let (go, went) = tokio::sync::oneshot::channel::<()>();
    match step {
        Step::HasTurn => {}
        Step::Fencing => blocker.batch_execute("BEGIN; TABLE t").await.unwrap(),
        Step::Altered | Step::Committed | Step::Replaying => session.batch_execute(&alter).await.unwrap(),
    }
    if step == Step::Committed {
        cluster.hold("n1", "n2").await;
    } else if step == Step::Replaying {
        blocker.batch_execute("BEGIN; LOCK log").await.unwrap();
    }
    let rest = tokio::spawn(async move {
        if matches!(step, Step::HasTurn | Step::Altered) {
            went.await.unwrap_err();
        }
        let alter = if matches!(step, Step::HasTurn | Step::Fencing) {
            &alter
        } else {
            ""
        };
        session.batch_execute(&format!("{alter}; COMMIT")).await.is_ok()
    });
    let waits =
        |table| format!("SELECT EXISTS (SELECT FROM pg_locks WHERE relation = '{table}'::regclass AND NOT granted)");
    match step {
        Step::HasTurn | Step::Altered => {}
        Step::Fencing => cluster.until_value("n2", &waits("t"), "t").await,
        Step::Committed => {
            cluster
                .until("the commit", async || rest.is_finished().then_some(()))
                .await
        }
        Step::Replaying => cluster.until_value("n2", &waits("log"), "t").await,
    }
    async move {
        drop(go);
        rest.await.unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fault_at_any_step_leaves_equal_schemas() {
    let mut cluster = start(&[Server::Own; 3]).await;
    let (rounds, small_disks) = match std::env::var_os("SYNAPSE_EVERY_FAULT") {
        Some(_) => (STEPS.len() * FAULTS.len(), &["n1", "n2"][..]),
        None => (STEPS.len(), &[][..]),
    };
    for node in small_disks {
        cluster.stop(node, What::Both).await;
        cluster.shell(
            node,
            "mv $1 $1.old; mkdir $1; mount -t tmpfs -o size=400m disk $1; cp -a $1.old/. $1",
        );
        cluster.start_again(node, What::Both).await;
    }
    let network = Network::of(&mut cluster).await;
    // Each row needs new pages, in the table and in the journal.
    let tables = "CREATE FUNCTION noise() RETURNS text RETURN (SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 400)); \
        CREATE TABLE t (id bigserial PRIMARY KEY, n int DEFAULT 1, pad text DEFAULT noise()); CREATE TABLE log (round int)";
    cluster.run("n1", tables).await;
    let mut written = 0;
    for round in 0..rounds {
        let (fault, step) = (FAULTS[round % FAULTS.len()], STEPS[round % STEPS.len()]);
        written += cluster.write_everywhere().await;
        let blocker = cluster.session("n2").await;
        let rest = approach(&cluster, step, round, &blocker).await;
        fault.strike(&mut cluster, &network).await;
        drop(blocker);
        written += cluster.write_everywhere().await;
        let committed = rest.await;
        written += cluster.write_everywhere().await;
        eprintln!("{fault:?} at {step:?}: committed: {committed}");
        fault.end(&mut cluster, &network).await;
        written += cluster.write_everywhere().await;
        cluster.until_ready().await;
        cluster.resume("n1", "n2").await;
        cluster.all_equal().await;
        let made = format!("SELECT count(*) FROM log, pg_attribute WHERE round = {round} AND attname = 'c{round}'");
        assert_eq!(cluster.number("n2", &made).await, i64::from(committed));
        assert_eq!(cluster.number("n2", "SELECT count(*) FROM t").await, written);
    }
    for node in small_disks {
        cluster.stop(node, What::Both).await;
        cluster.shell(node, "umount $1");
    }
}

#[tokio::test]
async fn the_fences_of_a_lost_node_go_when_it_is_removed() {
    let mut cluster = start(&[Server::Own; 3]).await;
    cluster.run("n3", "CREATE TABLE t (id int PRIMARY KEY)").await;
    let session = cluster.app("n3").await;
    session.batch_execute("BEGIN; ALTER TABLE t ADD a int").await.unwrap();
    cluster.kill("n3", What::Both).await;
    cluster
        .until_status("n1", "problems", "synapsectl node remove n3")
        .await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM t").await, 0);
    has(
        &refusal(&cluster.app("n1").await, "INSERT INTO t VALUES (1)").await,
        "40001",
    );
    let remove = async || {
        cluster
            .synapsectl("n1", &["node", "remove", "n3", "--confirm"])
            .status
            .success()
            .then_some(())
    };
    cluster.until("n3 is removed", remove).await;
    cluster
        .until_value("n1", "SELECT count(*) FROM synapse.fences()", "0")
        .await;
    cluster
        .run("n1", "ALTER TABLE t ADD a int; INSERT INTO t VALUES (1, 2)")
        .await;
    cluster.until_value("n2", "SELECT count(*) FROM t", "1").await;
}
