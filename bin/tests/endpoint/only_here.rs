//! Nothing exists on one server alone: it is replicated, refused, or declared local.

use std::collections::BTreeSet;
use std::process::Command;

use synapse_engine_sandbox::PgBin;

use crate::cluster::{Server, What};
use crate::raw::Raw;
use crate::void::KEYS;
use crate::{APP, has, start, start_with};

/// No peer could follow these.
const REFUSED: [&str; 17] = [
    "SELECT pg_create_logical_replication_slot('s', 'pgoutput')",
    "CREATE TABLESPACE fast LOCATION '/nowhere'",
    "REINDEX (TABLESPACE pg_default) TABLE t",
    "EXPLAIN ANALYZE CREATE TABLE made AS TABLE t",
    "EXPLAIN (ANALYZE) SELECT * INTO made FROM t",
    "DO $$ BEGIN EXECUTE 'EXPLAIN ANALYZE SELECT * INTO made FROM t'; END $$",
    "DO 'BEGIN EXPLAIN ANALYZE CREATE TABLE made AS TABLE t WITH NO DATA; END'",
    r#"CREATE RULE "_RETURN" AS ON SELECT TO t DO INSTEAD SELECT 1 AS id"#,
    "UPDATE pg_catalog.pg_attribute SET attnotnull = true WHERE attrelid = 't'::regclass",
    "DELETE FROM pg_enum",
    "ALTER TABLE t SET SCHEMA pg_catalog",
    "CREATE TABLE saved AS TABLE pg_class",
    "CREATE TABLE saved (definitions pg_index[])",
    "ALTER TABLE t ADD signature gtsvector",
    "CREATE FUNCTION as_app() RETURNS name LANGUAGE sql SET role = app AS 'SELECT current_user'",
    "CREATE VIEW fresh AS SELECT 'now'::timestamptz AS since",
    "CREATE TABLE later (at timestamp CHECK (at > 'now'))",
];

#[tokio::test]
async fn what_only_one_server_has_stops_each_command_that_would_lose_it() {
    let mut cluster = start(&[Server::Own; 2], "").await;
    let [writer, peer] = &cluster.by_role().await;
    let mut admin = cluster.admin(peer).await;
    let subscription = "CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false)";
    for refused in [subscription].into_iter().chain(REFUSED) {
        assert_eq!(admin.query(refused).await, "E0A000 ZI", "{refused}");
    }
    admin.value("CREATE VIEW today AS SELECT 'now'::text::date").await;
    let plan = "DO $$ DECLARE plan text; BEGIN EXECUTE 'EXPLAIN ANALYZE INSERT INTO t VALUES (1)' INTO plan; END $$";
    admin.value(plan).await;
    admin.value("EXPLAIN CREATE TABLE made AS TABLE t").await;
    admin.value("EXPLAIN ANALYZE CREATE TEMP TABLE made AS TABLE t").await;
    cluster.sql(writer, "SELECT lo_create(0)").await;
    // No provider of labels comes with a server.
    let label = "INSERT INTO pg_shseclabel VALUES ('app'::regrole, 'pg_authid'::regclass, 'anon', 'MASKED')";
    cluster.sql(writer, label).await;
    cluster.sql(writer, "CREATE PUBLICATION p FOR TABLE t").await;
    cluster.sql(writer, subscription).await;
    cluster.sql_alone(writer, "CREATE DATABASE wiki").await;
    let mut wiki = Raw::connect(
        cluster.node(writer).postgres_port,
        &[("user", "postgres"), ("database", "wiki")],
    )
    .await;
    wiki.value("CREATE TABLE page (v int)").await;
    let commands: [&[&str]; 5] = [
        &["writer", "move"],
        &["node", "drain", writer],
        &["node", "add", "n3"],
        &["node", "remove", writer, "--confirm"],
        &["verify"],
    ];
    for command in commands {
        let said = cluster.ctl(peer, command).await;
        assert!(!said.contains("exit 0"), "{said}");
        for thing in [
            "large objects",
            "the database wiki",
            "the subscription s",
            "the publication p",
            "security labels",
        ] {
            has(&said, &format!("only {writer} has {thing}"));
        }
    }

    let declared =
        "COMMENT ON DATABASE wiki IS 'synapse: not replicated'; COMMENT ON SUBSCRIPTION s IS 'synapse: not replicated';
        COMMENT ON PUBLICATION p IS 'synapse: not replicated'";
    cluster.sql(writer, declared).await;
    let excluded = |text: &str| {
        format!("{text}\n[replication]\nexclude = ['pg_catalog.pg_largeobject', 'pg_catalog.pg_shseclabel']\n")
    };
    cluster.reconfigure(writer, excluded).await;
    cluster.until_ready().await;
    has(&cluster.ctl(peer, &["verify"]).await, "exit 0");
}

#[tokio::test]
async fn another_database_takes_writers_only_once_it_is_declared_local() {
    let mut cluster = start(&[Server::Own; 2], "").await;
    let [writer, peer] = &cluster.by_role().await;
    let port = cluster.port(peer);
    let connect = async |database| Raw::try_connect(port, &[("user", "postgres"), ("database", database)]).await;
    // As `createdb` does it.
    let mut maintenance = connect("postgres").await.unwrap();
    for database in ["wiki", "test_shop"] {
        maintenance.value(&format!("CREATE DATABASE {database}")).await;
        has(
            &connect(database).await.err().unwrap(),
            "does not replicate the database",
        );
    }
    maintenance
        .value("COMMENT ON DATABASE wiki IS 'synapse: not replicated'")
        .await;
    connect("wiki").await.unwrap().value("CREATE TABLE page (v int)").await;

    for node in [writer, peer] {
        let declared = |text: &str| text.replace("failover-after", "local-databases = ['test_*']\nfailover-after");
        cluster.reconfigure(node, declared).await;
    }
    let [_, next] = &cluster.by_role().await;
    let mut maintenance = cluster
        .until("the endpoint is back", async || connect("postgres").await.ok())
        .await;
    maintenance.value("CREATE DATABASE test_sales").await;
    let mut tests = connect("test_sales").await.unwrap();
    tests.value("CREATE TABLE sale (v int)").await;
    cluster.move_to(next).await;
}

#[tokio::test]
async fn a_publication_and_a_role_are_on_the_next_writer_or_the_switchover_is_refused() {
    let cluster = start(&[Server::Own, Server::Eighteen], "").await;
    let [writer, peer] = &cluster.by_role().await;
    let mut admin = cluster.admin(peer).await;
    let published = "SELECT concat(string_agg(tablename, ' ')) FROM pg_publication_tables WHERE pubname = 'shop'";
    admin.value("CREATE PUBLICATION shop FOR TABLE t").await;
    cluster.until_value(peer, published, "t").await;

    cluster.sql_alone(writer, "CREATE ROLE ann LOGIN").await;
    let refused = cluster.ctl(peer, &["writer", "move"]).await;
    has(&refused, "the next writer would lack something");
    has(&refused, "ann");
    cluster.sql_alone(peer, "CREATE ROLE ann LOGIN").await;
    cluster.move_to(peer).await;

    admin.value("DROP PUBLICATION shop").await;
    cluster.until_value(writer, published, "").await;
}

#[tokio::test]
async fn a_publication_follows_the_writer_after_the_last_feed_and_on_a_new_node() {
    let mut cluster = start(&[Server::Own; 2], "").await;
    let mut admin = cluster.admin("n1").await;
    admin.value("CREATE PUBLICATION shop").await;
    admin.value("ALTER PUBLICATION shop ADD TABLE t").await;
    let create = ["feed", "create", "once", "--publication", "shop"];
    for command in [&create[..], &["feed", "drop", "once", "--confirm"]] {
        has(&cluster.ctl("n1", command).await, "exit 0");
    }
    let versions = "SELECT count(*) FROM synapse.feed_publications";
    cluster.until_value("n1", versions, "1").await;
    let server = PgBin::All(Server::Own.bin());
    cluster.sandbox_mut().add("n3", &server, &|_| {}).await.unwrap();
    let table = "SET ROLE app; CREATE TABLE t (id bigint PRIMARY KEY, v int)";
    cluster.sql_alone("n3", &format!("{APP}; {table}")).await;
    cluster.until_ready().await;
    let published = "SELECT count(*) FROM pg_publication_tables WHERE pubname = 'shop'";
    assert_eq!(cluster.number("n3", published).await, 1);
    cluster.move_to("n3").await;
    has(&cluster.ctl("n3", &["verify"]).await, "exit 0");

    let mut admin = cluster.admin("n3").await;
    admin.value("ALTER PUBLICATION shop DROP TABLE t").await;
    cluster.until_value("n1", published, "0").await;
}

#[tokio::test]
async fn a_trigger_fires_on_other_nodes_only_if_its_function_says_that_it_may() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [writer, _] = &cluster.by_role().await;
    let mut client = cluster.client("n1").await;
    let audit = "CREATE TABLE audit (id bigint);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO public.audit VALUES (new.id); RETURN NULL; END';
        CREATE TRIGGER note AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION note()";
    client.value(audit).await;
    for mode in ["ALWAYS", "REPLICA"] {
        let enable = format!("ALTER TABLE t ENABLE {mode} TRIGGER note");
        assert_eq!(client.query(&enable).await, "E0A000 ZI");
        has(&client.error, "would run again on the other nodes");
    }
    client
        .value("CREATE RULE kept AS ON DELETE TO t DO INSTEAD NOTHING")
        .await;
    assert_eq!(
        client.query("ALTER TABLE t ENABLE REPLICA RULE kept").await,
        "E0A000 ZI"
    );
    client.value("INSERT INTO t VALUES (1)").await;
    cluster.equal(&["t", "audit"]).await;

    client
        .value("COMMENT ON FUNCTION note IS 'synapse: fires on each node'")
        .await;
    client.value("ALTER TABLE t ENABLE ALWAYS TRIGGER note").await;
    client.value("COMMENT ON FUNCTION note IS NULL").await;
    let refused = cluster.ctl(writer, &["writer", "move"]).await;
    has(&refused, "what the trigger note on public.t writes");
}

#[tokio::test]
async fn no_constraint_or_index_gets_a_function_that_would_write_again_on_the_peers() {
    let cluster = start(&[Server::Own; 2], "").await;
    let mut client = cluster.client("n1").await;
    let code = "CREATE TABLE audit (v int);
        CREATE FUNCTION noted(int) RETURNS int LANGUAGE sql AS 'INSERT INTO public.audit VALUES ($1) RETURNING v';
        CREATE FUNCTION seen(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.noted($1); END';
        CREATE FUNCTION plain(int) RETURNS int LANGUAGE sql AS 'SELECT $1'";
    client.value(code).await;
    client.value("ALTER TABLE t ADD CHECK (plain(v::int) >= 0)").await;
    for sql in [
        "ALTER TABLE t ADD CHECK (noted(v::int) >= 0)",
        "CREATE TABLE u (v int, w int GENERATED ALWAYS AS (seen(v)) STORED)",
        "CREATE DOMAIN watched AS int CHECK (seen(VALUE) > 0)",
        "CREATE INDEX ON t (seen(v::int))",
        "CREATE OR REPLACE FUNCTION plain(int) RETURNS int LANGUAGE sql AS 'DELETE FROM public.audit RETURNING v'",
    ] {
        assert_eq!(client.query(sql).await, "E0A000 ZI", "{sql}");
        has(&client.error, "would run again on the other nodes");
    }
}

#[tokio::test]
async fn the_next_writer_knows_the_index_that_a_table_was_clustered_on() {
    let cluster = start(&[Server::Own; 2], "").await;
    let [_, peer] = &cluster.by_role().await;
    let mut client = cluster.client(peer).await;
    client.value(r#"CREATE INDEX "by v" ON t (v)"#).await;
    let marked = "SELECT concat(string_agg(indexrelid::regclass::text, '')) FROM pg_index WHERE indisclustered";
    for (sql, wanted) in [
        (r#"CLUSTER t USING "by v""#, r#""by v""#),
        ("DO 'BEGIN CLUSTER t USING t_pkey; END'", "t_pkey"),
        ("ALTER TABLE t SET WITHOUT CLUSTER", ""),
        ("BEGIN|Q CLUSTER t USING t_pkey|Q COMMIT", "t_pkey"),
    ] {
        for statement in sql.split("|Q ") {
            client.value(statement).await;
        }
        cluster.until_value(peer, marked, wanted).await;
    }
    cluster.move_to(peer).await;
    client.value("CLUSTER t").await;
}

#[tokio::test]
async fn a_stored_now_becomes_the_same_time_on_all_nodes() {
    let cluster = start(&[Server::Own; 2], "").await;
    let mut client = cluster.client("n1").await;
    for sql in [
        "CREATE TABLE u (id int PRIMARY KEY, fixed text, at text)",
        "INSERT INTO u VALUES (1, '2020-01-01', '2020-01-01'), (2, NULL, ' NOW')",
        // Without such a text no row is sent again.
        "SET synapse.ddl_resend_limit = 0",
        "ALTER TABLE u ALTER fixed TYPE date USING fixed::date",
        "RESET synapse.ddl_resend_limit",
        "ALTER TABLE u ALTER at TYPE timestamptz USING at::timestamptz",
        "CREATE FUNCTION same(timestamptz = clock_timestamp()) RETURNS timestamptz IMMUTABLE RETURN $1",
        "ALTER TABLE u ADD later timestamptz DEFAULT same()",
    ] {
        client.value(sql).await;
    }
    cluster.equal(&["u"]).await;
}

#[tokio::test]
async fn stored_transaction_ids_ascend_through_a_switchover_and_a_failover() {
    let mut cluster = start_with(&[Server::Own; 3], KEYS).await;
    let [writer, a, _] = &cluster.by_role().await;
    let mut client = cluster.client(writer).await;
    client
        .value("CREATE TABLE events (id serial PRIMARY KEY, tx xid8 DEFAULT pg_current_xact_id())")
        .await;
    let (append, use_up) = (
        "INSERT INTO events DEFAULT VALUES",
        "DO 'BEGIN FOR i IN 1 .. 5000 LOOP PERFORM txid_current(); ROLLBACK; END LOOP; END'",
    );
    for sql in [use_up, append] {
        client.value(sql).await;
    }
    cluster.move_to(a).await;
    for sql in [append, use_up, append] {
        client.value(sql).await;
    }
    let is_reserved = "SELECT txid_current() > 200000";
    cluster.until_value(writer, is_reserved, "t").await;
    cluster.kill(a, What::Both).await;
    client.value(append).await;
    let order = "SELECT array_agg(id ORDER BY tx) = array_agg(id ORDER BY id) FROM events";
    assert_eq!(client.value(order).await, "t");
}

#[tokio::test]
async fn a_transaction_that_was_told_of_its_advisory_lock_is_not_retried() {
    let mut cluster = start_with(&[Server::Own; 3], KEYS).await;
    let [writer, a, _] = &cluster.by_role().await;
    let (mut holder, mut waiter) = (cluster.client(a).await, cluster.client(a).await);
    let lock = "SELECT pg_advisory_xact_lock(42)";
    holder.run(&format!("Q BEGIN|Q {lock}")).await;
    waiter.value("BEGIN").await;
    waiter.send(&format!("Q {lock}")).await;
    let waits = "SELECT count(*) FROM pg_locks WHERE (locktype, objid, granted) = ('advisory', 42, false)";
    cluster.until_value(writer, waits, "1").await;
    cluster.kill(writer, What::Engine).await;
    cluster.kill(writer, What::Postgres).await;
    has(&waiter.read("Z").await, "SELECT 1 ZT");
    waiter.value("COMMIT").await;
    has(&holder.query("COMMIT").await, "E40001");
}

#[tokio::test]
async fn grants_on_tablespaces_and_other_databases_reach_the_peers_and_stored_oids_stop_a_switchover() {
    let cluster = start(&[Server::Own, Server::Eighteen], "").await;
    let [writer, peer] = &cluster.by_role().await;
    let mut admin = cluster.admin(peer).await;
    let may = "SELECT concat(has_tablespace_privilege('app', 'pg_global', 'CREATE'), \
        has_database_privilege('app', 'postgres', 'TEMP'))";
    for (sql, wanted) in [
        ("GRANT CREATE ON TABLESPACE pg_global TO app", "tt"),
        ("REVOKE TEMP ON DATABASE postgres FROM PUBLIC", "tf"),
        ("REVOKE ALL ON TABLESPACE pg_global FROM app", "ff"),
    ] {
        admin.value(sql).await;
        cluster.until_value(peer, may, wanted).await;
    }
    has(&admin.query("ALTER ROLE synapse PASSWORD 'new'").await, "E0A000");

    admin
        .value("CREATE TABLE audit AS SELECT 't'::regclass::oid AS relid")
        .await;
    has(
        &cluster.ctl(writer, &["writer", "move"]).await,
        "the OIDs in public.audit.relid",
    );
    admin
        .value("COMMENT ON COLUMN audit.relid IS 'synapse: local OIDs'")
        .await;
    cluster.move_to(peer).await;
}

#[tokio::test]
async fn a_function_of_a_temporary_table_is_dropped_on_its_node_alone() {
    let cluster = start(&[Server::Own; 2], "").await;
    let mut client = cluster.client("n1").await;
    for sql in [
        "CREATE TEMP TABLE scratch (v int)",
        "CREATE FUNCTION first() RETURNS scratch LANGUAGE sql AS 'TABLE scratch'",
        "CREATE DOMAIN lines AS scratch[]",
        "DROP FUNCTION first()",
        "DROP DOMAIN lines",
        "INSERT INTO t VALUES (1)",
    ] {
        client.value(sql).await;
    }
    cluster.equal(&["t"]).await;
}

#[tokio::test]
async fn no_role_locks_a_row_that_row_security_hides() {
    let cluster = start(&[Server::Own], "").await;
    let mut client = cluster.client("n1").await;
    client.value("INSERT INTO t VALUES (1)").await;
    has(
        &client.query("SELECT synapse.lock_row('t', 't', '(0,1)')").await,
        "E42501",
    );
}

#[tokio::test]
async fn no_reindex_makes_an_index_valid_on_the_writer_alone() {
    let cluster = start(&[Server::Own; 2], "").await;
    let mut client = cluster.client("n1").await;
    client.value("INSERT INTO t VALUES (1, 0), (2, 0)").await;
    has(
        &client.query("CREATE UNIQUE INDEX CONCURRENTLY one ON t (v)").await,
        "E23505",
    );
    client.value("UPDATE t SET v = id").await;
    for reindex in [
        "REINDEX INDEX one",
        "REINDEX INDEX CONCURRENTLY one",
        "SELECT; REINDEX TABLE t",
        "ALTER INDEX one RENAME TO two",
    ] {
        assert_eq!(client.query(reindex).await, "E55000 ZI", "{reindex}");
        has(&client.error, "DROP INDEX");
    }
    client.value("DROP INDEX CONCURRENTLY IF EXISTS one").await;
    client.value("REINDEX TABLE t").await;

    let parts = "CREATE TABLE p (v int) PARTITION BY LIST (v); CREATE TABLE p0 PARTITION OF p DEFAULT";
    client.value(parts).await;
    client.value("INSERT INTO p VALUES (0)").await;
    has(
        &client.query("CREATE INDEX CONCURRENTLY ON p0 ((1 / v))").await,
        "E22012",
    );
    assert_eq!(client.query("CREATE INDEX ON p ((1 / v))").await, "E55000 ZI");
    client.value("CREATE INDEX whole ON ONLY p ((1 / v))").await;
    client.value("UPDATE p SET v = 1").await;
    for statement in [
        "REINDEX INDEX CONCURRENTLY p0_expr_idx",
        "ALTER INDEX whole ATTACH PARTITION p0_expr_idx",
    ] {
        assert_eq!(client.query(statement).await, "E55000 ZI", "{statement}");
    }
    client.value("DROP INDEX CONCURRENTLY IF EXISTS p0_expr_idx").await;

    // What a cancelled REINDEX CONCURRENTLY leaves is the twin of a valid index.
    let mut reader = cluster.client("n1").await;
    reader.run("Q BEGIN|Q INSERT INTO t VALUES (3)").await;
    client.value("SET lock_timeout = 100").await;
    has(&client.query("REINDEX INDEX CONCURRENTLY t_pkey").await, "E55P03");
    reader.value("COMMIT").await;
    client.value("RESET lock_timeout").await;
    client.value("REINDEX TABLE t").await;
}

/// The peers' sequences stand in their own ranges, which the narrower type cannot hold.
#[tokio::test]
async fn a_column_loses_its_identity_and_gets_a_narrower_type_at_once() {
    let cluster = start(&[Server::Own; 2], "").await;
    let mut client = cluster.client("n1").await;
    client
        .value("CREATE TABLE u (id bigint GENERATED ALWAYS AS IDENTITY)")
        .await;
    client
        .value("ALTER TABLE u ALTER id DROP IDENTITY, ALTER id TYPE int")
        .await;
    client.value("INSERT INTO u VALUES (1)").await;
    cluster.equal(&["u"]).await;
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
