//! The load for these tests: pgbench's tables and its transaction, written on every node at once, with a record of what
//! the servers answered to the clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use synapse_wal_testing::volume;
use tokio::task::JoinSet;
use tokio_postgres::NoTls;
use tokio_postgres::error::Severity;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;

/// The tables.
pub(crate) const TABLES: [&str; 4] = [
    "pgbench_accounts",
    "pgbench_branches",
    "pgbench_tellers",
    "pgbench_history",
];
/// Few enough rows that nodes conflict all the time.
const BRANCHES: i32 = 2;
const TELLERS: i32 = 20;
const ACCOUNTS: i32 = 2_000;
/// Sessions on each node.
const CLIENTS: usize = 3;
/// The pause between two attempts to reach a server that is down.
const RETRY_EVERY: Duration = Duration::from_millis(20);
/// A client's pause between two transactions, unless the test waits for transactions. Clients that never rest are faster
/// than the appliers, and the test would then spend its time on their backlog.
const REST: Duration = Duration::from_millis(80);
/// Clients keep their full pace for so many transactions after a wait, so that the fault that follows meets it.
const OVERRUN: u64 = 50;

/// Makes pgbench's tables on every node, and fills them on the first.
pub(crate) async fn create(cluster: &Cluster) {
    cluster
        .ddl(
            "CREATE TABLE pgbench_history (tid int, bid int, aid int, delta int, mtime timestamp, filler char(22));
             CREATE TABLE pgbench_tellers (tid int PRIMARY KEY, bid int, tbalance int, filler char(84));
             CREATE TABLE pgbench_accounts (aid int PRIMARY KEY, bid int, abalance int, filler char(84));
             CREATE TABLE pgbench_branches (bid int PRIMARY KEY, bbalance int, filler char(88));",
        )
        .await;
    let fill = format!(
        "INSERT INTO pgbench_branches SELECT b, 0 FROM generate_series(1, {BRANCHES}) b;
         INSERT INTO pgbench_tellers SELECT t, t % {BRANCHES} + 1, 0 FROM generate_series(1, {TELLERS}) t;
         INSERT INTO pgbench_accounts SELECT a, a % {BRANCHES} + 1, 0, '' FROM generate_series(1, {ACCOUNTS}) a;"
    );
    let first = cluster.names().remove(0);
    cluster.sql(&first, &fill).await;
    cluster.settle().await;
}

/// Makes the branches' balances counters. Their values then show whether each transaction counts once.
pub(crate) async fn count(cluster: &Cluster) {
    let first = cluster.names().remove(0);
    let counts = "SELECT synapse.set_conflict_policy('pgbench_branches', 'counter(bbalance)')";
    cluster.sql(&first, counts).await;
}

/// Asserts that all nodes hold the same and that the branches' balances equal the sums in the history.
pub(crate) async fn adds_up(cluster: &Cluster) {
    let first = cluster.names().remove(0);
    let wrong = "SELECT count(*) FROM pgbench_branches b \
        WHERE bbalance <> (SELECT coalesce(sum(delta), 0) FROM pgbench_history h WHERE h.bid = b.bid)";
    assert_eq!(cluster.number(&first, wrong).await, 0, "balances that do not add up");
}

/// What clients know about their transactions. Each is identified by the text that it wrote into the history.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The server confirmed that they are committed.
    pub(crate) acknowledged: BTreeSet<String>,
    /// The connection broke before the server answered.
    pub(crate) in_doubt: BTreeSet<String>,
}

impl Tally {
    /// Adds what other clients know.
    pub(crate) fn merge(&mut self, other: Tally) {
        self.acknowledged.extend(other.acknowledged);
        self.in_doubt.extend(other.in_doubt);
    }

    /// Asserts that all nodes hold the same. Every acknowledged transaction must be there once, every one in doubt at
    /// most once, and no others.
    pub(crate) async fn check(&self, cluster: &Cluster, what: &str) {
        println!(
            "{what}: {} acknowledged, {} in doubt",
            self.acknowledged.len(),
            self.in_doubt.len()
        );
        cluster.equal(&TABLES).await;
        let first = cluster.names().remove(0);
        let mut found = BTreeMap::<String, u64>::new();
        for row in cluster.query(&first, "SELECT filler::text FROM pgbench_history").await {
            *found.entry(row.into_iter().flatten().collect()).or_default() += 1;
        }
        let lost: Vec<_> = self
            .acknowledged
            .iter()
            .filter(|tag| !found.contains_key(*tag))
            .collect();
        let doubled: Vec<_> = found.iter().filter(|(_, count)| **count > 1).collect();
        let known = |tag: &String| self.acknowledged.contains(tag) || self.in_doubt.contains(tag);
        let unknown: Vec<_> = found.keys().filter(|tag| !known(tag)).collect();
        if !(lost.is_empty() && doubled.is_empty() && unknown.is_empty()) {
            let report = cluster.report().await;
            panic!("{what}\nlost: {lost:?}\ndoubled: {doubled:?}\nrolled back and yet there: {unknown:?}\n{report}");
        }
    }
}

/// Running clients.
pub(crate) struct Load {
    stop: CancellationToken,
    clients: JoinSet<Tally>,
    progress: Arc<Progress>,
}

#[derive(Default)]
struct Progress {
    /// Transactions that were acknowledged so far.
    acknowledged: AtomicU64,
    /// Clients do not rest before so many are.
    hurry_until: AtomicU64,
}

impl Load {
    /// Starts clients on every node. No two rounds of one cluster have the same number.
    pub(crate) fn start(cluster: &Cluster, seed: u64, round: u64) -> Load {
        let (stop, mut clients) = (CancellationToken::new(), JoinSet::new());
        let progress = Arc::<Progress>::default();
        for node in cluster.names() {
            for number in 0..CLIENTS {
                let name = format!("{node}.{number}.{round}");
                let rng = SmallRng::seed_from_u64(seed ^ clients.len() as u64);
                let dsn = cluster.node(&node).dsn.clone();
                clients.spawn(client(dsn, name, rng, stop.clone(), Arc::clone(&progress)));
            }
        }
        Load {
            stop,
            clients,
            progress,
        }
    }

    /// Returns when this many more transactions have been acknowledged, on any nodes.
    pub(crate) async fn goes_on(&self, cluster: &Cluster, transactions: u64) {
        let wanted = self.progress.acknowledged.load(Ordering::Relaxed) + transactions;
        self.progress.hurry_until.store(wanted + OVERRUN, Ordering::Relaxed);
        let enough = async || (self.progress.acknowledged.load(Ordering::Relaxed) >= wanted).then_some(());
        cluster.until("the load goes on", enough).await;
    }

    /// Stops the clients after their current transactions, and returns what they know.
    pub(crate) async fn stop(self) -> Tally {
        self.stop.cancel();
        let mut all = Tally::default();
        for tally in self.clients.join_all().await {
            all.merge(tally);
        }
        all
    }
}

async fn client(dsn: String, name: String, mut rng: SmallRng, stop: CancellationToken, all: Arc<Progress>) -> Tally {
    let (mut tally, mut number) = (Tally::default(), 0_u64);
    let may_rest = volume(true, false);
    while !stop.is_cancelled() {
        let Ok((client, connection)) = tokio_postgres::connect(&dsn, NoTls).await else {
            tokio::time::sleep(RETRY_EVERY).await;
            continue;
        };
        let connection = tokio::spawn(connection);
        while !stop.is_cancelled() {
            number += 1;
            let tag = format!("{name}.{number}");
            match client.batch_execute(&transaction(&mut rng, &tag)).await {
                Ok(()) => {
                    tally.acknowledged.insert(tag);
                    let count = all.acknowledged.fetch_add(1, Ordering::Relaxed);
                    if may_rest && count >= all.hurry_until.load(Ordering::Relaxed) {
                        tokio::time::sleep(REST).await;
                    }
                }
                Err(error) if rolled_back(&error) => {}
                Err(_) => {
                    tally.in_doubt.insert(tag);
                    break;
                }
            }
        }
        connection.abort();
    }
    tally
}

/// pgbench's TPC-B-like transaction. It is sent as one message, so it is one transaction.
fn transaction(rng: &mut SmallRng, tag: &str) -> String {
    let aid = rng.random_range(1..=ACCOUNTS);
    let (bid, tid) = (rng.random_range(1..=BRANCHES), rng.random_range(1..=TELLERS));
    let delta = rng.random_range(-5_000..=5_000);
    format!(
        "UPDATE pgbench_accounts SET abalance = abalance + {delta} WHERE aid = {aid};
         SELECT abalance FROM pgbench_accounts WHERE aid = {aid};
         UPDATE pgbench_tellers SET tbalance = tbalance + {delta} WHERE tid = {tid};
         UPDATE pgbench_branches SET bbalance = bbalance + {delta} WHERE bid = {bid};
         INSERT INTO pgbench_history VALUES ({tid}, {bid}, {aid}, {delta}, clock_timestamp(), '{tag}');"
    )
}

/// Whether the transaction was certainly rolled back. An ERROR ends the transaction but not the session. If the session
/// ends, the transaction may have committed before that.
fn rolled_back(error: &tokio_postgres::Error) -> bool {
    error
        .as_db_error()
        .is_some_and(|error| error.parsed_severity() == Some(Severity::Error))
}
