//! The releases that have cells. Their own programs make all that the new ones have to open: placement, stored parts,
//! restore points, tokens, the audit log and the schema `synapse`.

use std::io::Cursor;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::pin::pin;

use futures_util::SinkExt;
use synapse_engine_sandbox::PgBin;
use tokio::process::Command;
use tokio_postgres::SimpleQueryMessage;

use crate::cluster::{Cluster, Server};
use crate::load::{self, Load};
use crate::release::{Release, UPGRADED, choose};

const FIRST: Release = Release::new("14336823", "0.2.0");
const LAST: Release = Release::new("e65a94c1", "0.3.0");
/// Each cell has nodes of both versions for most of the test.
const ORDER: [&str; 6] = ["b1", "n1", "n2", "b2", "b3", "n3"];
const ARCHIVERS: [&str; 2] = ["n2", "b1"];
const TABLES: &str = "CREATE TABLE kinds (kind text PRIMARY KEY);
    CREATE TABLE orders (customer int, id bigserial, kind text REFERENCES kinds, PRIMARY KEY (customer, id),
                         request uuid UNIQUE);
    CREATE TABLE visits (customer int, id bigserial, at timestamptz DEFAULT now(), PRIMARY KEY (customer, id))";
const CUSTOMERS: i64 = 16;
const ORDERS: &str = "SELECT concat_ws(' ', count(*), count(DISTINCT id)) FROM orders JOIN kinds USING (kind)";
const IDS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM orders";

fn upgraded(name: &str) -> PathBuf {
    Path::new(UPGRADED).with_file_name(name)
}

/// All that a program prints, as an error if it fails.
async fn run(program: &Path, arguments: &[&str]) -> Result<String, String> {
    let done = Command::new(program).args(arguments).output().await.unwrap();
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    if done.status.success() { Ok(said) } else { Err(said) }
}

impl Cluster {
    /// Repeats a command until it succeeds: a daemon that has just started refuses some for a moment.
    async fn command(&self, synapsectl: &Path, node: &str, line: &str) -> String {
        let config = ["--config", self.node(node).config.to_str().unwrap()];
        let arguments = Vec::from_iter(line.split(' ').chain(config));
        let attempt = async || {
            run(synapsectl, &arguments)
                .await
                .inspect_err(|said| println!("{said}"))
                .ok()
        };
        self.until(line, attempt).await
    }

    /// Runs statements through a node's endpoint. Returns the first value of their rows.
    async fn through(&self, node: &str, sql: &str) -> Option<String> {
        let client = load::connect(&self.node(node).endpoint_ports()[..1]).await.unwrap();
        let answer = client.simple_query(sql).await;
        let answer = answer.unwrap_or_else(|error| panic!("{node}: {error:?}\nin: {sql}"));
        answer.iter().find_map(|message| {
            let SimpleQueryMessage::Row(row) = message else {
                return None;
            };
            row.get(0).map(str::to_owned)
        })
    }

    /// One statement gives each customer an order, of a new kind.
    async fn order(&self, node: &str, orders: &mut i64) {
        let kind = format!("'kind {orders}'");
        self.through(node, &format!("INSERT INTO kinds VALUES ({kind})")).await;
        let rows = Vec::from_iter((1..=CUSTOMERS).map(|customer| format!("({customer}, {kind})"))).join(", ");
        self.through(node, &format!("INSERT INTO orders (customer, kind) VALUES {rows}"))
            .await;
        *orders += CUSTOMERS;
        assert_eq!(
            self.through(node, ORDERS).await,
            Some(format!("{orders} {orders}")),
            "{node}"
        );
    }

    /// One `COPY` has a row for each customer. Returns how many times their default has given.
    async fn copy_visits(&self, node: &str) -> i64 {
        let client = load::connect(&self.node(node).endpoint_ports()[..1]).await.unwrap();
        client.batch_execute("DELETE FROM visits").await.unwrap();
        let lines = String::from_iter((1..=CUSTOMERS).map(|customer| format!("{customer}\n")));
        let mut sink = pin!(client.copy_in("COPY visits (customer) FROM STDIN").await.unwrap());
        sink.send(Cursor::new(lines)).await.unwrap();
        assert_eq!(sink.finish().await.unwrap(), CUSTOMERS.unsigned_abs(), "{node}");
        let times = client.query_one("SELECT count(DISTINCT at) FROM visits", &[]).await;
        times.unwrap().get(0)
    }

    /// Moves the shards of these customers, and checks that their orders have arrived.
    async fn move_customers(&self, synapsectl: &Path, customers: &str, cell: &str, node: &str) {
        let shards = format!(
            "SELECT string_agg(DISTINCT synapse.shard_of(k)::text, ',') FROM unnest('{{{customers}}}'::int[]) k"
        );
        let shards = self.value("n1", &shards).await.unwrap();
        self.command(synapsectl, "n1", &format!("shard move {shards} --to {cell} --confirm"))
            .await;
        let arrived = format!(
            "SELECT string_agg(customer::text, ',' ORDER BY customer) FROM (SELECT DISTINCT customer FROM orders) o \
              WHERE customer IN ({customers})"
        );
        self.until_value(node, &arrived, customers).await;
    }

    async fn archive(&mut self, release: Release, node: &str) {
        self.add_store(node).await;
        let (dsn, config) = (&self.node(node).dsn, self.node(node).config.to_str().unwrap());
        let prepare = ["prepare", "--admin-dsn", dsn, "--config", config];
        run(&release.program("synapsed"), &prepare).await.unwrap();
        self.command(&release.program("synapsectl"), node, "backup take").await;
    }
}

/// Two cells of three nodes with sharded tables, a reference table and an archive each.
async fn two_cells(release: Release) -> Cluster {
    let keys = "wait-timeout = '3m', failover-after = '1m'";
    let (mut cluster, synapsectl) = (
        release.start(Some(keys.to_owned())).await,
        release.program("synapsectl"),
    );
    for (node, server) in [("b1", Server::Eighteen), ("b2", Server::Own), ("b3", Server::Own)] {
        choose(cluster.dir(), node, &release.program("synapsed"));
        let (cell, server) = ("b".parse().unwrap(), PgBin::All(server.bin()));
        cluster
            .sandbox_mut()
            .add_to(cell, node, &server, &|_| {})
            .await
            .unwrap();
    }
    cluster.until_mode("replicate").await;
    for node in ARCHIVERS {
        cluster.archive(release, node).await;
    }
    cluster
        .command(&synapsectl, "n1", "cell add b --capacity 0 --confirm")
        .await;
    let distribute = "SELECT synapse.reference_table('kinds'), synapse.shard_table('orders', 'customer'), \
                             synapse.shard_table('visits', 'customer'), synapse.shard_table('paid', 'id')";
    cluster
        .through("n1", &format!("{TABLES}; {}; {distribute}", load::TABLE))
        .await;
    cluster
}

/// Has the released programs store one thing of each kind. Returns the number of orders, and an application that writes.
async fn fill(cluster: &Cluster, release: Release) -> (i64, Load) {
    let (old, mut orders) = (release.program("synapsectl"), 0);
    cluster.order("n1", &mut orders).await;
    cluster.command(&old, "n1", "shard move 0-127 --to b --confirm").await;
    // Every other statement commits in both cells.
    let load = Load::start(cluster, |id| format!("({id}), (-{id})"));
    load.goes_on(cluster).await;
    cluster.command(&old, "n1", "backup point released").await;
    cluster.command(&old, "n1", "token create dashboard --scope read").await;
    (orders, load)
}

#[tokio::test]
async fn two_cells_of_14336823_keep_what_they_have_stored() {
    let mut cluster = two_cells(FIRST).await;
    // This node's OIDs run ahead of all others.
    let skip = "SELECT pg_nextoid('pg_type', 'oid', 'pg_type_oid_index') FROM generate_series(1, 9000)";
    cluster.sql("b2", skip).await;
    cluster.through("n1", "CREATE TYPE older AS ENUM ('a')").await;
    let (orders, load) = fill(&cluster, FIRST).await;
    let paid = load.stop().await;
    FIRST.upgrade_all(&mut cluster).await;
    for node in ORDER {
        // No schema change has come since.
        let of_key = "SELECT count(*) FROM pg_trigger WHERE starts_with(tgname, 'synapse_shard_key_')";
        let is_checked = async || (cluster.number(node, of_key).await > 0).then_some(());
        cluster.until("a unique key gets its triggers", is_checked).await;
    }
    all_is_kept(&cluster, orders, async || paid).await;
    only_older_types_differ(&cluster).await;
}

#[tokio::test]
async fn two_cells_of_e65a94c1_are_upgraded_under_load_and_keep_what_they_have_stored() {
    let mut cluster = two_cells(LAST).await;
    let (mut orders, load) = fill(&cluster, LAST).await;
    for (at, node) in ORDER.into_iter().enumerate() {
        cluster.settle().await;
        let stored = cluster.value(node, IDS).await;
        let goes_on = async |cluster: &Cluster| load.goes_on(cluster).await;
        LAST.upgrade(&mut cluster, node, goes_on).await;
        assert_eq!(cluster.value(node, IDS).await, stored, "{node}");
        for through in [node, ORDER[(at + 1) % ORDER.len()]] {
            cluster.order(through, &mut orders).await;
            assert_eq!(cluster.copy_visits(through).await, 1, "{through}");
        }
        cluster
            .through(node, &format!("ALTER TABLE orders ADD {node} int DEFAULT 1"))
            .await;
        if node == "b2" {
            let old = LAST.program("synapsectl");
            cluster.move_customers(&old, "1,2,3", "b", "b3").await;
        }
    }
    all_is_kept(&cluster, orders, async || load.stop().await).await;
    // It has had one writer.
    cluster.sandbox().record().write_on_first_nodes().await.unwrap();
    let refused = cluster.try_sql("n2", "DELETE FROM kinds").await.unwrap_err();
    assert!(refused.to_string().contains("not the writer"), "{refused}");
}

/// `paid` ends the application, and returns how many of its statements were acknowledged.
async fn all_is_kept(cluster: &Cluster, mut orders: i64, paid: impl AsyncFnOnce() -> i64) {
    let new = upgraded("synapsectl");
    cluster.move_customers(&new, "1,2,3", "main", "n3").await;
    cluster.order("b1", &mut orders).await;
    assert_eq!(cluster.copy_visits("b1").await, 1);
    let paid = format!("{} 0", 2 * paid().await);
    let sums = cluster
        .through("n1", "SELECT concat_ws(' ', count(*), sum(id)) FROM paid")
        .await;
    assert_eq!(sums, Some(paid));
    for node in ["n1", "b1"] {
        assert!(cluster.number(node, "SELECT count(*) FROM paid").await > 0, "{node}");
        cluster.command(&new, node, "verify").await;
    }
    cluster.command(&new, "n1", "cell verify").await;
    what_the_release_has_stored_opens(cluster).await;
}

async fn only_older_types_differ(cluster: &Cluster) {
    cluster.through("n1", "CREATE TYPE newer AS ENUM ('a')").await;
    let oid = "SELECT to_regtype('newer')::oid";
    let common = cluster.through("n1", oid).await.unwrap();
    for node in ORDER {
        cluster.until_value(node, oid, &common).await;
    }
    let is_told = async || {
        let status = cluster.status("n1").await;
        let [warnings, notes] = ["warnings", "notes"].map(|it| status[it].to_string());
        (warnings.contains("wrong values: public.older; hint: replace") && notes.contains("public.orders"))
            .then_some(())
    };
    cluster.until("status names the older types", is_told).await;
}

async fn what_the_release_has_stored_opens(cluster: &Cluster) {
    let synapsectl = upgraded("synapsectl");
    cluster.command(&synapsectl, "n1", "audit verify").await;
    for (line, wanted) in [
        ("token list", "dashboard"),
        ("audit list --what api.token", "dashboard"),
    ] {
        let said = cluster.command(&synapsectl, "b1", line).await;
        assert!(said.contains(wanted), "{line}: {said}");
    }
    cluster.command(&synapsectl, "b1", "backup point upgraded").await;
    for node in ARCHIVERS {
        let (store, data) = (cluster.store(node), cluster.dir().join(format!("restored-{node}")));
        // Root restores only into a directory of the servers' user.
        let owner = cluster.node(node).data_dir.metadata().unwrap();
        std::fs::DirBuilder::new().mode(0o700).create(&data).unwrap();
        std::os::unix::fs::chown(&data, Some(owner.uid()), Some(owner.gid())).unwrap();
        let points = run(&upgraded("wal-archive"), &["points", "--store", &store])
            .await
            .unwrap();
        assert!(points.contains("released") && points.contains("upgraded"), "{points}");
        let restore = [
            "--store",
            &store,
            "--pgdata",
            data.to_str().unwrap(),
            "--target-point",
            "released",
        ];
        run(&upgraded("pitr-restore"), &restore).await.unwrap();
    }
}
