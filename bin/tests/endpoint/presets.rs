//! Roles from presets.

use synapse_wal_testing::cases;

use crate::cluster::{Cluster, Server};
use crate::raw::Raw;
use crate::{has, start};

const LATER: &str = "CREATE SCHEMA \"Later one\"; SET search_path = \"Later one\"; CREATE TABLE a (id int PRIMARY KEY); ALTER TABLE a ADD n serial; \
    CREATE TABLE b AS SELECT 1 AS id; CREATE VIEW v AS TABLE a; CREATE MATERIALIZED VIEW m AS TABLE a; \
    CREATE TABLE open (id int PRIMARY KEY) PARTITION BY LIST (id); CREATE TABLE open_1 PARTITION OF open DEFAULT; \
    CREATE TABLE guarded (id int PRIMARY KEY) PARTITION BY LIST (id); ALTER TABLE guarded ENABLE ROW LEVEL SECURITY; \
    CREATE TABLE guarded_1 PARTITION OF guarded DEFAULT; CREATE VIEW secret AS SELECT 1 AS one; REVOKE ALL ON secret FROM bot";
const AROUND: &str = "CREATE SCHEMA around; CREATE TABLE around.wage (id int PRIMARY KEY); INSERT INTO around.wage VALUES (1); \
    ALTER TABLE around.wage ENABLE ROW LEVEL SECURITY; CREATE VIEW around.shows AS TABLE around.wage; \
    CREATE VIEW around.above AS TABLE around.shows; CREATE VIEW around.asks WITH (security_invoker) AS TABLE around.wage; \
    CREATE MATERIALIZED VIEW around.stored AS TABLE around.asks; CREATE TABLE around.child (PRIMARY KEY (id)) INHERITS (around.wage); \
    CREATE TABLE around.revoked (id int PRIMARY KEY); REVOKE ALL ON around.revoked FROM bot; \
    REVOKE INSERT, UPDATE, DELETE ON around.revoked FROM shop; CREATE VIEW around.of_revoked AS TABLE around.revoked; \
    CREATE VIEW around.plain AS SELECT 1 AS id";
/// What the role `ROLE` may read, and may write.
const RIGHTS: &str = "SELECT concat_ws(' | ', string_agg(relname, ' ' ORDER BY relname) FILTER (WHERE has_table_privilege('ROLE', c.oid, 'SELECT')), \
    string_agg(relname, ' ' ORDER BY relname) FILTER (WHERE has_table_privilege('ROLE', c.oid, 'INSERT, UPDATE, DELETE'))) FROM pg_class c \
    WHERE relkind IN ('r', 'p', 'v', 'm') AND relnamespace::regnamespace::text IN ('public', '\"Later one\"') \
      AND has_schema_privilege('ROLE', relnamespace, 'USAGE')";

impl Cluster {
    /// `synapsectl role`, as a superuser on this port. A password comes from a file, as an editor on Windows saves it.
    pub(crate) async fn role(&self, port: u16, words: &str) -> String {
        let file = self.dir().join("password");
        std::fs::write(&file, "\u{feff}pass word\r\n").unwrap();
        let dsn = format!("host=127.0.0.1 port={port} user=postgres dbname=app");
        let mut words = Vec::from_iter(["role"].into_iter().chain(words.split(' ')).chain(["--dsn", &dsn]));
        if ["create", "rotate"].contains(&words[1]) {
            words.extend(["--password-file", file.to_str().unwrap()]);
        }
        self.ctl("n1", &words).await
    }
}

#[tokio::test]
async fn a_preset_holds_on_all_nodes_and_for_later_tables() {
    let cluster = start(&[Server::Own, Server::Eighteen], "").await;
    let [writer, other] = &cluster.by_role().await;
    let (port, mut app) = (cluster.port(other), cluster.client(writer).await);
    cluster.sql_all("GRANT CREATE ON DATABASE app TO app").await;
    app.value("CREATE TABLE notes (id serial PRIMARY KEY)").await;
    has(
        &cluster
            .role(port, "create bot --preset agent --allow-insert none")
            .await,
        "exit 5",
    );
    has(
        &cluster
            .role(port, "create bot --preset agent --allow-insert notes")
            .await,
        "exit 0",
    );
    has(&cluster.role(port, "create bot --preset app").await, "already exists");
    has(&cluster.role(port, "create shop --preset app").await, "exit 0");
    let own_port = cluster.node(writer).postgres_port;
    has(
        &cluster.role(own_port, "create report --preset readonly").await,
        "exit 0",
    );
    app.value(LATER).await;
    app.value("CREATE OR REPLACE VIEW secret AS SELECT 2 AS one").await;
    app.value("ALTER TABLE public.notes ADD n serial").await;
    cluster.settle().await;
    let all = "a b guarded m notes open open_1 secret t v";
    for node in [writer, other] {
        for (role, rights) in [
            ("bot", all.replace("secret ", "") + " | notes"),
            ("report", all.to_owned()),
            ("shop", format!("{all} | {all}")),
        ] {
            assert_eq!(
                cluster.value(node, &RIGHTS.replace("ROLE", role)).await,
                Some(rights),
                "{role} on {node}"
            );
        }
    }
    has(&cluster.ctl("n1", &["schema", "diff"]).await, "exit 0");
    for (role, sql) in [
        ("bot", "INSERT INTO notes DEFAULT VALUES"),
        ("shop", "INSERT INTO \"Later one\".a VALUES (1)"),
    ] {
        has(
            &Raw::connect(port, &[("user", role)]).await.query(sql).await,
            "INSERT 0 1",
        );
    }
    let list = cluster.role(port, "list").await;
    let list = Vec::from_iter(list.split_whitespace().skip(6)).join(" ");
    assert_eq!(
        list,
        "bot agent yes notes report readonly yes - shop app yes all tables"
    );
    cases!(
        nothing_leads_around_a_table(&cluster, &mut app),
        is_rotated_and_dropped(&cluster, writer, other),
        is_told_and_recorded(&cluster, &mut app)
    );
}

async fn nothing_leads_around_a_table(cluster: &Cluster, app: &mut Raw) {
    app.value(AROUND).await;
    cluster
        .ddl("CREATE VIEW around.history AS SELECT summary FROM synapse.ddl_history")
        .await;
    has(
        &cluster.role(cluster.port("n1"), "create late --preset app").await,
        "exit 0",
    );
    cluster.settle().await;
    let rights = RIGHTS.replace("'public', '\"Later one\"'", "'around'");
    for node in cluster.names() {
        for (role, wanted) in [
            ("bot", "asks plain wage"),
            ("report", "asks of_revoked plain revoked wage"),
            ("shop", "asks of_revoked plain revoked wage | asks plain wage"),
            (
                "late",
                "asks of_revoked plain revoked wage | asks of_revoked plain revoked wage",
            ),
        ] {
            let found = cluster.value(&node, &rights.replace("ROLE", role)).await;
            assert_eq!(found.as_deref(), Some(wanted), "{role} on {node}");
        }
    }
    let mut report = Raw::connect(cluster.port("n1"), &[("user", "report")]).await;
    assert_eq!(report.value("SELECT count(*) FROM around.asks").await, "0");
    has(&report.query("TABLE around.shows").await, "E42501");
    // A statement that opens a way around a table closes it too. One that was granted by hand stays.
    app.value("GRANT SELECT ON around.shows TO report").await;
    for (sql, closed) in [
        ("REVOKE SELECT ON around.revoked FROM report", "of_revoked"),
        ("ALTER VIEW around.asks RESET (security_invoker)", "asks"),
        (
            "CREATE OR REPLACE VIEW around.plain AS SELECT id FROM around.wage",
            "plain",
        ),
    ] {
        has(&app.query(sql).await, "N00000");
        has(&report.query(&format!("TABLE around.{closed}")).await, "E42501");
    }
    let leaks = "SELECT string_agg(it, '; ') FROM synapse.preset_leaks() AS it";
    cluster.settle().await;
    for node in cluster.names() {
        let left = cluster.value(&node, leaks).await;
        assert_eq!(left.as_deref(), Some("REVOKE SELECT ON around.shows FROM report"));
    }
}

async fn is_rotated_and_dropped(cluster: &Cluster, writer: &str, other: &str) {
    let port = cluster.port(other);
    let secret = "SELECT rolpassword FROM pg_authid WHERE rolname = 'bot'";
    let before = cluster.value(writer, secret).await;
    has(&cluster.role(port, "rotate bot").await, "exit 0");
    let after = cluster.value(writer, secret).await;
    assert_ne!(before, after);
    cluster.until_value(other, secret, &after.unwrap()).await;
    has(
        &cluster.role(port, "drop app --confirm").await,
        "no role app was made from a preset",
    );
    has(&cluster.role(port, "drop bot").await, "exit 5");
    has(&cluster.role(port, "drop bot --confirm").await, "exit 0");
    cluster.until_value(other, "SELECT count(to_regrole('bot'))", "0").await;
}

async fn is_told_and_recorded(cluster: &Cluster, app: &mut Raw) {
    has(&app.query("ALTER TABLE open ENABLE ROW LEVEL SECURITY").await, "N00000");
    let mut admin = Raw::connect(cluster.port("n1"), &[("user", "postgres")]).await;
    for sql in [
        "GRANT pg_write_all_data TO report WITH ADMIN OPTION",
        "ALTER ROLE report NOLOGIN",
        "ALTER ROLE report RENAME TO retired",
        "GRANT pg_monitor TO retired",
        "REVOKE pg_monitor FROM retired",
        "GRANT TRUNCATE ON t TO retired",
    ] {
        admin.value(sql).await;
    }
    has(&cluster.role(cluster.port("n1"), "list").await, "notes, t");
    let entries = cluster.ctl("n1", &["audit", "list", "--limit", "500"]).await;
    for change in [
        r#""create""#,
        r#"["password"]"#,
        r#""drop""#,
        "member pg_write_all_data with admin option",
        r#"["NOLOGIN"]"#,
        r#""changes":["rename to retired"],"role":"report"}"#,
        "no member pg_monitor",
        r#""roles":["retired","postgres"]"#,
    ] {
        has(&entries, change);
    }
    assert!(
        !entries.contains("SCRAM") && !entries.contains("synapse role"),
        "{entries}"
    );
}
