//! `pgbench` as an application that must not notice what happens to the cluster.

use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use super::{Cluster, Server};

/// What it needs. The nodes write to the same rows.
pub(crate) const TABLES: &str = "
    CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL DEFAULT 0);
    CREATE TABLE history (id bigserial PRIMARY KEY, account int NOT NULL, node text NOT NULL, at timestamptz NOT NULL DEFAULT now());";
/// Their names.
pub(crate) const NAMES: [&str; 2] = ["accounts", "history"];
/// Its first rows, to be written on one node.
pub(crate) const ROWS: &str = "INSERT INTO accounts SELECT generate_series(1, 1000)";

/// Transactions a second, of both clients together. The machine is busy with other things, too.
const RATE: &str = "20";

/// `pgbench` on one node. It runs until it is told to stop, or until a transaction fails.
pub(crate) struct Pgbench {
    node: String,
    child: Child,
    said: PathBuf,
}

impl Pgbench {
    pub(crate) fn start(cluster: &Cluster, node: &str) -> Pgbench {
        let script = cluster.dir().join(format!("{node}.pgbench"));
        let text = format!(
            "\\set id random(1, 1000)\nBEGIN;\nUPDATE accounts SET balance = balance + 1 WHERE id = :id;\n\
             INSERT INTO history (account, node) VALUES (:id, '{node}');\nCOMMIT;\n"
        );
        fs::write(&script, text).unwrap();
        let said = cluster.dir().join(format!("{node}.said"));
        let child = Command::new(Server::Own.bin().join("pgbench"))
            .args(["--no-vacuum", "--client=2", "--time=3600", "--rate", RATE, "--file"])
            .arg(script)
            .arg(&cluster.node(node).dsn)
            .stdout(Stdio::null())
            .stderr(fs::File::create(&said).unwrap())
            .spawn()
            .unwrap();
        Pgbench {
            node: node.to_owned(),
            child,
            said,
        }
    }

    /// Starts it on each of these nodes.
    pub(crate) fn on(cluster: &Cluster, nodes: &[&str]) -> Vec<Pgbench> {
        nodes.iter().map(|node| Pgbench::start(cluster, node)).collect()
    }

    /// Stops it. No transaction may have failed.
    pub(crate) fn stop(mut self) {
        let ended = self.child.try_wait().unwrap();
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        let said = fs::read_to_string(&self.said).unwrap();
        assert!(
            ended.is_none() && !said.contains("error"),
            "{}: {ended:?}\n{said}",
            self.node
        );
    }
}

impl Drop for Pgbench {
    fn drop(&mut self) {
        // It may have ended. Then there is nothing to do.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Cluster {
    /// Waits until `pgbench` has committed more on each of these nodes.
    pub(crate) async fn pgbench_goes_on(&self, nodes: &[&str]) {
        let mut waits = Vec::new();
        for node in nodes {
            let count = format!("SELECT count(*) FROM history WHERE node = '{node}'");
            let before = self.number(node, &count).await;
            waits.push((node, format!("SELECT ({count}) > {before} + 20")));
        }
        for (node, more) in waits {
            self.until_value(node, &more, "t").await;
        }
    }
}
