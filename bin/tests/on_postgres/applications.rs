//! Applications written with an ORM. They run their own migrations, as `docs/reference/manual-migrations.md`
//! describes, and then a load on three nodes at once.

use std::path::Path;
use std::process::Command;

use crate::cluster::{Cluster, Server};

async fn run(directory: &str, versions: &str, tables: &[&str]) {
    let mut cluster = Cluster::start_manual(&[Server::Own; 3]).await;
    for node in cluster.names() {
        let exclude = format!("[replication]\nexclude = [\"public.{versions}\"]\n");
        cluster
            .reconfigure(&node, |config| format!("{config}\n{exclude}"))
            .await;
    }
    cluster.until_ready().await;
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let packages = root.join("../.servers/python").canonicalize();
    let mut command = Command::new("python3");
    command
        .arg(root.join("tests/applications").join(directory).join("run.py"))
        .env(
            "PYTHONPATH",
            packages.expect("`.ci/prerequisites test` installs what the applications are made of"),
        )
        .env("PYTHONDONTWRITEBYTECODE", "1")
        .env("SYNAPSECTL", env!("CARGO_BIN_EXE_synapsectl"))
        .env("SYNAPSE_API", &cluster.node("n1").api)
        .env("SYNAPSE_TOKEN_FILE", &cluster.node("n1").token_file);
    for node in cluster.names() {
        command.env(node.to_uppercase(), &cluster.node(&node).dsn);
    }
    let done = tokio::task::spawn_blocking(move || command.output())
        .await
        .unwrap()
        .unwrap();
    assert!(
        done.status.success(),
        "{}{}\n{}",
        String::from_utf8_lossy(&done.stdout),
        String::from_utf8_lossy(&done.stderr),
        cluster.report().await
    );
    cluster.equal(tables).await;
}

#[tokio::test]
async fn a_shop_made_with_django_migrates_and_sells_on_three_nodes() {
    run(
        "django",
        "django_migrations",
        &["shop_product", "shop_order", "django_content_type", "auth_permission"],
    )
    .await;
}

#[tokio::test]
async fn a_tracker_made_with_sqlalchemy_migrates_and_works_on_three_nodes() {
    run("sqlalchemy", "alembic_version", &["project", "ticket"]).await;
}
