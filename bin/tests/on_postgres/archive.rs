//! A daemon that archives its server's WAL.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use serde_json::json;
use synapse_wal_types::Lsn;

use crate::cluster::{Cluster, Server, What};

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_archives_its_servers_wal_and_says_how_far() {
    let mut cluster = Cluster::start(&[Server::Own; 2]).await;
    let home = tempfile::tempdir_in("/tmp").unwrap();
    let store = home.path().join("store");
    std::fs::create_dir(&store).unwrap();
    std::fs::set_permissions(home.path(), std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::set_permissions(&store, std::fs::Permissions::from_mode(0o777)).unwrap();
    let section = format!("[archive]\nstore = \"{}\"\n", store.display());
    cluster.reconfigure("n1", |config| format!("{config}\n{section}")).await;
    cluster.until_ready().await;
    cluster
        .ddl("CREATE TABLE a (id int PRIMARY KEY); INSERT INTO a VALUES (1)")
        .await;
    let end = cluster.value("n1", "SELECT pg_current_wal_flush_lsn()").await.unwrap();
    let end: Lsn = end.parse().unwrap();
    let archived = async || {
        let status = cluster.status("n1").await;
        let durable: Lsn = status["archive"]["durable_lsn"].as_str()?.parse().unwrap();
        (durable >= end).then_some(())
    };
    cluster.until("n1 has archived its WAL", archived).await;
    assert!(store.join("archive.json").exists());
    assert_eq!(cluster.status("n2").await["archive"], serde_json::Value::Null);
    let metrics = cluster.get("n1", "/metrics").await.unwrap().text;
    assert!(metrics.contains("synapse_archive_gaps 0"), "{metrics}");
    the_lag_grows_while_the_store_is_down(&mut cluster, &store).await;
}

async fn the_lag_grows_while_the_store_is_down(cluster: &mut Cluster, store: &Path) {
    std::fs::rename(store, store.with_extension("away")).unwrap();
    std::fs::write(store, "no directory").unwrap();
    cluster.sql("n1", "INSERT INTO a VALUES (2)").await;
    cluster.until_status("n1", "problems", "cannot archive WAL").await;
    let position = "SELECT pg_current_wal_flush_lsn() - '0/0'";
    let before = cluster.number("n1", position).await;
    for _ in 0..2 {
        let switch = "SELECT pg_create_restore_point('some WAL'); SELECT pg_switch_wal()";
        cluster.sql("n1", switch).await;
    }
    let written = cluster.number("n1", position).await - before;
    assert!(written >= 1 << 20, "{written}");
    until_lag(cluster, written as f64).await;
    let status = cluster.synapsectl("n1", &["status"]);
    assert!(
        String::from_utf8_lossy(&status.stdout).contains("MB behind, WAL retained"),
        "{status:?}"
    );

    // This daemon has never heard from the store how far it is.
    cluster.stop("n1", What::Engine).await;
    cluster.start_again("n1", What::Engine).await;
    until_lag(cluster, written as f64).await;
}

/// Waits until the archive lags by so many bytes at least, and its slot retains them.
async fn until_lag(cluster: &Cluster, least: f64) {
    let is_shown = async || {
        let lag = cluster.metric("n1", "synapse_archive_lag_bytes", "").await;
        let retained = cluster.metric("n1", "synapse_archive_slot_retained_bytes", "").await;
        (least..=retained).contains(&lag).then_some(())
    };
    cluster
        .until("the metrics show the WAL that is not archived", is_shown)
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_daemon_takes_backups_with_a_role_that_it_has_prepared_and_prunes_them() {
    let mut cluster = Cluster::start(&[Server::Eighteen]).await;
    assert_eq!(cluster.post("n1", "/v1/backup", json!({})).await.status, 409);
    let store = tempfile::tempdir_in("/tmp").unwrap();
    std::fs::set_permissions(store.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
    let section = format!(
        "[archive]\nstore = \"{}\"\nkeep-window = \"1ms\"\n",
        store.path().display()
    );
    cluster.reconfigure("n1", |config| format!("{config}\n{section}")).await;
    let take = |full: &[&str]| cluster.synapsectl("n1", &[&["backup", "take"], full].concat());

    let refused = take(&[]);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(
        String::from_utf8_lossy(&refused.stdout).contains("GRANT"),
        "{refused:?}"
    );
    assert_eq!(cluster.metric("n1", "synapse_backup_failed", "").await, 1.0);
    assert!(
        cluster
            .metric("n1", "synapse_backup_age_seconds", "")
            .await
            .is_infinite()
    );

    let node = cluster.node("n1");
    let mut prepare = Command::new(env!("CARGO_BIN_EXE_synapsed"));
    prepare
        .args(["prepare", "--admin-dsn", &node.dsn, "--config"])
        .arg(&node.config);
    assert!(prepare.status().unwrap().success());
    for full in [&[][..], &[], &["--full"]] {
        let taken = take(full);
        assert!(taken.status.success(), "{taken:?}");
    }
    let listed = cluster.get("n1", "/v1/backups").await.unwrap().json();
    let kinds = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|backup| (backup["parent"].is_null(), backup["until"].is_string()));
    assert_eq!(kinds.collect::<Vec<_>>(), [(false, true), (true, true)], "{listed}");
    assert_eq!(cluster.metric("n1", "synapse_backup_failed", "").await, 0.0);
    assert!(cluster.metric("n1", "synapse_backup_age_seconds", "").await.is_finite());
    losses_are_noticed(&cluster, store.path()).await;
}

async fn losses_are_noticed(cluster: &Cluster, store: &Path) {
    let take = || cluster.synapsectl("n1", &["backup", "take"]);
    // Files of the backups get lost. None counts any more, and the next one builds on none.
    let mut find = Command::new("find");
    assert!(
        find.arg(store)
            .args(["-name", "*.pack", "-delete"])
            .status()
            .unwrap()
            .success()
    );
    cluster.get("n1", "/v1/backups").await.unwrap();
    assert!(
        cluster
            .metric("n1", "synapse_backup_age_seconds", "")
            .await
            .is_infinite()
    );
    assert!(take().status.success());

    // WAL gets lost while the receiver goes on.
    let switch = "SELECT pg_create_restore_point('some WAL'); SELECT pg_walfile_name(pg_switch_wal())";
    let mut segments = Vec::new();
    for _ in 0..3 {
        let name = cluster.value("n1", switch).await.unwrap();
        segments.push(store.join(format!("wal/00000001/{name}.zst")));
    }
    cluster
        .until("they are archived", async || {
            segments.iter().all(|file| file.exists()).then_some(())
        })
        .await;
    std::fs::remove_file(&segments[1]).unwrap();
    let gaps = async || {
        cluster.get("n1", "/v1/backups").await.unwrap();
        cluster.metric("n1", "synapse_archive_gaps", "").await
    };
    assert_eq!(gaps().await, 1.0);

    // The WAL behind a backup that is kept for good is not missed.
    for backup in std::fs::read_dir(store.join("base")).unwrap() {
        std::fs::write(backup.unwrap().path().join("kept.txt"), "release").unwrap();
    }
    assert!(take().status.success());
    assert_eq!(gaps().await, 0.0);
}
