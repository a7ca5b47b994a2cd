use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use synapse_wal_testing::{Server, output};
use synapse_wal_xlog::Version;
use tempfile::TempDir;

pub(crate) const WAL_ARCHIVE: &str = env!("CARGO_BIN_EXE_wal-archive");
pub(crate) const PITR_RESTORE: &str = env!("CARGO_BIN_EXE_pitr-restore");

/// How long a test waits for a state. It comes at once if nothing is wrong.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// A directory that the server's user may write to.
pub(crate) fn place() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    output(Command::new("chmod").arg("a+rwx").arg(directory.path()));
    directory
}

/// Copies the program to where the server's user can run it.
fn program(beside: &Path) -> String {
    let program = beside.join("wal-archive");
    std::fs::copy(WAL_ARCHIVE, &program).unwrap();
    program.display().to_string()
}

/// Waits until a query returns `wanted`.
pub(crate) fn until(server: &Server, query: &str, wanted: &str) {
    let begun = Instant::now();
    while server.value(query) != wanted {
        let log = || output(Command::new("tail").arg("-20").arg(server.path().join("log")));
        if begun.elapsed() >= PATIENCE {
            synapse_wal_testing::out_of_time(format!("{query} does not become {wanted}:\n{}", log()));
        }
    }
}

#[test]
fn a_server_archives_with_push_and_another_recovers_with_fetch() {
    let (directory, programs) = (place(), place());
    let program = program(programs.path());
    let store = directory.path().display();
    let settings = format!(
        "archive_mode = on\narchive_command = '{program} push --store \"{store}\" \"%p\"'\nfull_page_writes = on\n"
    );
    let server = Server::start_with(Version::V15, 1, &settings);
    server.psql("CREATE TABLE t (a int)");
    let copy = Server::empty(server.version, server.size);
    output(
        server
            .client("pg_basebackup", "")
            .args(["-X", "none", "-c", "fast", "--no-sync", "-D"])
            .arg(copy.data()),
    );
    for batch in 0..20 {
        server.psql(&format!(
            "INSERT INTO t SELECT g + {batch} FROM generate_series(1, 4000) g"
        ));
    }
    let sum = server.value("SELECT sum(a) FROM t");
    let last = server.value("SELECT pg_walfile_name(pg_switch_wal())");
    until(
        &server,
        &format!("SELECT last_archived_wal >= '{last}' FROM pg_stat_archiver"),
        "t",
    );
    copy.append(
        "postgresql.conf",
        &format!("archive_mode = off\nrestore_command = '{program} fetch --store \"{store}\" %f \"%p\"'\n"),
    );
    copy.append("recovery.signal", "");
    copy.again();
    until(&copy, "SELECT pg_is_in_recovery()", "f");
    assert_eq!(copy.value("SELECT sum(a) FROM t"), sum);
}

#[test]
fn one_backup_and_its_wal_are_enough_also_behind_a_segment_switch() {
    let directory = place();
    let store = directory.path().display().to_string();
    let server = Server::start(Version::V15, 64);
    server.psql("CREATE TABLE t (a int); SELECT pg_switch_wal()");
    let dsn = server.dsn();
    output(Command::new(WAL_ARCHIVE).args(["base", "--store", &store, "--dsn", &dsn]));
    output(Command::new(WAL_ARCHIVE).args(["verify", "--store", &store]));
    let new = Server::empty(server.version, server.size);
    output(
        Command::new(PITR_RESTORE)
            .args(["--store", &store, "--plan", "--pgdata"])
            .arg(new.data()),
    );
}

#[test]
fn a_backup_that_is_kept_for_good_outlives_what_is_pruned() {
    let directory = place();
    let store = directory.path().display().to_string();
    let server = Server::start(Version::V15, 1);
    let dsn = server.dsn();
    let archive = |arguments: &[&str]| {
        let (command, rest) = arguments.split_first().unwrap();
        output(Command::new(WAL_ARCHIVE).args([command, "--store", &store]).args(rest))
    };
    archive(&["base", "--dsn", &dsn, "--keep", "before release 5"]);
    for _ in 0..2 {
        // A backup's name contains its time in seconds, so two backups must not begin in the same second.
        server.psql("SELECT pg_sleep_until(date_trunc('second', clock_timestamp()) + interval '1 s')");
        server.psql("CREATE TABLE IF NOT EXISTS t (a text); INSERT INTO t SELECT repeat('x', 1000) FROM generate_series(1, 3000)");
        archive(&["base", "--dsn", &dsn]);
    }
    archive(&["prune", "--keep-backups", "1", "--confirm"]);
    let listed = archive(&["list"]);
    assert!(listed.contains("kept permanently: before release 5"), "{listed}");
    archive(&["verify"]);
    let kept = listed.lines().nth(1).unwrap().split(' ').next().unwrap();
    let new = Server::empty(server.version, server.size);
    output(
        Command::new(PITR_RESTORE)
            .args(["--store", &store, "--backup", kept, "--immediate", "--plan", "--pgdata"])
            .arg(new.data()),
    );
    archive(&["keep", kept, "--release"]);
    archive(&["prune", "--keep-backups", "1", "--confirm"]);
    assert!(!archive(&["list"]).contains(kept));
}

#[test]
fn segment_files_are_inspected_without_an_archive() {
    let directory = place();
    let file = directory.path().join("no_wal");
    std::fs::write(&file, [0; 8192]).unwrap();
    let mut command = Command::new(WAL_ARCHIVE);
    let answer = command
        .env_remove("SYNAPSE_STORE")
        .arg("inspect")
        .arg(&file)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&answer.stderr);
    assert!(said.contains("no_wal is no WAL segment"), "{said}");
}
