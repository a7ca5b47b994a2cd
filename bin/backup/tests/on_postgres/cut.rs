//! Backups that hold a file with the length that it had before the server replaced it.

use std::path::Path;

use synapse_backup_catalog::{BackupId, Manifest, Object};
use synapse_wal_testing::Server;
use synapse_wal_xlog::Version;

use crate::commands::{place, until};
use crate::copies::Programs;

const ORIGINS: &str = "pg_logical/replorigin_checkpoint";
const SETTINGS: &str = "postgresql.auto.conf";

fn back_up(programs: &Programs, store: &str, server: &Server) -> BackupId {
    let said = programs.base(store, server);
    said.split(' ').nth(1).unwrap().parse().unwrap()
}

/// Cuts a file, or fills it up with zeros.
fn resized(mut manifest: Manifest, path: &str, by: i64) -> Manifest {
    let file = manifest.files.iter_mut().find(|file| file.path == path).unwrap();
    file.bytes = file.bytes.checked_add_signed(by).unwrap();
    file.extents[0].bytes = file.extents[0].bytes.min(file.bytes.try_into().unwrap());
    manifest
}

#[test]
fn a_backup_with_a_cut_file_is_found_by_verify_and_passed_over_by_a_restore() {
    let (store, programs) = (place(), Programs::new());
    let store = store.path().to_str().unwrap();
    let server = Server::start(Version::V15, 1);
    server.psql("SELECT pg_replication_origin_create('peer'); SELECT pg_replication_origin_advance('peer', '0/1')");
    server.psql("ALTER SYSTEM SET work_mem = '12345kB'");
    let older = back_up(&programs, store, &server);
    server.psql("CREATE TABLE t AS SELECT 7 AS i");
    let newer = back_up(&programs, store, &server);
    let run = |program: &str, words: &[&str]| {
        let mut command = programs.command(&server, program);
        let said = command.args(words).args(["--store", store]).output().unwrap();
        (said.status.code(), String::from_utf8(said.stdout).unwrap())
    };
    assert_eq!(run("wal-archive", &["verify"]).0, Some(0));

    let object = Path::new(store).join(Object::Manifest(newer).to_string());
    let whole = Manifest::decode(&std::fs::read(&object).unwrap()).unwrap();
    let directory = server.path().join("restored");
    let plan = ["--plan", "--pgdata", directory.to_str().unwrap()];
    for (path, by) in [(ORIGINS, -16), (ORIGINS, 16), (SETTINGS, -4), (SETTINGS, 20)] {
        std::fs::write(&object, resized(whole.clone(), path, by).encode()).unwrap();
        let (code, said) = run("wal-archive", &["verify"]);
        assert_eq!(code, Some(1), "{path} {by}: {said}");
        for words in [&newer.to_string(), path, "take a new backup"] {
            assert!(said.contains(words), "{said}");
        }
        let (code, said) = run("pitr-restore", &plan);
        assert!(
            code == Some(0) && said.starts_with(&format!("backup      {older}")),
            "{said}"
        );
        let (code, said) = run("pitr-restore", &[&plan[..], &["--backup", &newer.to_string()]].concat());
        assert!(
            code == Some(1) && said.contains(&format!("DAMAGED     {path}")),
            "{said}"
        );
    }
    let restored = programs.restore(store, &[]);
    until(&restored, "SELECT pg_get_wal_replay_pause_state()", "paused");
    assert_eq!(restored.value("SELECT i FROM t"), "7");

    // With no other backup the rows are still to be had, by what the plan says.
    std::fs::write(&object, resized(whole, ORIGINS, -16).encode()).unwrap();
    std::fs::remove_file(Path::new(store).join(Object::Manifest(older).to_string())).unwrap();
    let last = Server::empty(server.version, server.size);
    let mut restore = programs.command(&last, "pitr-restore");
    let said = synapse_wal_testing::output(restore.args(["--store", store, "--pgdata"]).arg(last.data()));
    assert!(said.contains("delete that file"), "{said}");
    std::fs::remove_file(last.data().join(ORIGINS)).unwrap();
    last.again();
    until(&last, "SELECT pg_get_wal_replay_pause_state()", "paused");
    assert_eq!(last.value("SELECT i FROM t"), "7");
}
