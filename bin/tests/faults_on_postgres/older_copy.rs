//! Servers that come back from an older copy, or as another server: a snapshot of a disk or of a whole machine, or a
//! standby that lagged behind. What they lack is on their peers, and what they write would be taken for it.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{Cluster, MIXED, What};

async fn filled() -> Cluster {
    let cluster = Cluster::start(&MIXED).await;
    cluster.ddl("CREATE TABLE t (id int PRIMARY KEY)").await;
    cluster.sql("n2", "INSERT INTO t VALUES (1)").await;
    cluster.equal(&["t"]).await;
    cluster
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").args([from, to]).status().unwrap();
    assert!(copied.success(), "{}", from.display());
}

/// Copies directories of n2 while its server or the whole node is down. Then n2 writes a row, and n1 gets it. The copies
/// take the place of the directories.
async fn bring_back(cluster: &mut Cluster, dirs: &[PathBuf], down: What) {
    let copies: Vec<PathBuf> = dirs.iter().map(|dir| dir.with_extension("copy")).collect();
    cluster.stop("n2", down).await;
    dirs.iter().zip(&copies).for_each(|(dir, kept)| copy(dir, kept));
    cluster.start_again("n2", down).await;
    cluster.until_ready().await;
    cluster.sql("n2", "INSERT INTO t VALUES (2)").await;
    cluster.equal(&["t"]).await;
    cluster.stop("n2", down).await;
    for (dir, kept) in dirs.iter().zip(&copies) {
        std::fs::remove_dir_all(dir).unwrap();
        std::fs::rename(kept, dir).unwrap();
    }
}

async fn refused(cluster: &Cluster, expected: &str) {
    let said = async || {
        let status = cluster.status("n2").await;
        let problems = status["problems"].to_string();
        (status["state"] == "stopped" && problems.contains(expected)).then_some(problems)
    };
    let problems = cluster.until("n2 is refused", said).await;
    assert!(problems.contains("synapsectl node join --from"), "{problems}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_restored_beside_its_daemon_is_refused() {
    let mut cluster = filled().await;
    let server = cluster.node("n2").data_dir.clone();
    bring_back(&mut cluster, &[server], What::Postgres).await;
    cluster.start_again("n2", What::Postgres).await;
    refused(&cluster, "restored from an older copy").await;
}

/// Nothing on the machine knows that it has gone back. Its peer does. Only one short transaction is missing, so the
/// server's WAL is soon longer than it was.
#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_is_restored_is_refused_and_can_be_copied_again() {
    let mut cluster = filled().await;
    let dirs = [cluster.node("n2").data_dir.clone(), cluster.data_dir("n2")];
    bring_back(&mut cluster, &dirs, What::Both).await;
    cluster.start_again("n2", What::Postgres).await;
    cluster
        .sql("n2", "INSERT INTO t SELECT generate_series(100, 9999)")
        .await;
    cluster.start_again("n2", What::Engine).await;
    refused(&cluster, "restored from an older copy").await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM t").await, 2);
    let join = ["node", "join", "--from", "n1", "--replace-local", "--confirm"];
    let joined = cluster.synapsectl("n2", &join);
    assert!(joined.status.success(), "{joined:?}");
    cluster.until_ready().await;
    cluster.sql("n2", "INSERT INTO t VALUES (3)").await;
    cluster.equal(&["t"]).await;
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM t").await, 3);
}

/// The daemon runs on, as it does when a tool for failover puts another server at its address. A recovery that ends begins a
/// new timeline, like a promotion.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_was_promoted_behind_the_daemon_is_refused() {
    let mut cluster = filled().await;
    let server = cluster.node("n2").data_dir.clone();
    bring_back(&mut cluster, std::slice::from_ref(&server), What::Postgres).await;
    std::fs::write(server.join("recovery.signal"), "").unwrap();
    let settings = server.join("postgresql.auto.conf");
    let before = std::fs::read_to_string(&settings).unwrap();
    std::fs::write(&settings, before + "restore_command = 'false'\nhot_standby = off\n").unwrap();
    cluster.start_again("n2", What::Postgres).await;
    refused(&cluster, "is on timeline 2, not 1").await;
}
