//! Applications behind one address.
#![cfg(test)]

mod agents;
#[path = "../applications/tools.rs"]
mod applications;
mod audit;
mod cells;
#[path = "../cluster/mod.rs"]
#[expect(dead_code, unused_imports, reason = "other tests use the rest of it")]
mod cluster;
mod crowded;
mod dumps;
mod hba;
mod key_changes;
mod load;
mod login;
mod majors;
mod moves;
#[path = "../faults_on_postgres/network.rs"]
#[expect(dead_code, reason = "other tests use the rest of it")]
mod network;
mod one_node;
mod one_writer;
mod only_here;
mod overlaps;
mod own_statements;
mod prepared;
mod presets;
mod protocol;
mod quorum;
mod raw;
mod read_laws;
mod readers;
mod rounds;
mod sequences;
mod server_settings;
mod sessions;
mod state;
mod tls;
mod tokens;
mod turns;
mod twin;
mod types;
mod unlogged;
mod unwell;
mod void;

use tokio::process::{Child, Command};

use cluster::{Cluster, Programs, Server, Writers};
use raw::Raw;

const THREE: [Server; 3] = [Server::Own, Server::Eighteen, Server::Major("14")];
/// PostgreSQL 14 begins with other rights on `public`.
const APP: &str =
    "CREATE ROLE app LOGIN; GRANT ALL ON SCHEMA public TO app; INSERT INTO synapse.trusted_owners VALUES ('app')";

/// A cluster with endpoints and a table `t` of the role `app`. Its writer stays, however busy the machine is.
async fn start(servers: &[Server], keys: &str) -> Cluster {
    start_with(servers, format!("failover-after = '1m', {keys}").trim_end_matches(", ")).await
}

async fn start_with(servers: &[Server], keys: &str) -> Cluster {
    start_for(None, servers, keys).await
}

/// As [`start_with`], for tests that also write on the own ports of other nodes than the writer.
async fn start_many(servers: &[Server], keys: &str) -> Cluster {
    start_for(Some(Writers::Many), servers, keys).await
}

async fn start_for(writers: Option<Writers>, servers: &[Server], keys: &str) -> Cluster {
    let programs = Programs {
        servers: (1..)
            .zip(servers)
            .map(|(n, server)| (format!("n{n}"), server.bin()))
            .collect(),
        synapsed: cluster::daemon(),
        schema_changes: None,
        endpoint: Some(keys.to_owned()),
        writers,
    };
    let cluster = Cluster::start_with(servers, |_| programs).await;
    cluster.until_mode("replicate").await;
    cluster.sql_all(APP).await;
    cluster
        .ddl("SET ROLE app; CREATE TABLE t (id bigint PRIMARY KEY, v int)")
        .await;
    cluster
}

#[track_caller]
fn has(text: &str, wanted: &str) {
    assert!(text.contains(wanted), "{wanted:?} is not in: {text}");
}

impl Cluster {
    fn port(&self, node: &str) -> u16 {
        self.node(node).endpoint_ports()[0]
    }

    /// A client of the writer port.
    async fn client(&self, node: &str) -> Raw {
        Raw::connect(self.port(node), &[]).await
    }

    async fn console(&self, node: &str, command: &str) -> String {
        Raw::connect(self.port(node), &[("user", "postgres"), ("database", "pgbouncer")])
            .await
            .query(command)
            .await
    }

    async fn until_console(&self, node: &str, command: &str, wanted: &str) {
        self.until(wanted, async || {
            self.console(node, command).await.contains(wanted).then_some(())
        })
        .await;
    }

    /// Waits until every node can write, and one does. That one comes first.
    async fn by_role<const N: usize>(&self) -> [String; N] {
        let look = async || {
            let (nodes, mut names) = (
                self.get("n1", "/v1/writer").await.ok()?.json()["nodes"].take(),
                self.names(),
            );
            names.sort_by_key(|name| nodes[name]["writes"] != true);
            let are_fit = names
                .iter()
                .all(|name| nodes[name].is_object() && nodes[name]["unfit"].is_null());
            (are_fit && nodes[&names[0]]["writes"] == true).then(|| names.try_into().unwrap())
        };
        self.until("all nodes are fit, and one writes", look).await
    }

    async fn until_waiting(&self, node: &str, event: &str) {
        self.until_value(
            node,
            &format!("SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND wait_event = '{event}'"),
            "1",
        )
        .await;
    }

    /// The exit code and all output. Clients of the test go on meanwhile.
    fn ctl(&self, node: &str, arguments: &[&str]) -> impl Future<Output = String> + use<> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_synapsectl"));
        command
            .args(arguments)
            .arg("--config")
            .arg(&self.node(node).config)
            .kill_on_drop(true);
        async move {
            let done = command.output().await.unwrap();
            format!(
                "exit {}: {}",
                done.status.code().unwrap(),
                String::from_utf8_lossy(&[done.stdout, done.stderr].concat())
            )
        }
    }

    /// Starts an endpoint without a server. Returns it with its port.
    async fn standalone(&self, links: &[String], keys: &str) -> (Child, u16) {
        let (dir, port) = (self.dir().join("e1"), self.port("n1") + 2);
        let authority = self.dir().join("c/ca");
        has(
            &self
                .ctl("n1", &["cert", "adopt", "--ca-dir", authority.to_str().unwrap()])
                .await,
            "exit 0",
        );
        let token = self.ctl("n1", &["node", "add", "e1", "--quiet"]).await;
        let config = format!(
            "[node]\nname = 'e1'\ndata-dir = {dir:?}\n[cluster]\nname = 'sandbox'\njoin = {links:?}\n[endpoint]\nlisten = '127.0.0.1:{port}'\nauth = 'trust'\nquorum = 'durable'\nwait-timeout = '3m'\n{keys}"
        );
        std::fs::write(dir.with_extension("toml"), config).unwrap();
        let mut command = Command::new(cluster::daemon());
        command
            .args([
                "endpoint",
                "--token",
                token.strip_prefix("exit 0: ").expect(&token).trim(),
                "--config",
            ])
            .arg(dir.with_extension("toml"));
        let child = command.kill_on_drop(true).spawn().unwrap();
        self.until("the endpoint takes clients", async || {
            Raw::try_connect(port, &[]).await.ok()
        })
        .await;
        (child, port)
    }
}
