//! The settings of each server follow those of the writer's.

use std::io::Write;

use synapse_engine_sandbox::PgBin;

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::{THREE, has, start};

const SHOWN: &str = "SELECT concat_ws(' ', '2026-06-01 23:00+00'::timestamptz::date, current_setting('statement_timeout'), \
    current_setting('search_path'), current_setting('app.region', true))";

impl Cluster {
    /// A superuser's client of the writer port.
    pub(crate) async fn admin(&self, node: &str) -> Raw {
        Raw::connect(self.port(node), &[("user", "postgres")]).await
    }

    /// The database `plain` beside that of the cluster, for comparisons with one server.
    pub(crate) async fn create_plain(&self, node: &str) {
        self.sql_alone(node, "CREATE DATABASE plain OWNER app").await;
        self.sql(node, "COMMENT ON DATABASE plain IS 'synapse: not replicated'")
            .await;
    }

    fn edit_server_file(&self, node: &str, lines: &str) {
        let path = self.node(node).data_dir.join("postgresql.conf");
        let mut file = std::fs::File::options().append(true).open(path).unwrap();
        writeln!(file, "{lines}").unwrap();
    }

    async fn until_all_show(&self, sql: &str, wanted: &str) {
        for node in self.names() {
            self.until_value(&node, sql, wanted).await;
        }
    }
}

#[tokio::test]
async fn a_setting_reaches_a_node_that_is_up_one_that_was_down_and_one_that_joins() {
    let mut cluster = start(&THREE, "").await;
    let [writer, peer, away] = &cluster.by_role().await;
    cluster.stop(away, What::Both).await;
    cluster.edit_server_file(writer, "timezone = 'Asia/Tokyo'\napp.region = 'it''s'");
    let mut admin = cluster.admin(peer).await;
    for sql in [
        "ALTER SYSTEM SET statement_timeout = '5min'",
        r#"ALTER SYSTEM SET search_path = "My Schema", public"#,
        "ALTER SYSTEM SET max_locks_per_transaction = 128",
        "SELECT pg_reload_conf()",
    ] {
        admin.value(sql).await;
    }
    cluster.start_again(away, What::Both).await;
    cluster.until_ready().await;
    cluster.settle().await;
    let server = PgBin::All(Server::Own.bin());
    cluster.ddl("DROP TABLE t").await;
    cluster.sandbox_mut().add("n4", &server, &|_| {}).await.unwrap();
    let wanted = r#"2026-06-02 5min "My Schema", public it's"#;
    cluster.until_all_show(SHOWN, wanted).await;
    let due = "SELECT string_agg(setting, ' ') FROM pg_file_settings WHERE name = 'max_locks_per_transaction'";
    cluster.until_all_show(due, "128").await;

    // The next writer has them as its own, and a reset undoes a line of another node's file too.
    has(&cluster.ctl(peer, &["writer", "move", "--to", peer]).await, "exit 0");
    let mut admin = cluster.admin(peer).await;
    for name in ["statement_timeout", "timezone"] {
        admin.value(&format!("ALTER SYSTEM RESET {name}")).await;
    }
    admin.value("SELECT pg_reload_conf()").await;
    let wanted = r#"2026-06-01 0 "My Schema", public it's"#;
    cluster.until_all_show(SHOWN, wanted).await;
}

#[tokio::test]
async fn a_peer_keeps_only_the_settings_that_are_declared_local() {
    let mut cluster = start(&THREE, "").await;
    let [_, peer, _] = &cluster.by_role().await;
    let declared = |text: &str| format!("{text}\n[replication]\nlocal-settings = ['Work_Mem']\n");
    cluster.reconfigure(peer, declared).await;
    cluster.edit_server_file(peer, "work_mem = 9MB\nstatement_timeout = 1h");
    cluster.sql(peer, "SELECT pg_reload_conf()").await;
    let shown = "SELECT concat_ws(' ', current_setting('work_mem'), current_setting('statement_timeout'))";
    cluster.until_value(peer, shown, "9MB 0").await;
}

#[tokio::test]
async fn a_removed_line_stops_no_other_setting_and_status_names_what_would_break_the_next_start() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [writer, peer] = &cluster.by_role().await;
    let path = cluster.node(writer).data_dir.join("sandbox.conf");
    let text = std::fs::read_to_string(&path).unwrap();
    std::fs::write(&path, text.replace("wal_level", "#wal_level")).unwrap();
    cluster.reload_with(writer, &["SET work_mem = '9MB'"]).await;
    cluster.until_value(peer, "SHOW work_mem", "9MB").await;
    cluster
        .until_problem(writer, "ALTER SYSTEM SET wal_level = logical")
        .await;
    cluster.edit_server_file(writer, "this is no setting");
    cluster.until_problem(writer, "cannot read its configuration").await;
}
