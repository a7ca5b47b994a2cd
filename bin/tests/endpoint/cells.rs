//! The law **cells are apart**: two cells share the metadata log, and nothing else.

mod agents;
mod alike;
mod applications;
mod away;
mod balance;
mod bank;
mod branches;
mod broadcasts;
mod children;
mod commits;
mod explicit_ids;
mod failures;
mod hba;
mod ids;
mod keys;
mod migrations;
mod moves;
mod order;
mod ordinary;
mod past;
mod places;
mod points;
mod queries;
mod references;
mod regions;
mod rights;
mod routes;
mod rows;
mod shop;
mod short;
mod statements;
mod tenants;
mod transactions;
mod triggers;
mod vectors;

use std::collections::BTreeSet;

use synapse_engine_sandbox::PgBin;

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::{has, start_with};

const MAIN: [&str; 3] = ["n1", "n2", "n3"];
const B: [&str; 3] = ["b1", "b2", "b3"];
const FAILS_OVER: &str = "wait-timeout = '3m', failover-after = '10s'";
const ROWS: &str = "SELECT string_agg(id::text, ' ' ORDER BY id) FROM t";

/// The nodes of `b` name all earlier nodes in `[cluster] join`, and those of `main` their own.
async fn start_cells(main: &[Server], b: &[Server], keys: &str) -> Cluster {
    with_cell_b(start_with(main, keys).await, b).await
}

async fn with_cell_b(mut cluster: Cluster, b: &[Server]) -> Cluster {
    for (node, server) in B.into_iter().zip(b) {
        cluster.add_to("b", node, *server).await;
    }
    cluster.until_mode("replicate").await;
    cluster.writer_of(&B[..b.len()]).await;
    cluster
}

/// Each cell has a table `t`.
async fn two_cells() -> Cluster {
    let cluster = start_cells(&[Server::Own; 3], &[Server::Own; 3], FAILS_OVER).await;
    cluster.cell_client("n1").await.value("INSERT INTO t VALUES (1)").await;
    let mut client = cluster.cell_client("b3").await;
    client.value("CREATE TABLE t (id bigint PRIMARY KEY, v int)").await;
    client.value("INSERT INTO t VALUES (-1)").await;
    cluster
}

impl Cluster {
    /// A client whose statements all go to the cell of this node.
    async fn cell_client(&self, node: &str) -> Raw {
        let cell = if MAIN.contains(&node) { "main" } else { &node[..1] };
        let connect = async || Raw::try_connect(self.port(node), &[("synapse.cell", cell)]).await.ok();
        self.until(&format!("{node} serves cell {cell}"), connect).await
    }

    async fn add_to(&mut self, cell: &str, node: &str, server: Server) {
        let (cell, server) = (cell.parse().unwrap(), PgBin::All(server.bin()));
        if let Err(error) = self.sandbox_mut().add_to(cell, node, &server, &|_| {}).await {
            panic!("{node} is not added: {error}\n{}", self.report().await);
        }
        self.sql_alone(node, crate::APP).await;
    }

    /// Gives the cell of this node the table `t`, which `main` has, and adds it. It gets no share of the shards.
    async fn add_cell(&self, node: &str) {
        let mut client = self.cell_client(node).await;
        client.value("CREATE TABLE t (id bigint PRIMARY KEY, v int)").await;
        has(
            &self
                .ctl("n1", &["cell", "add", &node[..1], "--capacity", "0", "--confirm"])
                .await,
            "exit 0",
        );
    }

    /// Waits until all these nodes can write, and one does. Returns that one, with its epoch.
    async fn writer_of(&self, nodes: &[&str]) -> (String, u64) {
        let look = async || {
            let all = self.get(nodes[0], "/v1/writer").await.ok()?.json()["nodes"].take();
            let is_fit = |node: &&str| all[*node].is_object() && all[*node]["unfit"].is_null();
            let writer = nodes.iter().find(|node| all[**node]["writes"] == true)?;
            let epoch = self.status(writer).await["writer"]["epoch"].as_u64()?;
            nodes.iter().all(is_fit).then(|| ((*writer).to_owned(), epoch))
        };
        self.until(&format!("one of {nodes:?} writes"), look).await
    }

    async fn until_rows(&self, nodes: &[&str], rows: &str) {
        for node in nodes {
            self.until_value(node, "SELECT to_regclass('t')", "t").await;
            self.until_value(node, ROWS, rows).await;
        }
    }

    /// The nodes whose transactions this one has a log for.
    fn journalled(&self, node: &str) -> BTreeSet<String> {
        let logs = std::fs::read_dir(self.data_dir(node).join("journal")).unwrap();
        let names = logs.map(|log| log.unwrap().file_name().into_string().unwrap());
        let nodes = self.names();
        names
            .filter_map(|name| nodes.iter().find(|node| name.starts_with(*node)).cloned())
            .collect()
    }
}

fn without<'a>(nodes: &[&'a str], gone: &str) -> Vec<&'a str> {
    nodes.iter().copied().filter(|node| *node != gone).collect()
}

#[tokio::test]
async fn each_cell_has_its_own_rows_writer_and_quorum_and_fails_over_alone() {
    let mut cluster = two_cells().await;
    cluster.until_rows(&MAIN, "1").await;
    cluster.until_rows(&B, "-1").await;
    let has_six_voters = async || {
        let log = cluster.get("b1", "/v1/raft").await.ok()?.json();
        (log["voters"].as_array()?.len() == 6).then_some(())
    };
    cluster.until("all nodes vote", has_six_voters).await;
    let list = cluster.ctl("n2", &["node", "list"]).await;
    let line = list.lines().find(|line| line.starts_with("b3")).expect(&list);
    assert!(line.split_whitespace().skip(3).eq(["5", "b"]), "{list}");
    has(&cluster.ctl("n1", &["node", "drain", "b1"]).await, "b1 is in cell b");
    has(
        &cluster.ctl("n1", &["node", "remove", "b1", "--confirm"]).await,
        "b1 is in cell b",
    );

    // Each cell loses its writer in turn. The other keeps its own, and its term.
    for (cell, other, id) in [(B, MAIN, -2), (MAIN, B, 2)] {
        let ((lost, epoch), stays) = (cluster.writer_of(&cell).await, cluster.writer_of(&other).await);
        cluster.kill(&lost, What::Both).await;
        let rest = without(&cell, &lost);
        let mut client = cluster.cell_client(rest[0]).await;
        client.value(&format!("INSERT INTO t VALUES ({id})")).await;
        assert!(cluster.writer_of(&rest).await.1 > epoch);
        cluster.start_again(&lost, What::Both).await;
        assert_eq!(cluster.writer_of(&other).await, stays);
    }
    cluster.until_rows(&MAIN, "1 2").await;
    cluster.until_rows(&B, "-2 -1").await;
    for cell in [MAIN, B] {
        for node in cell {
            assert!(cluster.journalled(node).iter().eq(cell), "{node}");
        }
        has(&cluster.ctl(cell[0], &["verify"]).await, "exit 0");
    }
    main_outlives_the_other_cell(cluster).await;
}

async fn main_outlives_the_other_cell(mut cluster: Cluster) {
    // With `main`, the writer of `b` has a majority of the metadata log. It has no quorum.
    let (last, _) = cluster.writer_of(&B).await;
    let mut client = cluster.cell_client(&last).await;
    for node in without(&B, &last) {
        cluster.kill(node, What::Engine).await;
    }
    let is_stuck = async || {
        let status = cluster.status(&last).await.to_string();
        (status.contains("has waited for a quorum") || status.contains("hears of no writer")).then_some(())
    };
    tokio::select! {
        answer = client.query("INSERT INTO t VALUES (-3)") => assert!(answer.starts_with('E'), "{answer}"),
        () = cluster.until("b takes no commit", is_stuck) => {}
    }
    cluster.cell_client("n1").await.value("INSERT INTO t VALUES (3)").await;
    cluster.until_status("n1", "warnings", "of cell b is down").await;

    // Without the votes of `b` it has to remove those nodes before it can fail over.
    cluster.kill(&last, What::Engine).await;
    let is_removed = async || {
        // Without a majority, only one of the nodes that remain may do it.
        for node in MAIN.into_iter().rev() {
            let members = cluster.get(node, "/v1/members").await.ok()?.json();
            if members["other_cells"] == serde_json::json!({}) {
                return Some(());
            }
            println!(
                "{}",
                cluster
                    .ctl(node, &["node", "remove", "b1", "b2", "b3", "--confirm"])
                    .await
            );
        }
        None
    };
    cluster.until("the nodes of b are removed", is_removed).await;
    let (lost, _) = cluster.writer_of(&MAIN).await;
    let has_three_voters = async || {
        let log = cluster.get("n1", "/v1/raft").await.ok()?.json();
        (log["voters"].as_array()?.len() == 3).then_some(())
    };
    cluster.until("only main votes", has_three_voters).await;
    cluster.kill(&lost, What::Both).await;
    let mut client = cluster.cell_client(without(&MAIN, &lost)[0]).await;
    client.value("INSERT INTO t VALUES (4)").await;
    assert_eq!(client.value(ROWS).await, "1 2 3 4");
}

#[tokio::test]
async fn a_changed_max_nodes_is_a_problem() {
    let mut cluster = start_with(&[Server::Own], "").await;
    cluster.writer_of(&["n1"]).await;
    cluster
        .reconfigure("n1", |it| format!("{it}\n[replication]\nmax-nodes = 32\n"))
        .await;
    cluster
        .until_status("n1", "problems", "is 32 here and 16 in the cluster")
        .await;
}
