//! The owner's `pg_dump` is that of a plain database.

use tokio::process::Command;

use crate::cluster::Server;
use crate::one_node::OWNER;
use crate::start;

const APPLICATION: &str = "CREATE SCHEMA shop; CREATE TYPE shop.state AS ENUM ('new', 'paid');
    CREATE TABLE shop.orders (id int PRIMARY KEY, state shop.state); CREATE TABLE shop.items (id int PRIMARY KEY REFERENCES shop.orders);
    CREATE FUNCTION shop.open() RETURNS bigint LANGUAGE sql AS 'SELECT count(*) FROM shop.orders';
    CREATE VIEW shop.paid AS SELECT id FROM shop.orders WHERE state = 'paid'; GRANT SELECT ON shop.paid TO PUBLIC;
    INSERT INTO shop.orders VALUES (1, 'paid'); INSERT INTO shop.items VALUES (1)";

pub(crate) fn uri(port: u16, database: &str) -> String {
    format!("postgresql://app@127.0.0.1:{port}/{database}")
}

/// The output of a program that has nothing to complain of, without comments and the random key of `\restrict`.
pub(crate) async fn run(program: &str, arguments: &[&str]) -> String {
    let done = Command::new(Server::Own.bin().join(program))
        .args(arguments)
        .output()
        .await
        .unwrap();
    assert!(
        done.status.success() && done.stderr.is_empty(),
        "{arguments:?}: {}",
        String::from_utf8_lossy(&done.stderr)
    );
    let text = String::from_utf8(done.stdout).unwrap();
    Vec::from_iter(
        text.lines()
            .filter(|line| !line.is_empty() && !line.starts_with(['-', '\\'])),
    )
    .join("\n")
}

#[tokio::test]
async fn the_owner_dumps_on_every_port_and_restores_anywhere() {
    let cluster = start(&[Server::Own; 3], "").await;
    cluster.sql_all(OWNER).await;
    cluster.ddl("DROP TABLE t; REVOKE ALL ON SCHEMA public FROM app").await;
    cluster.sql_all("GRANT SELECT ON synapse.conflict_log TO app").await;
    let [_, peer, _] = &cluster.by_role().await;
    let (own_port, ports) = (cluster.node(peer).postgres_port, cluster.node("n1").endpoint_ports());
    let (plain, endpoint) = (uri(own_port, "plain"), uri(ports[0], "app"));
    cluster.create_plain(peer).await;
    for database in [&plain, &endpoint] {
        run(
            "psql",
            &[
                "-X",
                "-c",
                "SET client_min_messages = warning",
                "-c",
                APPLICATION,
                database,
            ],
        )
        .await;
    }
    let (wanted, folder) = (run("pg_dump", &[&plain]).await, cluster.dir().join("dump"));
    let folder = folder.to_str().unwrap();
    for port in [own_port, ports[0], ports[1]] {
        cluster.settle().await;
        assert_eq!(run("pg_dump", &[&uri(port, "app")]).await, wanted);
        run(
            "pg_dump",
            &["-j4", "-Fd", "-f", &format!("{folder}{port}"), &uri(port, "app")],
        )
        .await;
    }
    for database in [&plain, &endpoint] {
        run(
            "psql",
            &[
                "-X",
                "-c",
                "SET client_min_messages = warning; DROP SCHEMA shop CASCADE",
                database,
            ],
        )
        .await;
        run("pg_restore", &["-j2", "-d", database, &format!("{folder}{}", ports[1])]).await;
    }
    cluster.settle().await;
    for database in [plain, uri(own_port, "app")] {
        assert_eq!(run("pg_dump", &[&database]).await, wanted);
    }
}
