//! Accounts in several cells, and clients that transfer between them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;

use super::shop::connect;
use crate::cluster::Cluster;
use crate::has;

pub(super) const SCHEMA: &str = "
    CREATE TABLE accounts (k int PRIMARY KEY, balance int NOT NULL DEFAULT 0, notes text);
    ALTER TABLE accounts ALTER notes SET STORAGE EXTERNAL;
    CREATE TABLE entries (k int REFERENCES accounts INITIALLY DEFERRED, transfer int, amount int, id bigserial,
                          PRIMARY KEY (k, transfer));
    CREATE TABLE tenants (name text, id int GENERATED ALWAYS AS IDENTITY PRIMARY KEY);
    CREATE TABLE \"values\" (\"the key\" uuid PRIMARY KEY DEFAULT gen_random_uuid(), n int);
    CREATE TABLE numbers (n serial, k serial PRIMARY KEY);
    CREATE TABLE drafts (k int PRIMARY KEY, step int);
    CREATE FUNCTION draft() RETURNS trigger LANGUAGE plpgsql
        AS $$ BEGIN NEW.k := NEW.k + NEW.step; IF NEW.k IS NULL THEN RETURN NULL; END IF; RETURN NEW; END $$;
    CREATE TRIGGER draft BEFORE INSERT ON drafts FOR EACH ROW EXECUTE FUNCTION draft();
    CREATE TABLE jobs (id int PRIMARY KEY);
    CREATE FUNCTION set_tenant(name text) RETURNS text LANGUAGE sql AS $$ SELECT set_config('app.tenant', name, true) $$";
const SHARD: &str = "SELECT synapse.shard_table('accounts', 'k'), synapse.shard_table('entries', 'k'),
    synapse.shard_table('tenants', 'id'), synapse.shard_table('values', 'the key'), synapse.shard_table('drafts', 'k'),
    synapse.shard_table('numbers', 'k')";
/// An update sends no notes, so a stored part lacks them.
pub(super) const ROWS: &str = "INSERT INTO accounts SELECT k, 0, repeat('n', 3000) FROM generate_series(1, 9) AS k";
pub(super) const PREPARED: &str = "SELECT count(*) FROM synapse.distributed_transactions";
const LEFT_OVER: &str = "SELECT (SELECT count(*) FROM pg_prepared_xacts) + (SELECT count(*) FROM synapse.parts)
    + (SELECT count(*) FROM synapse.commits) + (SELECT count(*) FROM pg_auth_members WHERE roleid = 'app'::regrole)";
const UNBALANCED: &str = "SELECT count(*) FROM accounts a
    WHERE (balance, length(notes)) IS DISTINCT FROM ((SELECT coalesce(sum(amount), 0) FROM entries WHERE k = a.k), 3000)";
const CLIENTS: u32 = 4;
const PACE: Duration = Duration::from_millis(40);

/// The second cell gets the keys 1, 4 and 7, and a third one 3, 6 and 9. `nodes` has one of each cell.
pub(super) async fn open(cluster: &Cluster, nodes: &[&str]) {
    for node in &nodes[1..] {
        cluster.add_cell(node).await;
    }
    cluster.client("n1").await.value(&format!("{SCHEMA}; {SHARD}")).await;
    cluster.cell_client("n1").await.value(ROWS).await;
    for (node, first) in nodes[1..].iter().zip([1, 3]) {
        let shards =
            format!("SELECT string_agg(synapse.shard_of(k)::text, ',') FROM generate_series({first}, 9, 3) AS k");
        let shards = cluster.value("n1", &shards).await.unwrap();
        has(&cluster.shard_move("n1", &shards, &node[..1]).await, "exit 0");
    }
}

/// The statements of a transfer of 1, up to its commit.
pub(super) fn transfer(number: u32, from: u32, to: u32) -> Vec<String> {
    let book = |(k, amount)| {
        [
            format!("UPDATE accounts SET balance = balance + {amount} WHERE k = {k}"),
            format!("INSERT INTO entries VALUES ({k}, {number}, {amount})"),
        ]
    };
    let books = [(from, -1), (to, 1)].into_iter().flat_map(book);
    ["BEGIN".to_owned()].into_iter().chain(books).collect()
}

/// What clients were told of each transfer: `None` is "unknown".
pub(super) type Told = BTreeMap<u32, Option<bool>>;

pub(super) struct Load {
    clients: JoinSet<Told>,
    stop: Arc<AtomicBool>,
    commits: Arc<AtomicU32>,
}

impl Load {
    /// The clients lock their accounts in any order. They leave the accounts 1 and 2 alone.
    pub(super) fn start(ports: &[u16]) -> Self {
        let (mut clients, stop, commits) = (JoinSet::new(), Arc::default(), Arc::default());
        for client in 1..=CLIENTS {
            clients.spawn(write(client, ports.to_vec(), Arc::clone(&stop), Arc::clone(&commits)));
        }
        Load { clients, stop, commits }
    }

    pub(super) async fn goes_on(&mut self, cluster: &Cluster) {
        let wanted = self.commits.load(SeqCst) + 10 * CLIENTS;
        let more = async || (self.commits.load(SeqCst) >= wanted).then_some(());
        tokio::select! {
            Some(ended) = self.clients.join_next() => panic!("{ended:?}\n{}", cluster.report().await),
            () = cluster.until("the transfers go on", more) => {}
        }
    }

    pub(super) async fn stop(self) -> Told {
        self.stop.store(true, SeqCst);
        self.clients.join_all().await.into_iter().flatten().collect()
    }
}

async fn write(client: u32, ports: Vec<u16>, stop: Arc<AtomicBool>, commits: Arc<AtomicU32>) -> Told {
    let (mut random, mut told, mut session) = (StdRng::seed_from_u64(client.into()), Told::new(), None);
    let mut pace = tokio::time::interval(PACE);
    pace.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    for number in (client * 1_000_000..).take_while(|_| !stop.load(SeqCst)) {
        pace.tick().await;
        if session.as_ref().is_none_or(tokio_postgres::Client::is_closed) {
            session = connect(ports[random.random_range(..ports.len())], "app", "app")
                .await
                .ok();
        }
        let Some(session) = &session else { continue };
        let (from, step, mut is_sent) = (random.random_range(0..7), random.random_range(1..7), false);
        let attempt = async {
            for sql in transfer(number, 3 + from, 3 + (from + step) % 7) {
                session.batch_execute(&sql).await?;
            }
            is_sent = true;
            session.batch_execute("COMMIT").await
        };
        let Err(error) = attempt.await else {
            commits.fetch_add(1, SeqCst);
            told.insert(number, Some(true));
            continue;
        };
        let class = error.code().map_or("08", |it| &it.code()[..2]);
        assert!(matches!(class, "08" | "40" | "57"), "{error:?}");
        told.insert(number, (!is_sent || class == "40").then_some(false));
        session.batch_execute("ROLLBACK").await.ok();
    }
    told
}

/// The other cells may not have settled yet.
pub(super) async fn verify_own_cell(cluster: &Cluster, node: &str) {
    let cell = cluster.value(node, "SELECT synapse.own_cell()").await.unwrap();
    has(&cluster.ctl(node, &["verify", "--cell", &cell]).await, "exit 0");
}

/// No transfer is half there, each is there as its client was told, and nothing of a commit is left on any node.
pub(super) async fn audit(cluster: &Cluster, cells: &[&[&str]], told: &Told) {
    let mut entries = BTreeMap::<u32, u32>::new();
    for nodes in cells {
        for node in *nodes {
            cluster.until_value(node, LEFT_OVER, "0").await;
            cluster
                .until_value(node, "SELECT count(stage) FROM synapse.placement", "0")
                .await;
            assert_eq!(cluster.number(node, UNBALANCED).await, 0, "{node}");
        }
        if nodes.len() > 1 {
            verify_own_cell(cluster, nodes[0]).await;
        }
        let session = cluster.session(nodes[0]).await;
        for row in session.query("SELECT transfer::oid FROM entries", &[]).await.unwrap() {
            *entries.entry(row.get(0)).or_default() += 1;
        }
    }
    let is_wrong = |(number, told): &(&u32, &Option<bool>)| match entries.remove(number) {
        None => **told == Some(true),
        Some(count) => count != 2 || **told == Some(false),
    };
    assert_eq!(Vec::from_iter(told.iter().filter(is_wrong)), []);
    assert_eq!(entries, BTreeMap::new());
    let count = |wanted| told.values().filter(|it| **it == wanted).count();
    println!(
        "{} transfers have committed, {} have failed, {} were unknown",
        count(Some(true)),
        count(Some(false)),
        count(None)
    );
}
