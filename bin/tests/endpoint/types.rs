//! Each node numbers its types by itself, and a driver keeps the numbers that it has looked up.

use tokio::process::Command;
use tokio_postgres::types::{FromSql, Kind, Type};
use tokio_postgres::{Client, NoTls};

use crate::cluster::{Cluster, What};
use crate::{THREE, has, start};

/// Each node begins at the same number, and takes another order. So a number of one type is that of another on the next node.
const TYPES: [&str; 3] = [
    "CREATE TYPE mood AS ENUM ('sad', 'glad'); CREATE TYPE day AS (moods mood[], n int)",
    "CREATE TYPE size AS ENUM ('s', 'm'); CREATE DOMAIN sizes AS size[]",
    "CREATE EXTENSION hstore",
];

async fn cluster() -> Cluster {
    let cluster = start(&THREE, "wait-timeout = '3m'").await;
    for (at, node) in cluster.names().iter().enumerate() {
        let align = "DO $$ BEGIN WHILE pg_nextoid('pg_type', 'oid', 'pg_type_oid_index') < 30000 LOOP END LOOP; END $$";
        let mut types = TYPES;
        types.rotate_left(at);
        cluster.sql_alone(node, &format!("{align}; {}", types.join("; "))).await;
    }
    let count = "SELECT count(*) FROM pg_type WHERE oid >= 16384 AND typnamespace::regnamespace::text !~ '^pg_'";
    for node in cluster.names() {
        let (start, end) = (format!("{node},"), format!(",{}", cluster.number(&node, count).await));
        for endpoint in cluster.names() {
            let knows = async || {
                let nodes = cluster.console(&endpoint, "SHOW NODES").await;
                let mut rows = nodes.split(['(', ')']);
                rows.any(|row| row.starts_with(&start) && row.ends_with(&end))
                    .then_some(())
            };
            cluster.until("the endpoint knows the types", knows).await;
        }
    }
    cluster
}

/// The binary form of any value.
#[derive(Debug, PartialEq)]
struct Binary(Vec<u8>);

impl FromSql<'_> for Binary {
    fn from_sql(_: &Type, raw: &[u8]) -> Result<Self, Box<dyn std::error::Error + Sync + Send>> {
        Ok(Binary(raw.to_vec()))
    }

    fn accepts(_: &Type) -> bool {
        true
    }
}

async fn connect(port: u16) -> Client {
    let address = format!("postgresql://app@127.0.0.1:{port}/app");
    let (client, connection) = tokio_postgres::connect(&address, NoTls).await.unwrap();
    tokio::spawn(connection);
    client
}

async fn type_of(client: &Client, name: &str) -> Type {
    let statement = client.prepare(&format!("SELECT NULL::{name}")).await.unwrap();
    statement.columns()[0].type_().clone()
}

/// This driver looks a number up when a description has it for the first time.
#[tokio::test]
async fn a_driver_that_asks_by_number_keeps_its_types_and_learns_new_ones() {
    let mut cluster = cluster().await;
    let [writer, a, b] = &cluster.by_role().await;
    let (client, fresh) = (connect(cluster.port(b)).await, connect(cluster.port(b)).await);
    let read = "SELECT ARRAY[ROW('{glad}', 7)::day], ROW('sad'::mood, repeat('x', 100000))";
    let read = client.prepare(read).await.unwrap();
    let values = async || {
        let row = client.query_one(&read, &[]).await.unwrap();
        [0, 1].map(|at| row.get::<_, Binary>(at))
    };
    let (before, days) = (values().await, type_of(&client, "day[]").await);
    has(&cluster.ctl(b, &["writer", "move", "--to", a]).await, "exit 0");
    assert!(values().await == before);
    assert_eq!(type_of(&client, "day[]").await, days);
    let size = type_of(&client, "size").await;
    assert_eq!(size.kind(), &Kind::Enum(vec!["s".into(), "m".into()]));

    // A session that knew no numbers sees those of its node, as pg_dump must.
    let number = "SELECT oid FROM pg_type WHERE typname = 'mood'";
    let seen: u32 = fresh.query_one(number, &[]).await.unwrap().get(0);
    assert_eq!(Some(seen.to_string()), cluster.value(a, number).await);
    assert_ne!(Some(seen.to_string()), cluster.value(writer, number).await);

    // The node that it comes from can no longer be asked.
    has(&cluster.ctl(b, &["writer", "move", "--to", b]).await, "exit 0");
    cluster.kill(a, What::Both).await;
    assert!(values().await == before);
    assert_eq!(type_of(&client, "size").await, size);
    assert_eq!(type_of(&client, "sizes[]").await.name(), "_sizes");
}

/// These look their types up by name, once.
#[tokio::test]
async fn psycopg_and_django_read_and_write_their_types_on_each_writer() {
    let cluster = cluster().await;
    let [writer, a, b] = &cluster.by_role().await;
    let done = Command::new("python3")
        .env("PYTHONPATH", "../.servers/python")
        .args(["tests/endpoint/own_types.py", &cluster.port(a).to_string()])
        .arg(env!("CARGO_BIN_EXE_synapsectl"))
        .arg(&cluster.node(a).config)
        .args([a, b, writer])
        .output()
        .await
        .unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
}
