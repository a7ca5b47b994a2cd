//! A cluster with the defaults, and an application with an ordinary role on it.

use tokio_postgres::{Client, NoTls};

use crate::cluster::{Cluster, Programs, Server};

const SERVERS: [Server; 3] = [Server::Own, Server::Eighteen, Server::Own];

/// Three nodes with these keys of `[endpoint]`, if any. The role `app` has made the `schema`.
pub(crate) async fn start(endpoint: Option<&str>, schema: &str) -> Cluster {
    let servers = (1..).zip(SERVERS).map(|(n, server)| (format!("n{n}"), server.bin()));
    let programs = Programs {
        writers: Some(crate::cluster::Writers::Many),
        servers: servers.collect(),
        synapsed: crate::cluster::daemon(),
        schema_changes: None,
        endpoint: endpoint.map(str::to_owned),
    };
    let cluster = Cluster::start_with(&SERVERS, |_| programs).await;
    cluster.until_mode("replicate").await;
    cluster.sql_all("CREATE ROLE app LOGIN").await;
    cluster.sql("n1", "GRANT ALL ON SCHEMA public TO app").await;
    cluster.as_app("n1", schema).await;
    cluster.settle().await;
    cluster
}

impl Cluster {
    /// Runs statements on a node's own port.
    pub(crate) async fn as_app(&self, node: &str, sql: &str) {
        self.sql(node, &format!("SET SESSION AUTHORIZATION app; {sql}")).await;
    }

    /// A client of the writer port of a node's endpoint.
    pub(crate) async fn through(&self, node: &str) -> Client {
        let port = self.node(node).endpoint_ports()[0];
        let dsn = format!("host=127.0.0.1 port={port} user=app dbname=app");
        let connect = async || tokio_postgres::connect(&dsn, NoTls).await.ok();
        let (client, connection) = self.until("the endpoint takes clients", connect).await;
        tokio::spawn(connection);
        client
    }

    /// Waits until every node can write, and one does. That one comes first.
    pub(crate) async fn writer_first(&self) -> [String; 3] {
        let look = async || {
            let nodes = self.get("n1", "/v1/writer").await.ok()?.json()["nodes"].take();
            let mut names = self.names();
            names.sort_by_key(|name| nodes[name]["writes"] != true);
            let is_fit = |name: &String| nodes[name].is_object() && nodes[name]["unfit"].is_null();
            (names.iter().all(is_fit) && nodes[&names[0]]["writes"] == true).then(|| names.try_into().unwrap())
        };
        self.until("all nodes are fit, and one writes", look).await
    }
}
