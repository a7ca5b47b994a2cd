//! A server whose configuration is outside of its data directory, as Debian has it.

use synapse_wal_testing::{Server, output};
use synapse_wal_xlog::Version;

use crate::commands::{place, until};
use crate::copies::Programs;

const RULES: &str = "local all payroll reject\nlocal all all trust\nlocal replication all trust\n";

/// The data directory keeps the `pg_hba.conf` of `initdb`, which lets everybody in.
fn as_on_debian() -> Server {
    let server = Server::start(Version::V15, 1);
    server.psql("CREATE ROLE payroll LOGIN");
    server.stop("fast");
    let etc = server.make_directory("etc");
    server.make_directory("etc/conf.d");
    let moved = ["postgresql.conf", "pg_ident.conf"].map(|name| server.data().join(name));
    output(server.as_owner("mv").args(moved).arg(&etc));
    let (data, shown) = (server.data(), etc.display());
    let places = format!(
        "data_directory = '{}'\nhba_file = '{shown}/pg_hba.conf'\nexternal_pid_file = '{shown}/pid'\ninclude_dir = 'conf.d'\n",
        data.display()
    );
    server.append("../etc/postgresql.conf", &places);
    server.append(
        "../etc/conf.d/own.conf",
        "timezone = 'Asia/Tokyo'\napp.motto = 'it''s \\\\'\n",
    );
    server.append("../etc/pg_hba.conf", RULES);
    server.append("../etc/pg_ident.conf", "staff ann payroll\n");
    let mut start = server.program("pg_ctl");
    start.args([
        "start",
        "-w",
        "-s",
        "-o",
        &format!("-k {}", server.path().display()),
        "-D",
    ]);
    output(start.arg(&etc).arg("-l").arg(server.path().join("log")));
    server
}

#[test]
fn a_restored_server_has_the_rules_and_settings_from_outside_of_the_data_directory() {
    let (store, programs, server) = (place(), Programs::new(), as_on_debian());
    let store = store.path().to_str().unwrap();
    programs.base(store, &server);
    let restored = programs.restore(store, &[]);
    until(&restored, "SELECT pg_get_wal_replay_pause_state()", "paused");
    assert_eq!(
        restored.value("SELECT pg_read_file('pg_hba.conf') = pg_read_file(current_setting('hba_file'))"),
        "t"
    );
    assert_eq!(
        std::fs::read_to_string(restored.data().join("pg_hba.conf")).unwrap(),
        RULES
    );
    assert_eq!(restored.value("SELECT map_name FROM pg_ident_file_mappings"), "staff");
    assert_eq!(restored.value("SHOW timezone"), "Asia/Tokyo");
    assert_eq!(restored.value("SHOW app.motto"), "it's \\");
    // It uses none of the original's files.
    let places = "SELECT count(*) FROM pg_settings WHERE starts_with(setting, '{}/')";
    assert_eq!(
        restored.value(&places.replace("{}", server.path().to_str().unwrap())),
        "0"
    );
}

#[test]
fn a_restore_says_which_configuration_its_backup_lacks() {
    let (store, programs, server) = (place(), Programs::new(), as_on_debian());
    let store = store.path().to_str().unwrap();
    std::fs::remove_file(server.data().join("pg_hba.conf")).unwrap();
    server.psql(
        "CREATE ROLE keeper LOGIN REPLICATION IN ROLE pg_monitor; GRANT EXECUTE ON FUNCTION pg_backup_start, pg_backup_stop, \
         pg_ls_dir(text, bool, bool), pg_stat_file(text, bool), pg_read_binary_file(text, int8, int8, bool) TO keeper",
    );
    let dsn = server.dsn().replace("user=postgres", "user=keeper");
    programs.archive(&server, "base", store, &["--dsn", &dsn]);
    let mut restore = programs.command(&server, "pitr-restore");
    restore
        .args(["--store", store, "--pgdata"])
        .arg(server.path().join("restored"));
    let said = output(&mut restore);
    assert!(
        said.contains("MISSING     postgresql.conf, pg_hba.conf, pg_ident.conf"),
        "{said}"
    );
}

#[test]
fn a_restored_server_starts_without_a_file_that_its_configuration_has_included_from_outside() {
    let (store, programs, server) = (place(), Programs::new(), Server::start(Version::V15, 1));
    let (store, etc) = (store.path().to_str().unwrap(), server.make_directory("etc"));
    server.append("../etc/tuning.conf", "app.motto = 'tuned'\n");
    server.append("postgresql.conf", &format!("include '{}/tuning.conf'\n", etc.display()));
    programs.base(store, &server);
    std::fs::remove_dir_all(etc).unwrap();
    let restored = programs.restore(store, &[]);
    until(&restored, "SELECT pg_get_wal_replay_pause_state()", "paused");
    assert_eq!(restored.value("SHOW app.motto"), "tuned");
}
