//! Nothing exists on one server alone: it is replicated, refused, or declared local.

use std::collections::BTreeSet;
use std::process::Command;

use crate::cluster::Server;
use crate::{has, start};

#[tokio::test]
async fn what_only_one_server_has_stops_each_command_that_would_lose_it() {
    let mut cluster = start(&[Server::Own; 2], "").await;
    let [writer, peer] = &cluster.by_role().await;
    let mut admin = cluster.admin(peer).await;
    let subscription = "CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false)";
    for refused in [
        subscription,
        "SELECT pg_create_logical_replication_slot('s', 'pgoutput')",
    ] {
        assert_eq!(admin.query(refused).await, "E0A000 ZI");
    }
    cluster.sql(writer, "SELECT lo_create(0)").await;
    cluster.sql(writer, subscription).await;
    cluster.sql_alone(writer, "CREATE DATABASE wiki").await;
    let mut wiki = crate::raw::Raw::connect(
        cluster.node(writer).postgres_port,
        &[("user", "postgres"), ("database", "wiki")],
    )
    .await;
    wiki.value("CREATE TABLE page (v int)").await;
    let commands: [&[&str]; 4] = [
        &["writer", "move"],
        &["node", "add", "n3"],
        &["node", "remove", writer, "--confirm"],
        &["verify"],
    ];
    for command in commands {
        let said = cluster.ctl(peer, command).await;
        assert!(!said.contains("exit 0"), "{said}");
        for thing in ["large objects", "the database wiki", "the subscription s"] {
            has(&said, &format!("only {writer} has {thing}"));
        }
    }

    let declared =
        "COMMENT ON DATABASE wiki IS 'synapse: not replicated'; COMMENT ON SUBSCRIPTION s IS 'synapse: not replicated'";
    cluster.sql(writer, declared).await;
    let excluded = |text: &str| format!("{text}\n[replication]\nexclude = ['pg_catalog.pg_largeobject']\n");
    cluster.reconfigure(writer, excluded).await;
    cluster.until_ready().await;
    has(&cluster.ctl(peer, &["verify"]).await, "exit 0");
}

#[tokio::test]
async fn an_event_trigger_guards_on_the_next_writer_too() {
    let cluster = start(&[Server::Own, Server::Eighteen], "").await;
    let [_, peer] = &cluster.by_role().await;
    let mut admin = cluster.admin(peer).await;
    let guard = r#"CREATE FUNCTION forbid() RETURNS event_trigger LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END';
        CREATE EVENT TRIGGER "no drops" ON ddl_command_start WHEN TAG IN ('DROP TABLE', 'DROP VIEW') EXECUTE FUNCTION forbid()"#;
    let shown =
        "SELECT concat(string_agg(concat_ws(' ', evtname, evtenabled, obj_description(oid, 'pg_event_trigger')), ''))
        FROM pg_event_trigger WHERE evtname !~ 'synapse'";
    for (sql, wanted) in [
        (guard, "no drops O"),
        (r#"ALTER EVENT TRIGGER "no drops" RENAME TO guard"#, "guard O"),
        ("DO 'BEGIN ALTER EVENT TRIGGER guard DISABLE; END'", "guard D"),
        ("COMMENT ON EVENT TRIGGER guard IS 'it''s'", "guard D it's"),
        ("ALTER EVENT TRIGGER guard ENABLE", "guard O it's"),
    ] {
        admin.value(sql).await;
        cluster.until_value(peer, shown, wanted).await;
    }
    cluster.move_to(peer).await;
    assert_eq!(admin.query("DROP TABLE t").await, "E22012 ZI");
    admin
        .value("DROP EVENT TRIGGER guard; DROP FUNCTION forbid; DROP TABLE t")
        .await;
    for node in cluster.names() {
        cluster.until_value(&node, shown, "").await;
    }
}

#[tokio::test]
async fn each_catalogue_statement_file_and_setting_of_each_major_has_a_verdict() {
    let lines = include_str!("closed_list.txt").lines();
    let lines = lines.filter_map(|line| line.split_once(": ").filter(|_| !line.starts_with('#')));
    let named = lines.flat_map(|(head, names)| names.split(", ").map(|name| (head.split(' ').next().unwrap(), name)));
    let verdicts = BTreeSet::from_iter(named.map(|(kind, name)| format!("{kind} {name}")));
    let mut found = BTreeSet::new();
    let majors = ["14", "15", "17", "18"].map(Server::Major);
    for server in majors.into_iter().chain([Server::WithVector]) {
        let cluster = start(&[server], "").await;
        let mut admin = cluster.admin("n1").await;
        let stored = "SELECT string_agg(it, ',') FROM (
            SELECT concat('catalogue ', relname) FROM pg_class WHERE relkind = 'r' AND relnamespace = 'pg_catalog'::regnamespace
            UNION SELECT concat('file ', name) FROM pg_ls_dir('.') AS name WHERE name <> 'sandbox.conf'
            UNION SELECT concat('setting ', name) FROM pg_settings WHERE synapse.setting_scope(name, category) IS NULL) AS f (it)";
        found.extend(admin.value(stored).await.split(',').map(str::to_owned));
        let mut psql = Command::new(server.bin().join("psql"));
        let url = format!("postgresql://postgres@127.0.0.1:{}/app", cluster.port("n1"));
        let help = psql.args(["-X", "-c", "\\h", &url]).output().unwrap().stdout;
        // The help has columns as wide as its longest entry.
        let width = "CREATE TEXT SEARCH CONFIGURATION ".len();
        for line in help
            .split(|byte| *byte == b'\n')
            .filter_map(|line| line.strip_prefix(b"  "))
        {
            for name in line.chunks(width).map(|name| str::from_utf8(name).unwrap().trim()) {
                let object = ["CREATE ", "ALTER ", "DROP "]
                    .iter()
                    .find_map(|verb| name.strip_prefix(verb));
                found.extend((!name.is_empty()).then(|| format!("statement {}", object.unwrap_or(name))));
            }
        }
    }
    let unmatched = Vec::from_iter(found.symmetric_difference(&verdicts));
    assert!(
        unmatched.is_empty(),
        "closed_list.txt lacks these, or no version has them: {unmatched:?}"
    );
}
