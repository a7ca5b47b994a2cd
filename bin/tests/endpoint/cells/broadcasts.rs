//! The law **one schema**: changes of the schema, of roles and of reference tables commit in all cells or in none.

use std::collections::BTreeSet;

use synapse_wal_testing::cases;

use super::routes::transcript;
use super::{B, FAILS_OVER, start_cells, without};
use crate::cluster::{Cluster, Server, What};
use crate::has;
use crate::raw::Raw;

const SCHEMA: &str = include_str!("broadcasts.sql");
const ROWS: &str = "INSERT INTO countries VALUES ('at', 'Österreich'), ('de', NULL); INSERT INTO cities (country, name) VALUES ('at', 'Wien');
    INSERT INTO orders SELECT k, id, CASE id WHEN 1 THEN 'at' END, 0 FROM generate_series(1, 3) AS k, generate_series(1, 2 - k % 2) AS id";
const KINDS: &str = "SELECT synapse.reference_table('countries'), synapse.reference_table('cities'), synapse.shard_table('orders', 'k')";
const COPIES: &str = "SELECT md5(concat(ARRAY(SELECT c FROM countries c ORDER BY code COLLATE \"C\"), ARRAY(SELECT y FROM cities y ORDER BY id)))";
const LEFT_OVER: &str = "SELECT (SELECT count(*) FROM pg_prepared_xacts) + (SELECT count(*) FROM synapse.parts)
    + (SELECT count(*) FROM synapse.broadcasts) + (SELECT count(*) FROM synapse.fences() WHERE raised)";

/// `main` has the tables and their rows. The cell of each node gets the schema, is added, and gets the shard of a key.
async fn open(cluster: &Cluster, others: &[(&str, u32)]) {
    let mut main = cluster.client("n1").await;
    main.value(&format!("{SCHEMA}; {ROWS}; {KINDS}")).await;
    // A restore leaves this behind, of cells that had these places.
    let drawn = "INSERT INTO synapse.drawn SELECT 'cities_id_seq', generate_series(13, 14), 2000000000";
    cluster.sql("n1", drawn).await;
    for (node, key) in others {
        let (cell, mut client) = (&node[..1], cluster.cell_client(node).await);
        has(
            &cluster.ctl(node, &["cell", "add", cell, "--confirm"]).await,
            "it lacks table public.cities",
        );
        client
            .value(&format!(
                "{SCHEMA}; INSERT INTO log VALUES (1); INSERT INTO countries VALUES ('old')"
            ))
            .await;
        has(&cluster.ctl(node, &["cell", "add", cell]).await, "public.log has rows");
        client.value("DELETE FROM log").await;
        cluster.add_cell(node).await;
        assert_eq!(
            client.value("SELECT synapse.nextval('cities_id_seq') < 10000").await,
            "t"
        );
        let shard = cluster.value("n1", &format!("SELECT synapse.shard_of({key})")).await;
        has(&cluster.shard_move("n1", &shard.unwrap(), cell).await, "exit 0");
    }
}

impl Cluster {
    /// A node that has just started may lack some of its links.
    pub(super) async fn require_equal_schemas(&self, node: &str) {
        let compare = async || Some(self.ctl(node, &["schema", "diff"]).await).filter(|it| !it.contains("no link to"));
        has(&self.until("the schemas are compared", compare).await, "equal: yes");
    }
}

async fn all_are_equal(cluster: &Cluster, nodes: &[&str]) {
    let wanted = cluster.value("n1", COPIES).await.unwrap();
    for node in nodes {
        cluster.until_value(node, LEFT_OVER, "0").await;
        cluster.until_value(node, COPIES, &wanted).await;
    }
    cluster.require_equal_schemas(nodes[nodes.len() - 1]).await;
}

#[tokio::test]
async fn schema_roles_and_reference_rows_change_in_three_cells_as_on_one_server() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    cluster.add_to("c", "c1", Server::Own).await;
    cluster.until_mode("replicate").await;
    cluster.writer_of(&["c1"]).await;
    cluster.sql_all("GRANT CREATE ON DATABASE app TO app").await;
    cluster.create_plain("n1").await;
    let mut twin = cluster.routed(cluster.port("n1"), &[]).await;
    twin.direct.value(&format!("{SCHEMA}; {ROWS}")).await;
    open(&cluster, &[("b1", 1), ("c1", 3)]).await;
    let wrong = transcript(&cluster, include_str!("broadcasts.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        roles_follow(&cluster),
        policies_follow(&cluster),
        writers_of_one_row_take_turns(&cluster),
        all_are_equal(&cluster, &["n1", "b1", "c1"]),
        differences_are_found(&cluster),
        a_removed_cell_is_not_needed(&mut cluster)
    );
}

async fn differences_are_found(cluster: &Cluster) {
    let mut admin = Raw::connect(cluster.port("b1"), &[("user", "postgres")]).await;
    admin
        .value("ALTER TABLE countries DISABLE TRIGGER ALL; ALTER TABLE countries ENABLE TRIGGER ALL")
        .await;
    admin.value("SET session_replication_role = replica").await;
    for sql in [
        "DELETE FROM countries",
        "INSERT INTO countries VALUES ('no')",
        "TRUNCATE items",
    ] {
        has(&admin.query(sql).await, "E0A000");
    }
    let unguarded = |sql| format!("SET session_replication_role = replica; SET synapse.ddl = 'cell'; {sql}");
    let harm = unguarded("UPDATE countries SET name = 'harmed' WHERE code = 'de'; INSERT INTO items VALUES (2)");
    cluster.sql("b1", &harm).await;
    let found = cluster.ctl("c1", &["cell", "verify"]).await;
    has(
        &found,
        "exit 1: in cell b, the reference table public.countries differs",
    );
    has(&found, "in cell b, public.items has 1 row(s)");
    let mut client = cluster.client("n1").await;
    has(
        &client.query("UPDATE countries SET area = 1 WHERE code = 'de'").await,
        "E55000",
    );
    client.value("SELECT synapse.reference_table('countries')").await;
    cluster.sql("b1", &unguarded("DELETE FROM items WHERE k = 2")).await;
    has(&cluster.ctl("c1", &["cell", "verify"]).await, "exit 0");
}

async fn policies_follow(cluster: &Cluster) {
    let set = ["table", "set", "--table", "orders", "--policy", "first-write-wins"];
    has(&cluster.ctl("b1", &set).await, "set it on a node of main");
    has(&cluster.ctl("n1", &set).await, "exit 0");
    has(
        &cluster
            .ctl("n1", &["table", "set", "--table", "orders", "--foreign-keys", "report"])
            .await,
        "exit 0",
    );
    let latest = "SELECT concat(min(policy), ' ', min(foreign_keys)) FROM synapse.policies WHERE table_name = 'orders'";
    for node in ["b1", "c1"] {
        cluster.until_value(node, latest, "first-write-wins report").await;
    }
}

async fn roles_follow(cluster: &Cluster) {
    let mut admin = Raw::connect(cluster.port("b1"), &[("user", "postgres")]).await;
    admin.value("CREATE ROLE reader LOGIN PASSWORD 'secret'").await;
    let script = "Q BEGIN|Q CREATE ROLE clerk|Q GRANT SELECT ON orders TO clerk|Q GRANT UPDATE (name), SELECT (code) ON countries TO clerk\
        |Q GRANT clerk TO reader|Q ALTER ROLE reader SET work_mem = 777|Q COMMIT";
    has(&admin.run(script).await, "COMMIT ZI");
    let mut passwords = BTreeSet::new();
    for node in ["n1", "b1", "c1"] {
        passwords.insert(
            cluster
                .value(node, "SELECT rolpassword FROM pg_authid WHERE rolname = 'reader'")
                .await
                .unwrap(),
        );
    }
    assert_eq!(passwords.len(), 1);
    let mut reader = Raw::connect(cluster.port("c1"), &[("user", "reader")]).await;
    assert_eq!(
        reader
            .value("SELECT DISTINCT current_setting('work_mem') FROM orders WHERE k = 1")
            .await,
        "777kB"
    );
    assert_eq!(
        reader.query("UPDATE countries SET name = 'D' WHERE code = 'de'").await,
        "UPDATE 1 ZI"
    );

    // A client that takes its own changes learns no other role's password.
    reader
        .value("BEGIN; SELECT synapse.begin_broadcast(false), synapse.follow_roles(true)")
        .await;
    cluster.sql_alone("n1", "ALTER ROLE clerk PASSWORD 'other'").await;
    let taken = "SELECT convert_from(decode(batch, 'hex'), 'UTF8') FROM synapse.take_broadcast(false)";
    assert_eq!(reader.value(taken).await, r#"[["roles", []]]"#);
    reader.value("ROLLBACK").await;
}

/// Each sees in every cell what the one before has written.
async fn writers_of_one_row_take_turns(cluster: &Cluster) {
    let write = async |node| {
        let mut client = cluster.client(node).await;
        for _ in 0..10 {
            client
                .value("INSERT INTO countries VALUES ('zz') ON CONFLICT (code) DO UPDATE SET name = random()")
                .await;
            client
                .value("DELETE FROM countries WHERE code = 'zz' AND area > 1")
                .await;
        }
    };
    tokio::join!(write("n1"), write("b1"), write("c1"));
}

async fn a_removed_cell_is_not_needed(cluster: &mut Cluster) {
    for (arguments, wanted) in [
        ("cell remove main --confirm", "so it stays"),
        ("cell remove c --confirm", "synapsectl cell drain c"),
        ("shard move 0-255 --to main --confirm", "exit 0"),
        ("cell remove c", "exit 5"),
        ("cell remove c --confirm", "Cell c is removed."),
        ("cell list", "cell c: not added"),
        ("shard move 0 --to c --confirm", "synapsectl cell add c"),
    ] {
        has(&cluster.ctl("b1", &Vec::from_iter(arguments.split(' '))).await, wanted);
    }
    cluster.kill("c1", What::Both).await;
    cluster.client("n1").await.value("DROP TABLE log").await;
    assert_eq!(cluster.value("b1", "SELECT to_regclass('log')").await, None);
}

/// A migration with rows in both cells. Its part in `b` is stored, and it is decided when the session is dropped.
async fn held(cluster: &Cluster, name: &str) -> (Raw, tokio_postgres::Client) {
    let mut client = cluster.client("n1").await;
    for sql in [
        "BEGIN",
        "UPDATE orders SET total = total + 1 WHERE k = 1",
        "ALTER TABLE orders ADD {} text DEFAULT 'old'",
        "INSERT INTO countries VALUES ('{}')",
        "UPDATE orders SET ({}, country) = ('new', '{}') WHERE k = 1",
        "ALTER TABLE cities ADD {} uuid DEFAULT gen_random_uuid()",
        "UPDATE orders SET total = total + 1 WHERE k = 2",
    ] {
        client.value(&sql.replace("{}", name)).await;
    }
    let lock = cluster.open("n1", "LOCK TABLE synapse.commits IN SHARE MODE").await;
    client.send("Q COMMIT").await;
    let decides = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation' AND query LIKE '%note_commit%'";
    cluster.until_value("n1", decides, "1").await;
    (client, lock)
}

async fn has_committed(cluster: &Cluster, name: &str, total: u32) {
    let mut client = cluster.client("n1").await;
    let sql = format!("SELECT concat_ws(' ', total, {name}, country) FROM orders WHERE k = 1 AND id = 1");
    assert_eq!(client.value(&sql).await, format!("{total} new {name}"));
    assert_eq!(
        client.value("SELECT total FROM orders WHERE k = 2 AND id = 1").await,
        total.to_string()
    );
}

#[tokio::test]
async fn a_migration_stays_whole_when_a_writer_is_lost_between_its_phases() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Own; 3], FAILS_OVER).await;
    open(&cluster, &[("b1", 1)]).await;

    // The decider has not committed, so the transaction is repeated.
    let (mut client, lock) = held(&cluster, "again").await;
    cluster.kill("n1", What::Postgres).await;
    drop(lock);
    cluster.start_again("n1", What::Postgres).await;
    assert_eq!(client.read("Z").await, "COMMIT ZI", "{}", cluster.report().await);
    has_committed(&cluster, "again", 1).await;

    for (name, total, what) in [
        ("server", 2, What::Postgres),
        ("back", 3, What::Both),
        ("gone", 4, What::Both),
    ] {
        let comes_back = name != "gone";
        let (lost, _) = cluster.writer_of(&B).await;
        let (mut client, lock) = held(&cluster, name).await;
        cluster.kill(&lost, what).await;
        drop(lock);
        assert_eq!(client.read("Z").await, "COMMIT ZI", "{}", cluster.report().await);
        has_committed(&cluster, name, total).await;
        let rest = without(&B, &lost);
        match comes_back {
            true => cluster.start_again(&lost, what).await,
            false => has(
                &cluster.ctl(rest[0], &["node", "remove", &lost, "--confirm"]).await,
                "exit 0",
            ),
        }
        all_are_equal(&cluster, &[&["n1"][..], if comes_back { &B } else { &rest }].concat()).await;
    }
}

/// The next writer has the part's reference rows, and needs no word of the lost one.
#[tokio::test]
async fn reference_rows_outlive_a_crash_between_the_phases() {
    let mut cluster = start_cells(&[Server::Own], &[Server::Own], "wait-timeout = '3m'").await;
    open(&cluster, &[("b1", 1)]).await;
    let mut client = cluster.client("n1").await;
    client
        .run("Q BEGIN|Q UPDATE countries SET code = 'au' WHERE code = 'at'|Q INSERT INTO countries VALUES ('ch')")
        .await;
    let lock = cluster.open("n1", "LOCK TABLE synapse.commits IN SHARE MODE").await;
    client.send("Q COMMIT").await;
    let decides = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'relation' AND query LIKE '%note_commit%'";
    cluster.until_value("n1", decides, "1").await;
    let name = cluster.value("b1", "SELECT gid FROM pg_prepared_xacts").await.unwrap();
    assert!(!name.ends_with("final"), "{name}");
    // As a former writer does.
    cluster.sql("b1", &format!("ROLLBACK PREPARED '{name}'")).await;
    cluster.kill("b1", What::Both).await;
    drop(lock);
    cluster.start_again("b1", What::Both).await;
    assert_eq!(client.read("Z").await, "COMMIT ZI", "{}", cluster.report().await);
    assert_eq!(client.value("SELECT country FROM orders WHERE k = 1").await, "au");
    all_are_equal(&cluster, &["n1", "b1"]).await;
}
