//! Real applications and their migration tools, in several cells.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::process::Command;

use super::{bank, start_cells};
use crate::applications::{TOOLS, shell};
use crate::cluster::{Cluster, Server};
use crate::has;

/// One of each tool. Its second migration changes the table, or its rows.
const TABLES: [&str; 4] = ["shop_product", "project", "authors", "\"Guests\""];

#[tokio::test]
async fn four_tools_migrate_two_cells() {
    let cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let mut client = cluster.client("n1").await;
    for (tool, table) in TOOLS.iter().zip(TABLES) {
        tool.run(&cluster, cluster.port("b1"), tool.commands[0]).await;
        let referred =
            format!("SELECT confrelid FROM pg_constraint WHERE conrelid = '{table}'::regclass AND contype = 'f'");
        let kinds = format!(
            "SELECT synapse.reference_table(oid) FROM pg_class WHERE oid = '{table}'::regclass OR oid IN ({referred})"
        );
        client.value(&kinds).await;
        client.value(tool.write).await;
        tool.run(&cluster, cluster.port("b1"), tool.commands[1]).await;
        assert!(cluster.number("b1", &format!("SELECT count(*) FROM {table}")).await > 0);
    }
    let last = "SELECT count(to_regclass(it)) FROM unnest('{shop_review, milestone, articles, \"\\\"Bookings\\\"\"}'::text[]) AS it";
    assert_eq!(cluster.number("b1", last).await, 4);
    has(&cluster.ctl("b1", &["schema", "diff"]).await, "equal: yes");
    has(&cluster.ctl("b1", &["cell", "verify"]).await, "exit 0");
}

/// The application of `docs/develop/django-shards.md`, on one database.
struct Tracker(String);

impl Tracker {
    fn command(&self, release: &str, arguments: &str) -> Command {
        let mut command = shell("tenants", &format!("exec python3 run.py {arguments}"));
        command
            .env("DATABASE_URL", &self.0)
            .env("RELEASE", release)
            .kill_on_drop(true);
        command
    }

    async fn run(&self, release: &str, arguments: &str) -> String {
        let done = self.command(release, arguments).output().await.unwrap();
        assert!(done.status.success(), "{arguments}: {done:?}");
        String::from_utf8(done.stdout).unwrap()
    }
}

/// As the manual says for any new node.
async fn copy_schema(cluster: &Cluster) {
    let mut dump = Command::new(Server::Own.bin().join("pg_dump"));
    let dump = dump.args(["--schema-only", "--exclude-table=t", &cluster.node("n1").dsn]);
    let dump = String::from_utf8(dump.output().await.unwrap().stdout).unwrap();
    let statements = dump.lines().filter(|line| !line.starts_with('\\'));
    cluster.sql("b1", &Vec::from_iter(statements).join("\n")).await;
}

#[tokio::test]
async fn a_django_application_works_through_cell_add_and_a_migration_as_on_one_server() {
    let cluster = start_cells(&[Server::Own], &[Server::Own], "failover-after = '1m'").await;
    cluster.create_plain("n1").await;
    let [sharded, plain] = [(cluster.port("n1"), "app"), (cluster.node("n1").postgres_port, "plain")]
        .map(|(port, database)| Tracker(format!("postgresql://app@127.0.0.1:{port}/{database}")));
    let on_both = async |release, arguments| {
        let (ours, wanted) = tokio::join!(sharded.run(release, arguments), plain.run(release, arguments));
        assert_eq!(ours, wanted, "{arguments}");
    };
    on_both("1", "migrate").await;
    on_both("1", "work --seed 1 --rounds 40").await;

    let mut work = sharded.command("1", "work --seed 2");
    let mut work = work.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let (mut output, mut said) = (BufReader::new(work.stdout.take().unwrap()), String::new());
    output.read_line(&mut said).await.unwrap();
    copy_schema(&cluster).await;
    cluster
        .cell_client("b1")
        .await
        .value("CREATE TABLE t (id bigint PRIMARY KEY, v int)")
        .await;
    has(&cluster.ctl("n1", &["cell", "add", "b", "--confirm"]).await, "exit 0");
    has(&cluster.ctl("n1", &["shard", "rebalance", "--confirm"]).await, "exit 0");
    has(&cluster.ctl("n1", &["shard", "pause"]).await, "exit 0");
    on_both("2", "migrate").await;
    drop(work.stdin.take());
    output.read_to_string(&mut said).await.unwrap();
    assert!(work.wait().await.unwrap().success(), "{said}");

    let result: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
    let same = format!("work --seed 2 --pause 0 --rounds {}", result["rounds"]);
    assert_eq!(plain.run("1", &same).await.lines().last(), said.lines().last());
    on_both("2", "work --seed 3 --rounds 40").await;
    on_both("2", "dump").await;
    let served = "SELECT bit_count(serves) FROM synapse.placement";
    assert!((100..156).contains(&cluster.number("b1", served).await));
    has(&cluster.ctl("b1", &["cell", "verify"]).await, "exit 0");
}
