//! Django, Alembic, Knex and Sequelize run their histories with their own commands, while the other nodes write.

use std::cell::Cell;
use std::path::Path;

use futures_util::future::join_all;
use tokio::process::Command;

use crate::cluster::{Cluster, Server};
use crate::start;

/// A directory of `tests/applications`, the commands for its first migration and for the rest, and a write that fits both.
struct Tool {
    directory: &'static str,
    commands: [&'static str; 2],
    write: &'static str,
}

const TOOLS: [Tool; 4] = [
    Tool {
        directory: "django",
        commands: ["python3 manage.py migrate shop 0001", "python3 manage.py migrate"],
        write: "INSERT INTO shop_product (sku, name, price, stock) VALUES (left(md5(random()::text), 16), 'A thing', 1, 1)",
    },
    Tool {
        directory: "sqlalchemy",
        commands: [
            "python3 -m alembic -x node=n1 upgrade 0001",
            "python3 -m alembic -x node=n1 upgrade head",
        ],
        write: "INSERT INTO project (name, tickets_made) VALUES (gen_random_uuid(), 0)",
    },
    Tool {
        directory: "knex",
        commands: ["$NODE_PATH/.bin/knex migrate:up", "$NODE_PATH/.bin/knex migrate:latest"],
        write: "INSERT INTO authors (email) VALUES (gen_random_uuid())",
    },
    Tool {
        directory: "sequelize",
        commands: [
            "$NODE_PATH/.bin/sequelize db:migrate --url $URL --to 1-guests.js",
            "$NODE_PATH/.bin/sequelize db:migrate --url $URL",
        ],
        write: r#"INSERT INTO "Guests" (name) VALUES (gen_random_uuid())"#,
    },
];

impl Tool {
    async fn command(&self, cluster: &Cluster, node: &str, line: &str) {
        let root = Path::new(env!("CARGO_MANIFEST_DIR"));
        let dsn = cluster.node(node).dsn.replace("user=postgres", "user=app");
        let mut command = Command::new("sh");
        command
            .args(["-c", line])
            .current_dir(root.join("tests/applications").join(self.directory))
            .env(
                "PYTHONPATH",
                format!("{0}/../.servers/python:{0}/tests/applications", root.display()),
            )
            .env("PYTHONDONTWRITEBYTECODE", "1")
            .env("NODE_PATH", root.join("../.servers/node/node_modules"))
            .env(
                "URL",
                format!("postgres://app@127.0.0.1:{}/app", cluster.node(node).postgres_port),
            )
            .envs(["N1", "N2", "N3"].map(|name| (name, &dsn)));
        let done = command.output().await.unwrap();
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        assert!(done.status.success(), "{line}: {said}\n{}", cluster.report().await);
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
