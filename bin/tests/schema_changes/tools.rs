//! Django, Alembic, Knex and Sequelize run their histories with their own commands, while the other nodes write.

use std::cell::Cell;

use futures_util::future::join_all;
use tokio::process::Command;

use crate::applications::{TOOLS, Tool};
use crate::cluster::{Cluster, Server};
use crate::start;

impl Tool {
    async fn command(&self, cluster: &Cluster, node: &str, line: &str) {
        self.run(cluster, cluster.node(node).postgres_port, line).await;
    }

    async fn migrate(&self, cluster: &Cluster, node: &str) {
        self.command(cluster, node, self.commands[0]).await;
        cluster.settle().await;
        let done = Cell::new(false);
        let write = async |other: String| {
            let (session, mut written) = (cluster.app(&other).await, 0);
            while !done.get() || written == 0 {
                // The pause only paces the load.
                match session
                    .batch_execute(&format!("SELECT pg_sleep(0.1); {}", self.write))
                    .await
                {
                    Ok(()) => written += 1,
                    Err(error) => assert!(error.code().is_some_and(|code| code.code() == "40001"), "{error:?}"),
                }
            }
        };
        let others = cluster.names().into_iter().filter(|other| other != node);
        tokio::join!(join_all(others.map(&write)), async {
            self.command(cluster, node, self.commands[1]).await;
            done.set(true);
        });
    }
}

pub(crate) async fn dump(cluster: &Cluster, node: &str, options: &[&str]) -> String {
    let mut command = Command::new(Server::Own.bin().join("pg_dump"));
    let done = command
        .args(options)
        .args(["--schema-only", &cluster.node(node).dsn])
        .output()
        .await
        .unwrap();
    assert!(done.status.success(), "{done:?}");
    let text = String::from_utf8(done.stdout).unwrap();
    // The key of \restrict is random.
    text.lines()
        .filter(|line| !line.starts_with('\\'))
        .collect::<Vec<_>>()
        .join("\n")
}

async fn dumps_are_equal(cluster: &Cluster) {
    cluster.all_equal().await;
    let first = dump(cluster, "n1", &["--schema=public"]).await;
    for table in ["shop_review", "milestone", "articles", "Bookings"] {
        crate::has(&first, table);
    }
    assert_eq!(first, dump(cluster, "n2", &["--schema=public"]).await);
    assert_eq!(first, dump(cluster, "n3", &["--schema=public"]).await);
}

#[tokio::test]
async fn four_tools_migrate_one_node_of_three() {
    let cluster = start(&[Server::Own; 3]).await;
    // Ordinary migrations need no trust.
    cluster.sql_all("DELETE FROM synapse.trusted_owners").await;
    for tool in &TOOLS {
        tool.migrate(&cluster, "n1").await;
        cluster.settle().await;
        // Its own table has travelled, so it finds nothing to do.
        tool.command(&cluster, "n2", tool.commands[1]).await;
    }
    dumps_are_equal(&cluster).await;
}

#[tokio::test]
async fn four_tools_migrate_different_nodes_at_once() {
    let cluster = start(&[Server::Own; 3]).await;
    join_all(
        TOOLS
            .iter()
            .zip(["n1", "n2", "n3", "n2"])
            .map(|(tool, node)| tool.migrate(&cluster, node)),
    )
    .await;
    dumps_are_equal(&cluster).await;
}
