//! The writer is killed, frozen or cut off under load. `make soak-failover` runs 50 rounds, and prints the times.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process};

use crate::cluster::{Cluster, Server, What};
use crate::network::Network;
use crate::raw::Raw;
use crate::{THREE, start_with};

/// The ledger has no unique column but its serial, so a transaction that runs twice shows.
const BANK: &str = "SET ROLE app; CREATE TABLE ledger (id bigserial PRIMARY KEY, token bigint);
    CREATE TABLE accounts (id int PRIMARY KEY, balance bigint NOT NULL); CREATE TABLE plain (LIKE accounts INCLUDING ALL)";
const ACCOUNTS: u64 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Kill(What),
    Freeze(What),
    Cut,
}

const FAULTS: [Fault; 8] = [
    Fault::Kill(What::Both),
    Fault::Freeze(What::Both),
    Fault::Cut,
    Fault::Freeze(What::Postgres),
    Fault::Kill(What::Engine),
    Fault::Kill(What::Postgres),
    Fault::Freeze(What::Engine),
    Fault::Cut,
];

#[derive(Default)]
struct Load {
    tokens: Cell<u64>,
    acknowledged: RefCell<BTreeSet<u64>>,
    over: Cell<bool>,
}

/// Every third transaction is a transfer. The lower account comes first, so transfers do not deadlock.
fn transfer(token: u64) -> Option<[u64; 2]> {
    token
        .is_multiple_of(3)
        .then_some([token % (ACCOUNTS / 2), ACCOUNTS / 2 + token / 7 % (ACCOUNTS / 2)])
}

impl Load {
    async fn write(&self, client: &mut Raw) {
        let token = self.tokens.replace(self.tokens.get() + 1);
        let insert = format!("INSERT INTO ledger (token) VALUES ({token})");
        let steps = match transfer(token) {
            Some([from, to]) => {
                let add = |id, sign| {
                    format!(
                        "Q WITH p AS (UPDATE plain SET balance = balance {sign} 1 WHERE id = {id}) UPDATE accounts SET balance = balance {sign} 1 WHERE id = {id}"
                    )
                };
                let commit = if token.is_multiple_of(2) {
                    "Q COMMIT"
                } else {
                    "P COMMIT|B|E|S"
                };
                vec![
                    "Q BEGIN".to_owned(),
                    add(from, '-'),
                    add(to, '+'),
                    format!("Q {insert}"),
                    commit.to_owned(),
                ]
            }
            None if token % 3 == 1 => vec![format!("Q {insert} RETURNING id")],
            None => vec![format!("Pa {insert} RETURNING id|Ba|E|CSa|S")],
        };
        for step in steps {
            let answer = client.run(&step).await;
            assert!(
                client.error.is_empty() && !answer.ends_with("closed") && !answer.contains("N01000"),
                "{step}: {answer} {}",
                client.error
            );
        }
        self.acknowledged.borrow_mut().insert(token);
    }

    async fn client(&self, mut client: Raw) {
        while !self.over.get() {
            self.write(&mut client).await;
        }
    }

    /// Each acknowledged transaction is there once. Returns all that are.
    async fn check(&self, client: &mut Raw, acknowledged: &BTreeSet<u64>) -> BTreeSet<u64> {
        let tokens = client.value("SELECT string_agg(token::text, ' ') FROM ledger").await;
        let mut found = BTreeSet::new();
        for token in tokens.split(' ') {
            assert!(found.insert(token.parse().unwrap()), "{token} is doubled");
        }
        assert_eq!(acknowledged.difference(&found).next(), None, "lost");
        found
    }
}

/// A process may have ended meanwhile.
pub(crate) fn signal(pid: i64, signal: Signal) {
    let sent = kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), signal);
    assert!(matches!(sent, Ok(()) | Err(rustix::io::Errno::SRCH)));
}

impl Cluster {
    pub(crate) async fn processes(&self, node: &str, what: What) -> Vec<i64> {
        let children = self
            .value(
                node,
                "SELECT string_agg(pid::text, ' ') FROM pg_stat_activity WHERE pid <> pg_backend_pid()",
            )
            .await
            .unwrap();
        let server = self
            .node(node)
            .postgres_pid
            .into_iter()
            .chain(children.split(' ').map(|pid| pid.parse().unwrap()));
        let daemon = self.node(node).engine_pid.filter(|_| what != What::Postgres);
        daemon
            .into_iter()
            .chain(server.filter(|_| what != What::Engine))
            .map(i64::from)
            .collect()
    }

    async fn connect(&self, port: u16) -> Raw {
        self.until("a client is taken", async || Raw::try_connect(port, &[]).await.ok())
            .await
    }
}

/// Returns the time from the fault until a write that began after it was acknowledged.
async fn round(cluster: &mut Cluster, network: &Network, load: &Load, port: u16, fault: Fault) -> Duration {
    let [writer, a, b] = &cluster.by_role().await;
    let keeps_daemon = matches!(fault, Fault::Cut | Fault::Freeze(_) | Fault::Kill(What::Postgres));
    let (mut probe, mut clients) = (cluster.connect(port).await, Vec::new());
    let answered = &Cell::new(0);
    let last = cluster.port(if keeps_daemon { writer } else { a });
    for (n, port) in (1..).zip([port, port, port, cluster.port(a), cluster.port(b), last]) {
        let client = load.client(cluster.connect(port).await);
        clients.push(client.map(move |()| answered.update(|count| count + u8::from(n <= 5))));
    }
    load.over.set(false);
    let disturb = async {
        let busy = load.tokens.get() + 150;
        cluster
            .until("the load runs", async || (load.tokens.get() > busy).then_some(()))
            .await;
        let processes = match fault {
            Fault::Kill(what) | Fault::Freeze(what) => cluster.processes(writer, what).await,
            Fault::Cut => Vec::new(),
        };
        let (all, began) = (
            |sent| processes.iter().for_each(|pid| signal(*pid, sent)),
            Instant::now(),
        );
        match fault {
            Fault::Kill(_) => all(Signal::KILL),
            Fault::Freeze(_) => all(Signal::STOP),
            Fault::Cut => network.part(writer, &[a.clone(), b.clone()]),
        }
        // It comes after the writer has stopped, so that the next one takes it.
        let is_over = async || (cluster.status(a).await["writer"]["node"] != **writer).then_some(());
        cluster.until("the writer is missed", is_over).await;
        load.write(&mut probe).await;
        let (took, acknowledged) = (began.elapsed(), load.acknowledged.borrow().clone());
        // The old writer is still away.
        load.check(&mut probe, &acknowledged).await;
        load.over.set(true);
        // No commit in doubt waits for it. Only the client of its own endpoint does.
        cluster
            .until("the clients have their answers", async || {
                (answered.get() == 5).then_some(())
            })
            .await;
        match fault {
            Fault::Kill(what) => {
                cluster.kill(writer, what).await;
                cluster.start_again(writer, what).await;
            }
            Fault::Freeze(_) => all(Signal::CONT),
            Fault::Cut => network.heal(),
        }
        took
    };
    tokio::join!(join_all(clients), disturb).1
}

#[tokio::test]
async fn a_lost_writer_loses_nothing_doubles_nothing_and_fails_no_client() {
    // Beside other tests a second of silence means nothing.
    let (rounds, after) = std::env::var("SYNAPSE_FAULT_ROUNDS").map_or((4, 4), |rounds| (rounds.parse().unwrap(), 1));
    let after = format!("failover-after = '{after}s'");
    let mut cluster = start_with(&THREE, &format!("wait-timeout = '3m', {after}")).await;
    cluster.ddl(BANK).await;
    cluster
        .sql(
            "n1",
            "SELECT synapse.set_conflict_policy('accounts', 'counter(balance)')",
        )
        .await;
    cluster
        .sql(
            "n1",
            &format!(
                "INSERT INTO accounts SELECT generate_series(0, {ACCOUNTS} - 1), 0; INSERT INTO plain TABLE accounts"
            ),
        )
        .await;
    // It reaches a writer that is cut off from its peers, too.
    let links = cluster
        .names()
        .into_iter()
        .flat_map(|node| [".1:", ".2:"].map(|host| cluster.node(&node).link.replace(".1:", host)));
    let (_endpoint, port) = cluster.standalone(&links.collect::<Vec<_>>(), &after).await;
    let network = Network::of(&mut cluster).await;
    let (load, mut times) = (Load::default(), Vec::new());
    for fault in FAULTS.into_iter().cycle().take(rounds) {
        cluster.settle().await;
        // The figure is that of a single failure. Those that follow each other back off.
        for node in cluster.names().iter().filter(|_| rounds > FAULTS.len()) {
            let is_calm = async || cluster.status(node).await["writer"]["failover_after_seconds"] == 1.0;
            cluster.until("calm", async || is_calm().await.then_some(())).await;
        }
        let took = round(&mut cluster, &network, &load, port, fault).await;
        cluster.until_ready().await;
        cluster.equal(&["ledger", "accounts", "plain"]).await;
        let (mut client, acknowledged) = (cluster.connect(port).await, load.acknowledged.borrow().clone());
        assert!(load.check(&mut client, &acknowledged).await == acknowledged);
        let change = |id, [from, to]: [u64; 2]| i64::from(to == id) - i64::from(from == id);
        let balance = |id| {
            acknowledged
                .iter()
                .filter_map(|token| transfer(*token))
                .map(|it| change(id, it))
                .sum::<i64>()
                .to_string()
        };
        for table in ["accounts", "plain"] {
            let balances = client
                .value(&format!(
                    "SELECT string_agg(balance::text, ' ' ORDER BY id) FROM {table}"
                ))
                .await;
            assert_eq!(
                balances,
                (0..ACCOUNTS).map(balance).collect::<Vec<_>>().join(" "),
                "{table}"
            );
        }
        println!("{fault:?}: {took:.2?} without writes");
        times.push(took);
    }
    times.sort();
    let (p50, longest, mut void) = (times[times.len() / 2], times[times.len() - 1], 0);
    for node in cluster.names() {
        void += cluster.number(&node, "SELECT count(*) FROM synapse.voided").await;
    }
    println!(
        "{} transactions, {void} void and repeated; p50 {p50:.2?}, longest {longest:.2?}",
        load.tokens.get()
    );
}

#[tokio::test]
async fn the_status_says_that_a_server_is_frozen() {
    let cluster = start_with(&[Server::Own], "").await;
    let [node] = &cluster.by_role().await;
    let processes = cluster.processes(node, What::Postgres).await;
    processes.iter().for_each(|pid| signal(*pid, Signal::STOP));
    cluster.until_problem(node, "whether its processes are stopped").await;
    processes.iter().for_each(|pid| signal(*pid, Signal::CONT));
}
