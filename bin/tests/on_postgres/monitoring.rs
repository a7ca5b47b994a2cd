//! What monitoring sees: the second address, and a log without false alarms.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::cluster::{Cluster, Server, What};

const MONITORING: [&str; 8] = [
    "GET /",
    "GET /check/reader-port",
    "GET /check/writer",
    "GET /check/writer-port",
    "GET /healthz",
    "GET /metrics",
    "GET /readyz",
    "GET /v1/status",
];

fn ask(address: SocketAddr, request: &str, token: &str) -> String {
    let mut socket = TcpStream::connect(address).unwrap();
    write!(
        socket,
        "{request} HTTP/1.1\r\nHost: n1\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n\r\n"
    )
    .unwrap();
    let mut answer = String::new();
    socket.read_to_string(&mut answer).unwrap();
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn the_second_address_serves_monitoring_only_and_shows_no_row() {
    let mut cluster = Cluster::start(&[Server::Own; 2]).await;
    let address = cluster.node("n1").api.replace("http://127.0.0.1", "127.0.0.2");
    let listen = format!("[api]\nmetrics-listen = \"{address}\"\n");
    cluster
        .reconfigure("n1", |config| config.replace("[api]\n", &listen))
        .await;
    cluster.until_ready().await;
    let (address, token) = (
        address.parse().unwrap(),
        std::fs::read_to_string(&cluster.node("n1").token_file).unwrap(),
    );

    // The name that the second address accepts below is a foreign one for the API, even with the token.
    let api: SocketAddr = cluster.node("n1").api.replace("http://", "").parse().unwrap();
    for request in ["GET /v1/conflicts", "POST /v1/apply/retry", "GET /v1/none"] {
        let refused = ask(api, request, token.trim());
        assert!(
            refused.starts_with("HTTP/1.1 403") && refused.contains("use localhost"),
            "{refused}"
        );
    }

    // More silent clients than it serves at a time do not keep others out for good.
    let _silent: Vec<_> = (0..150).map(|_| TcpStream::connect(address).unwrap()).collect();
    let document = cluster.get("n1", "/v1/openapi.json").await.unwrap().json();
    let mut served = Vec::new();
    for (path, methods) in document["paths"].as_object().unwrap() {
        for method in methods.as_object().unwrap().keys() {
            let request = format!("{} {path}", method.to_uppercase());
            if !ask(address, &request, token.trim()).starts_with("HTTP/1.1 404") {
                served.push(request);
            }
        }
    }
    served.sort();
    assert_eq!(served, MONITORING);
    assert!(ask(address, "GET /check/writer-port", "").starts_with("HTTP/1.1 503"));

    // The server quotes the value that it refuses.
    cluster.sql_alone("n1", "CREATE TYPE mood AS ENUM ()").await;
    cluster
        .sql_alone("n2", "CREATE TYPE mood AS ENUM ('secret value')")
        .await;
    cluster.sql_all("CREATE TABLE t (id text PRIMARY KEY, a mood)").await;
    cluster
        .sql("n2", "INSERT INTO t VALUES ('secret key', 'secret value')")
        .await;
    let stopped = cluster
        .until_peer("n1", "n2", "stopped", |peer| peer["state"] == "stopped")
        .await;
    assert!(stopped.to_string().contains("secret"), "{stopped}");
    let all: String = served.iter().map(|request| ask(address, request, "")).collect();
    assert!(
        all.contains("cannot apply a transaction of n2") && all.contains("synapse_problems 1"),
        "{all}"
    );
    assert!(!all.contains("secret"), "{all}");
    let told = cluster
        .until_peer("n2", "n1", "it is blocked", |peer| peer["problems"][0].is_string())
        .await;
    assert!(!told.to_string().contains("secret"), "{told}");
    cluster
        .until_peer("n2", "n1", "it lacks WAL of n2", |peer| {
            peer["lacks_bytes"]["n2"].as_u64() > Some(0)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_restart_of_the_server_logs_no_error() {
    let mut cluster = Cluster::start(&[Server::Own, Server::Eighteen]).await;
    cluster.ddl("CREATE TABLE t (id serial PRIMARY KEY)").await;
    let health = |cluster: &Cluster, node| cluster.synapsectl(node, &["health"]).status.code();
    for (node, other) in [("n1", "n2"), ("n2", "n1")] {
        cluster.stop(node, What::Postgres).await;
        cluster.sql(other, "INSERT INTO t DEFAULT VALUES").await;
        cluster
            .until("it is unhealthy", async || {
                (health(&cluster, node) == Some(1)).then_some(())
            })
            .await;
        assert_eq!(health(&cluster, other), Some(0));
        cluster.start_again(node, What::Postgres).await;
        cluster.until_ready().await;
        cluster.equal(&["t"]).await;
        let log = std::fs::read_to_string(&cluster.node(node).log).unwrap();
        assert!(!log.contains("ERROR"), "{log}");
    }
}
