//! `synapsectl schema diff`.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::Value;

use crate::cluster::{Cluster, Server, What};

const SCHEMA: &str = "
    CREATE ROLE app; INSERT INTO synapse.trusted_owners VALUES ('app');
    CREATE ROLE reader; CREATE SCHEMA shop AUTHORIZATION app; SET ROLE app; SET search_path = shop;
    CREATE TYPE mood AS ENUM ('good'); CREATE TYPE pair AS (a int, b int); CREATE DOMAIN cents AS int NOT NULL CHECK (VALUE >= 0);
    CREATE FUNCTION fine(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS E'BEGIN\\nRETURN $1 > 0;\\nEND';
    REVOKE EXECUTE ON FUNCTION fine FROM PUBLIC;
    CREATE TABLE t (id serial PRIMARY KEY, a text, b int CHECK (fine(b)), c cents, d int, e int);
    CREATE TABLE \"Läger\" (a int, b int); CREATE INDEX i ON t (a);
    CREATE TABLE p (id int PRIMARY KEY) PARTITION BY RANGE (id); CREATE TABLE p1 PARTITION OF p DEFAULT;
    CREATE TABLE child (id int REFERENCES p);
    CREATE VIEW v AS SELECT id FROM t; CREATE POLICY own ON t USING (a = current_user);
    CREATE TRIGGER quiet BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
    GRANT ALL ON t TO reader; ALTER DEFAULT PRIVILEGES IN SCHEMA shop GRANT SELECT ON TABLES TO reader";

/// A change on one node, and the one difference that it adds.
const DRIFT: &[(&str, &str)] = &[
    ("ALTER TABLE t ADD f int", "table shop.t: column f"),
    ("ALTER TABLE t ALTER d TYPE bigint", "table shop.t: column d"),
    ("ALTER TABLE t ALTER e SET NOT NULL", "table shop.t: column e"),
    ("ALTER TABLE t ALTER b SET DEFAULT 1", "table shop.t: column b"),
    ("ALTER TABLE t ADD UNIQUE (d)", "table shop.t: constraint t_d_key"),
    (
        "DROP INDEX i; CREATE INDEX i ON t (a DESC)",
        "table shop.t: index shop.i",
    ),
    ("ALTER TABLE t DISABLE TRIGGER quiet", "table shop.t: trigger quiet"),
    ("ALTER TABLE t ENABLE ROW LEVEL SECURITY", "table shop.t: "),
    ("ALTER POLICY own ON t TO reader", "table shop.t: policy own"),
    ("REVOKE DELETE ON t FROM reader", "table shop.t: privileges of reader"),
    (
        "GRANT SELECT (a) ON t TO PUBLIC",
        "table shop.t: privileges of PUBLIC on a",
    ),
    ("COMMENT ON COLUMN t.a IS 'x'", "table shop.t: comment on a"),
    (
        "ALTER TABLE \"Läger\" DROP a, ADD a int",
        "table shop.\"Läger\": order of columns",
    ),
    ("ALTER TABLE child OWNER TO reader", "table shop.child: owner"),
    (
        "CREATE TABLE p2 PARTITION OF p FOR VALUES FROM (1) TO (9)",
        "table shop.p2: ",
    ),
    (
        "CREATE OR REPLACE VIEW v AS SELECT id FROM t WHERE b > 1",
        "view shop.v: query",
    ),
    ("ALTER TYPE mood ADD VALUE 'bad'", "type shop.mood: "),
    ("ALTER TYPE pair ADD ATTRIBUTE c int", "type shop.pair: "),
    (
        "ALTER DOMAIN cents DROP CONSTRAINT cents_check",
        "type shop.cents: constraint cents_check",
    ),
    ("ALTER SEQUENCE t_id_seq AS bigint", "sequence shop.t_id_seq: "),
    ("CREATE EXTENSION citext", "extension citext: "),
    (
        "CREATE OR REPLACE FUNCTION fine(int) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS E'BEGIN\\nRETURN $1 > 1;\\nEND'",
        "function shop.fine(integer): ",
    ),
    (
        "ALTER DEFAULT PRIVILEGES FOR ROLE app REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC",
        "default acl for role app on functions: ",
    ),
];

async fn diff(cluster: &Cluster) -> Value {
    cluster.get("n2", "/v1/schema/diff").await.unwrap().json()
}

fn shown(cluster: &Cluster, object: &str) -> (i32, String) {
    let output = cluster.synapsectl("n1", &["schema", "diff", object]);
    (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn each_drift_is_one_difference_and_what_the_daemon_does_is_none() {
    let mut cluster = Cluster::start_manual(&[Server::Own, Server::Eighteen, Server::Own]).await;
    cluster
        .sql("n3", "CREATE TABLE other_oids (); DROP TABLE other_oids")
        .await;
    cluster.sql_all(SCHEMA).await;
    // More facts than one part of an answer holds.
    cluster
        .sql_all(
            "DO $$ BEGIN FOR i IN 1..300 LOOP EXECUTE format('CREATE VIEW v%s AS SELECT 1 AS a', i); END LOOP; END $$",
        )
        .await;
    let drain = async || {
        cluster
            .synapsectl("n1", &["node", "drain", "n1"])
            .status
            .success()
            .then_some(())
    };
    cluster.until("n1 is drained", drain).await;
    let session = cluster.session("n3").await;
    session
        .batch_execute("CREATE TEMP TABLE scratch (id serial)")
        .await
        .unwrap();
    let (code, text) = shown(&cluster, "");
    assert_eq!(code, 0, "{text}");

    let mut expected = BTreeSet::new();
    for (change, difference) in DRIFT {
        cluster.sql("n3", &format!("SET search_path = shop; {change}")).await;
        expected.insert((*difference).to_owned());
        let diff = diff(&cluster).await;
        let name = |found: &Value| ["object", "part"].map(|key| found[key].as_str().unwrap()).join(": ");
        let found: BTreeSet<String> = diff["differences"].as_array().unwrap().iter().map(name).collect();
        assert_eq!(found, expected, "{change}: {diff}");
    }
    let (code, text) = shown(&cluster, "fine");
    let lines = "function shop.fine(integer), from line 6\n    n1, n2  RETURN $1 > 0;\n    n3      RETURN $1 > 1;\n\n";
    assert!(code == 1 && text.starts_with(lines), "{text}");
    assert_eq!(shown(&cluster, "misspelt").0, 2);

    session.batch_execute("BEGIN; LOCK shop.t").await.unwrap();
    let (code, text) = shown(&cluster, "");
    assert!(code == 3 && text.contains("holds a lock"), "{text}");
    cluster.kill("n3", What::Both).await;
    let (code, text) = shown(&cluster, "");
    assert!(code == 3 && text.contains("not compared: n3"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_statements_for_missing_roles_make_the_nodes_equal() {
    let cluster = Cluster::start(&[Server::Own, Server::Eighteen]).await;
    let roles = r#"
        CREATE ROLE "z team"; CREATE ROLE "a';--" LOGIN NOINHERIT CONNECTION LIMIT 3 VALID UNTIL '2040-01-01' PASSWORD 'secret';
        GRANT "z team" TO "a';--" WITH ADMIN OPTION; GRANT pg_monitor TO "z team"; GRANT CREATE ON DATABASE app TO "z team";
        ALTER ROLE "z team" SET search_path = "$user", "a;b, ""c", public; ALTER ROLE "a';--" IN DATABASE app SET work_mem = '8MB'"#;
    cluster.sql("n1", roles).await;
    cluster
        .sql(
            "n2",
            "CREATE ROLE b CREATEDB; ALTER ROLE b SET search_path = ''; ALTER DATABASE app SET timezone = 'Asia/Tokyo'",
        )
        .await;
    let found = diff(&cluster).await;
    assert!(!found.to_string().contains("SCRAM"), "{found}");
    for node in ["n1", "n2"] {
        let statements: Vec<String> = serde_json::from_value(found["statements"][node].clone()).unwrap();
        let script = cluster.dir().join("roles.sql");
        std::fs::write(&script, statements.join("\n")).unwrap();
        let mut psql = Command::new(Server::Own.bin().join("psql"));
        let ran = psql
            .args([&cluster.node(node).dsn, "--set=ON_ERROR_STOP=1", "--file"])
            .arg(script)
            .output()
            .unwrap();
        assert!(ran.status.success(), "{statements:?}: {ran:?}");
    }
    let (code, text) = shown(&cluster, "");
    assert_eq!(code, 0, "{text}");
    let made = "SELECT rolcanlogin AND rolconnlimit = 3 AND pg_has_role(oid, 'pg_monitor', 'MEMBER') \
                AND has_database_privilege('z team', 'app', 'CREATE') FROM pg_roles WHERE rolname = 'a'';--'";
    assert_eq!(cluster.value("n2", made).await.as_deref(), Some("t"));
}
