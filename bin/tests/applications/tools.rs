//! Four migration tools, each with an application's history.

use std::path::Path;

use tokio::process::Command;

use crate::cluster::Cluster;

/// A directory of `tests/applications`, the commands for its first migration and for the rest, and a write that fits both.
pub(crate) struct Tool {
    directory: &'static str,
    pub(crate) commands: [&'static str; 2],
    pub(crate) write: &'static str,
}

pub(crate) const TOOLS: [Tool; 4] = [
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

/// A shell in a directory of `tests/applications`, with the libraries of Python and Node.
pub(crate) fn shell(directory: &str, line: &str) -> Command {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut command = Command::new("sh");
    command
        .args(["-c", line])
        .current_dir(root.join("tests/applications").join(directory))
        .env(
            "PYTHONPATH",
            format!("{0}/../.servers/python:{0}/tests/applications", root.display()),
        )
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("NODE_PATH", root.join("../.servers/node/node_modules"));
    command
}

impl Tool {
    /// Runs one of its commands as the role `app`, on a server's or an endpoint's port.
    pub(crate) async fn run(&self, cluster: &Cluster, port: u16, line: &str) {
        let dsn = format!("host=127.0.0.1 port={port} user=app dbname=app");
        let mut command = shell(self.directory, line);
        command
            .env("URL", format!("postgres://app@127.0.0.1:{port}/app"))
            .envs(["N1", "N2", "N3"].map(|name| (name, &dsn)));
        let done = command.output().await.unwrap();
        let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        assert!(done.status.success(), "{line}: {said}\n{}", cluster.report().await);
    }
}
