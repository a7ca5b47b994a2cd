//! The law **one commit decides**: each participant of a commit is lost between its two phases.

use rustix::process::Signal;
use synapse_wal_testing::cases;
use tokio_postgres::Client;

use super::bank::{self, Load, PREPARED, Told};
use super::{B, FAILS_OVER, MAIN, start_cells, without};
use crate::cluster::{Cluster, Server, What};
use crate::has;
use crate::raw::Raw;
use crate::rounds::signal;

const DECIDES: &str =
    "SELECT count(*) > 0 FROM pg_stat_activity WHERE wait_event = 'relation' AND query LIKE '%note_commit%'";
/// The clients' deadlocks within one cell take a second each.
const MOVE: [&str; 4] = ["writer", "move", "--timeout", "20s"];

/// A transfer between account 1, in cell b, and another cell. Its part is stored, and it is decided when `lock` is dropped.
struct Held {
    number: u32,
    accounts: [u32; 2],
    client: Raw,
    lock: Option<Client>,
}

impl Held {
    /// `decider` is the writer of `main`.
    async fn new(cluster: &Cluster, port: u16, decider: &str, told: &mut Told) -> Self {
        Self::between([1, 2], cluster, port, decider, told).await
    }

    async fn between(accounts: [u32; 2], cluster: &Cluster, port: u16, decider: &str, told: &mut Told) -> Self {
        let (number, mut client) = (u32::try_from(told.len()).unwrap(), Raw::connect(port, &[]).await);
        told.insert(number, None);
        for sql in bank::transfer(number, accounts[0], accounts[1]) {
            client.value(&sql).await;
        }
        // Rows in several pieces, one of them deleted again.
        let pieces = "UPDATE accounts SET notes = repeat('o', 200000) WHERE k = 1; INSERT INTO entries VALUES (1, -1, 0);
            UPDATE accounts SET notes = repeat('n', 3000) WHERE k = 1; DELETE FROM entries WHERE k = 1 AND transfer = -1";
        client.value(pieces).await;
        let lock = cluster.open(decider, "LOCK TABLE synapse.commits IN SHARE MODE").await;
        client.send("Q COMMIT").await;
        let is_held = format!(
            "{DECIDES} AND state_change > (SELECT max(xact_start) FROM pg_stat_activity WHERE query LIKE '%SHARE MODE')"
        );
        cluster.until_value(decider, &is_held, "t").await;
        let lock = Some(lock);
        Held {
            number,
            accounts,
            client,
            lock,
        }
    }

    /// The client is told that it has committed, and sees both rows at once.
    async fn commits(mut self, told: &mut Told) {
        self.lock = None;
        assert_eq!(self.client.read("Z").await, "COMMIT ZI", "{}", self.client.error);
        for k in self.accounts {
            let sql = format!(
                "SELECT count(*) FROM entries WHERE k = {k} AND transfer = {}",
                self.number
            );
            assert_eq!(self.client.value(&sql).await, "1");
        }
        told.insert(self.number, Some(true));
    }
}

#[tokio::test]
async fn transfers_stay_whole_through_moves_crashes_and_a_lost_endpoint() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Eighteen], "wait-timeout = '3m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let (mut load, mut told) = (Load::start(&["n1", "b1"].map(|it| cluster.port(it))), Told::new());
    let shard = cluster.value("n1", "SELECT synapse.shard_of(5)").await.unwrap();
    for to in ["b", "main"] {
        load.goes_on(&cluster).await;
        has(&cluster.shard_move("n1", &shard, to).await, "exit 0");
    }
    for (lost, other) in [("b1", "n1"), ("n1", "b1")] {
        let held = Held::new(&cluster, cluster.port(other), "n1", &mut told).await;
        cluster.kill(lost, What::Both).await;
        cluster.start_again(lost, What::Both).await;
        held.commits(&mut told).await;
        load.goes_on(&cluster).await;
    }
    let mut all = load.stop().await;

    // The writer ends the part of an ordinary role as it was decided.
    let (endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], "").await;
    let held = Held::new(&cluster, port, "n1", &mut told).await;
    has(&cluster.ctl("n1", &["cell", "settle"]).await, "main     prepared");
    signal(endpoint.id().unwrap().into(), Signal::STOP);
    drop(held.lock);
    told.insert(held.number, Some(true));
    cluster.until_value("b1", PREPARED, "0").await;
    drop(endpoint);
    all.append(&mut told);
    bank::audit(&cluster, &[&["n1"], &["b1"]], &all).await;
    an_operator_decides_for_a_lost_cell(cluster, all).await;
}

async fn an_operator_decides_for_a_lost_cell(mut cluster: Cluster, mut told: Told) {
    let held = Held::new(&cluster, cluster.port("b1"), "n1", &mut told).await;
    let id = cluster
        .value("b1", "SELECT id FROM synapse.distributed_transactions")
        .await
        .unwrap();
    has(
        &cluster.ctl("b1", &["cell", "settle", "--commit", &id]).await,
        "decides this transaction itself",
    );
    cluster.kill("n1", What::Both).await;
    let is_shown = async || {
        cluster
            .status("b1")
            .await
            .to_string()
            .contains("its rows stay locked")
            .then_some(())
    };
    cluster.until("the status shows the part", is_shown).await;
    let open = async || cluster.metric("b1", "synapse_open_part_seconds", "").await;
    assert!(open().await >= 5.0);
    has(
        &cluster.ctl("b1", &["cell", "settle", "--commit", &id]).await,
        "Committed in: b.",
    );
    let sql = format!("SELECT count(*) FROM entries WHERE transfer = {}", held.number);
    assert_eq!(cluster.number("b1", &sql).await, 1);
    let has_ended = async || (open().await == 0.0).then_some(());
    cluster.until("no part counts as open", has_ended).await;
}

/// The law **parts come first**. A stored part has no locks, so no other wait of a move finds it.
#[tokio::test]
async fn no_shard_moves_before_a_new_writer_has_ended_its_parts() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Own], "wait-timeout = '3m'").await;
    cluster.add_to("c", "c1", Server::Own).await;
    cluster.until_mode("replicate").await;
    bank::open(&cluster, &["n1", "b1", "c1"]).await;
    let mut told = Told::new();
    let mut held = Held::between([3, 1], &cluster, cluster.port("n1"), "c1", &mut told).await;
    cluster.kill("b1", What::Engine).await;
    held.lock = None;
    let decided = "SELECT count(*) FROM synapse.commits WHERE decides";
    cluster.until_value("c1", decided, "1").await;
    cluster.kill("c1", What::Both).await;
    cluster.start_again("b1", What::Engine).await;

    let shard = async |k| {
        cluster
            .value("n1", &format!("SELECT synapse.shard_of({k})"))
            .await
            .unwrap()
    };
    let (of_b, of_main) = (shard(1).await, shard(2).await);
    for (shard, to) in [(&of_b, "main"), (&of_main, "b")] {
        let has_begun =
            async || Some(cluster.shard_move("n1", shard, to).await).filter(|it| it.contains("moving shards"));
        let said = cluster.until("b has a writer", has_begun).await;
        has(
            &said,
            "its writer has inherited a transaction in several cells that has not ended",
        );
    }

    cluster.start_again("c1", What::Both).await;
    held.commits(&mut told).await;
    let has_moved = async || {
        cluster
            .shard_move("n1", &of_b, "main")
            .await
            .contains("exit 0")
            .then_some(())
    };
    cluster.until("the shard moves", has_moved).await;
    bank::audit(&cluster, &[&["n1"], &["b1"], &["c1"]], &told).await;
}

#[tokio::test]
async fn transfers_stay_whole_when_writers_fail_over_between_the_phases() {
    let mut cluster = start_cells(&[Server::Own; 3], &[Server::Own; 3], FAILS_OVER).await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let ports = Vec::from_iter(MAIN.into_iter().chain(B).map(|it| cluster.port(it)));
    let (mut load, mut told) = (Load::start(&ports), Told::new());
    for lost in [&[1][..], &[0], &[0, 1]] {
        let writers = [cluster.writer_of(&MAIN).await.0, cluster.writer_of(&B).await.0];
        let held = Held::new(
            &cluster,
            cluster.port(without(&MAIN, &writers[0])[0]),
            &writers[0],
            &mut told,
        )
        .await;
        for cell in lost {
            cluster.kill(&writers[*cell], What::Both).await;
        }
        held.commits(&mut told).await;
        load.goes_on(&cluster).await;
        for cell in lost {
            cluster.start_again(&writers[*cell], What::Both).await;
        }
    }
    for node in ["n1", "b1"] {
        cluster.writer_of(if node == "n1" { &MAIN } else { &B }).await;
        has(&cluster.ctl(node, &MOVE).await, "exit 0");
        load.goes_on(&cluster).await;
    }
    let mut all = load.stop().await;
    cases!(
        a_handover_waits_for_no_lock_of_those_who_wait_for_it(&cluster),
        a_void_second_phase_is_done_again(&mut cluster, &mut told)
    );
    all.append(&mut told);
    bank::audit(&cluster, &[&MAIN, &B], &all).await;
}

async fn a_handover_waits_for_no_lock_of_those_who_wait_for_it(cluster: &Cluster) {
    let (mut outside, mut inside) = (cluster.client("n1").await, cluster.client("n1").await);
    let (update, writer) = (
        "Q UPDATE accounts SET notes = notes WHERE k = 1",
        cluster.writer_of(&B).await.0,
    );
    cluster.writer_of(&MAIN).await;
    outside.run(&format!("Q BEGIN|{update}")).await;
    inside.run("Q BEGIN|Q TABLE jobs").await;
    inside.send(&format!("{update}|Q COMMIT")).await;
    let waits = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'transactionid' AND usename = 'app'";
    cluster.until_value(&writer, waits, "1").await;
    let moved = tokio::spawn(cluster.ctl("n1", &MOVE));
    let is_closing = async || (cluster.metric("n1", "synapse_endpoint_ready", "").await == 0.0).then_some(());
    cluster.until("main takes no new transaction", is_closing).await;
    has(&outside.run("Q TABLE jobs|Q COMMIT").await, "SELECT 0 ZT COMMIT ZI");
    assert_eq!(inside.read("ZZ").await, "UPDATE 1 ZT COMMIT ZI");
    has(&moved.await.unwrap(), "exit 0");
}

/// The client is told while only the lost writer has committed the part.
async fn a_void_second_phase_is_done_again(cluster: &mut Cluster, told: &mut Told) {
    let (decider, lost) = (cluster.writer_of(&MAIN).await.0, cluster.writer_of(&B).await.0);
    let (mut held, peers) = (
        Held::new(cluster, cluster.port(&decider), &decider, told).await,
        without(&B, &lost),
    );
    for peer in &peers {
        cluster.kill(peer, What::Engine).await;
    }
    held.lock = None;
    assert_eq!(held.client.read("Z").await, "COMMIT ZI");
    told.insert(held.number, Some(true));
    cluster.kill(&lost, What::Both).await;
    for peer in &peers {
        cluster.start_again(peer, What::Engine).await;
    }
    let sql = format!(
        "SELECT count(*) FROM entries WHERE k = 1 AND transfer = {}",
        held.number
    );
    assert_eq!(held.client.value(&sql).await, "1");
    cluster.start_again(&lost, What::Both).await;
    let voided = "SELECT count(*) > 0 FROM synapse.voided WHERE changes::text LIKE '%entries%'";
    cluster.until_value(&lost, voided, "t").await;
}

/// The laws **a lock outlasts what it guards** and **seen once, seen everywhere**.
#[tokio::test]
async fn an_advisory_lock_guards_the_rows_of_another_cell() {
    let cluster = start_cells(&[Server::Own], &[Server::Own], "wait-timeout = '3m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let (endpoint, port) = cluster.standalone(&[cluster.node("n1").link.clone()], "").await;
    let (mut first, mut second) = (Raw::connect(port, &[]).await, cluster.client("n1").await);
    let (lock, read) = (
        "SELECT pg_advisory_xact_lock(7)",
        "SELECT balance FROM accounts WHERE k = 1",
    );
    for sql in ["BEGIN", lock, read, "UPDATE accounts SET balance = 1 WHERE k = 1"] {
        has(&first.run(&format!("P {sql}|B|E|S")).await, "ZT");
    }
    // The branch with the lock decides, so the commit would fail without it.
    let held = cluster.open("n1", "LOCK TABLE synapse.commits IN SHARE MODE").await;
    first.send("Q COMMIT").await;
    cluster.until_value("n1", DECIDES, "t").await;
    assert_eq!(second.value("SELECT balance FROM accounts WHERE k = 4").await, "0");

    // That frees the lock. Neither the endpoint nor the writer of b can commit the part now.
    signal(endpoint.id().unwrap().into(), Signal::STOP);
    let settler = cluster.open("b1", "LOCK TABLE synapse.parts").await;
    drop(held);
    second.value("BEGIN").await;
    second.value(lock).await;
    second.send(&format!("Q {read}")).await;
    cluster.until_waiting("b1", "advisory").await;
    drop(settler);
    has(&second.read("Z").await, "(1)");
}
