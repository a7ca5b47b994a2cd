//! Files that the server replaces between the listing and the read.

use std::sync::Once;

use synapse_backup_base::{Kind, Options, Progress, take};
use synapse_wal_testing::Server;
use synapse_wal_xlog::Version;

use crate::restoring::{files, manifest, recover};
use crate::{archive, of_kind};

const REPLACED: [&str; 3] = ["pg_logical/replorigin_checkpoint", "postgresql.auto.conf", "rules.conf"];
/// The backup is still in these rows when it first reports progress, and the other files come after them.
const ROWS: &str = "DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT repeat('x', 1000) FROM generate_series(1, 20000)";
const GROW: &str = "SELECT pg_replication_origin_create('peer'); SELECT pg_replication_origin_advance('peer', '0/1');
    CHECKPOINT; ALTER SYSTEM SET work_mem = '12345kB';";
const SHRINK: &str = "SELECT pg_replication_origin_drop('peer'); CHECKPOINT; ALTER SYSTEM RESET work_mem;";

async fn a_backup_has_them_whole(version: Version, over_sql: bool) {
    let server = Server::start(version, 16);
    server.psql("ALTER SYSTEM SET lock_timeout = '1h'");
    server.append("rules.conf", "");
    let (kept, dsn) = (archive(&server).await, server.dsn().parse().unwrap());
    for (kind, change, work_mem) in [(Kind::Full, GROW, "12345kB"), (Kind::Incremental, SHRINK, "4MB")] {
        server.psql(ROWS);
        let once = Once::new();
        let meanwhile = |now| {
            if matches!(now, Progress::Copy { .. }) {
                once.call_once(|| {
                    server.psql(change);
                    // It was empty at first, and ends up longer than a frame.
                    server.append("rules.conf", &"# a rule\n".repeat(70_000));
                });
            }
        };
        let options = Options {
            over_sql,
            jobs: 1,
            ..of_kind(kind)
        };
        let report = take(&kept.archive, &dsn, &options, &meanwhile).await.unwrap();
        let restored = recover(&server, &kept.archive, report.id).await;
        assert_eq!(restored.value("SHOW work_mem"), work_mem);
        let stored = files(&kept.archive, &manifest(&kept.archive, report.id).await).await;
        for path in REPLACED {
            let (stored, real) = (&stored[path], std::fs::read(server.data().join(path)).unwrap());
            assert!(*stored == real, "{path}: {} bytes of {}", stored.len(), real.len());
        }
    }
}

#[tokio::test]
async fn files_that_are_replaced_during_a_backup_are_whole_when_read_from_the_disk() {
    a_backup_has_them_whole(Version::V15, false).await;
}

#[tokio::test]
async fn files_that_are_replaced_during_a_backup_are_whole_when_read_by_the_server() {
    a_backup_has_them_whole(Version::V18, true).await;
}

#[tokio::test]
async fn a_prepared_transaction_is_kept_and_a_file_of_one_that_stays_cut_is_reported() {
    let server = Server::start(Version::V18, 16);
    server.psql("BEGIN; CREATE TABLE t (); PREPARE TRANSACTION 'open';");
    server.append("pg_twophase/00000000000FFFFF", "cut");
    let kept = archive(&server).await;
    let report = crate::back_up(&server, &kept.archive, &Options::default()).await;
    let damaged = Vec::from_iter(report.damaged.iter().map(|page| &*page.path));
    assert_eq!(damaged, ["pg_twophase/00000000000FFFFF"]);
    let files = manifest(&kept.archive, report.id).await.files;
    assert_eq!(files.iter().filter(|it| it.path.starts_with("pg_twophase/")).count(), 2);
}
