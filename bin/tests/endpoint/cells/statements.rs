//! What a statement of several cells reads while others commit, which locks it takes first, and where its limits are.

use futures_util::future::join_all;
use synapse_shard_relay::wire::put;
use synapse_wal_testing::cases;

use super::{bank, start_cells};
use crate::cluster::{Cluster, Server};
use crate::has;
use crate::raw::Raw;

const SCHEMA: &str = "CREATE TABLE copies (k int PRIMARY KEY, balance int); CREATE TABLE rates (id int PRIMARY KEY, rate int);
    CREATE TABLE codes (k text PRIMARY KEY, code char(5)); CREATE TABLE tasks (id bigserial PRIMARY KEY, k int NOT NULL);
    SELECT synapse.shard_table(it::regclass, 'k') FROM unnest('{copies, codes, tasks}'::text[]) AS it;
    SELECT synapse.reference_table('rates')";
pub(super) const WAITING: &str =
    "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND wait_event_type = 'Lock'";

async fn open() -> Cluster {
    let cluster = start_cells(
        &[Server::Own],
        &[Server::Eighteen],
        "failover-after = '1m', gather-limit = '128kB'",
    )
    .await;
    bank::open(&cluster, &["n1", "b1"]).await;
    let mut client = cluster.client("n1").await;
    client.value(SCHEMA).await;
    client.value("INSERT INTO copies SELECT k, 0 FROM accounts").await;
    cluster
}

impl Cluster {
    /// Waits until so many sessions of the application wait for a lock, in both cells together.
    pub(super) async fn until_locked_out(&self, count: i64) {
        let look =
            async || (self.number("n1", WAITING).await + self.number("b1", WAITING).await == count).then_some(());
        self.until(&format!("{count} wait for a lock"), look).await;
    }
}

/// A client whose transfer between the cells lacks only its commit.
async fn open_transfer(cluster: &Cluster, number: u32) -> Raw {
    let mut client = cluster.client("n1").await;
    for sql in bank::transfer(number, 1, 2) {
        client.value(&sql).await;
    }
    client
}

/// The law **one moment**.
#[tokio::test]
async fn a_write_sees_a_transfer_in_all_cells_or_in_none() {
    let cluster = open().await;
    let mut client = cluster.client("n1").await;
    let sum = "SELECT sum(balance) FROM copies";
    let writes = [
        (
            "UPDATE copies SET balance = a.balance FROM accounts a WHERE a.k = copies.k",
            "UPDATE 9",
            sum,
        ),
        (
            "INSERT INTO copies SELECT k, balance FROM accounts ON CONFLICT (k) DO UPDATE SET balance = excluded.balance",
            "INSERT 0 9",
            sum,
        ),
        (
            "MERGE INTO copies USING accounts a ON a.k = copies.k WHEN MATCHED THEN UPDATE SET balance = a.balance",
            "MERGE 9",
            sum,
        ),
        (
            "UPDATE copies SET balance = (SELECT balance FROM accounts a WHERE a.k = copies.k) RETURNING 1",
            "(1) UPDATE 9",
            sum,
        ),
        ("DELETE FROM entries", "DELETE", "SELECT count(*) % 2 FROM entries"),
    ];
    for (number, (write, tag, zero)) in (1..).zip(writes) {
        let mut other = open_transfer(&cluster, number).await;
        other.value("UPDATE copies SET balance = balance").await;
        other.value("UPDATE entries SET amount = amount").await;
        let script = [format!("Q {write}"), format!("P {write}|B|E|S")];
        client.send(&script[number as usize % 2]).await;
        cluster.until_value("n1", WAITING, "1").await;
        other.value("COMMIT").await;
        let answer = client.read("Z").await;
        assert!(answer.contains(tag), "{write}: {answer} {}", client.error);
        assert_eq!(client.value(zero).await, "0", "{write}");
    }
    cases!(
        no_row_is_deleted_for_what_was_read_before_it_came(&cluster),
        a_row_is_followed_to_its_new_key(&cluster),
        writes_of_all_cells_lose_no_update_and_meet_no_deadlock(&cluster),
        a_large_write_outlasts_a_commit_and_gives_way_in_a_deadlock(&cluster),
        a_row_is_followed_without_the_policies_of_an_update(&cluster),
        only_a_role_that_may_change_a_row_locks_it(&cluster)
    );
}

async fn no_row_is_deleted_for_what_was_read_before_it_came(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    client.value("DELETE FROM entries").await;
    for (number, orphans) in [
        (10, "DELETE FROM entries WHERE transfer NOT IN (SELECT id FROM jobs)"),
        (11, "DELETE FROM jobs WHERE id NOT IN (SELECT transfer FROM entries)"),
    ] {
        client.send(&format!("P {orphans}|B|H")).await;
        assert_eq!(client.read("2").await, "1 2");
        let mut other = open_transfer(cluster, number).await;
        other.value(&format!("INSERT INTO jobs VALUES ({number})")).await;
        other.value("COMMIT").await;
        assert_eq!(client.run("E|S").await, "DELETE 0 ZI", "{orphans}");
    }
}

async fn a_row_is_followed_to_its_new_key(cluster: &Cluster) {
    let (mut client, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    for (write, tag) in [
        ("UPDATE entries SET amount = 0", "UPDATE 4"),
        ("DELETE FROM entries", "DELETE 4"),
    ] {
        other.value("BEGIN").await;
        other
            .value("UPDATE entries SET transfer = transfer + 100 WHERE k = 2")
            .await;
        client
            .send(&format!("Q {write} WHERE transfer > (SELECT count(*) FROM jobs)"))
            .await;
        cluster.until_locked_out(1).await;
        other.value("COMMIT").await;
        has(&client.read("Z").await, tag);
    }
    // A row without a key is followed to its new place.
    client.value("CREATE TABLE tags (k int, n int)").await;
    client.value("INSERT INTO tags VALUES (1), (1), (50)").await;
    other.value("BEGIN").await;
    other.value("UPDATE tags SET n = 1").await;
    client
        .send("Q DELETE FROM tags t WHERE k IN (SELECT k FROM accounts)")
        .await;
    cluster.until_locked_out(1).await;
    other.value("COMMIT").await;
    assert_eq!(client.read("Z").await, "DELETE 2 ZI");
}

async fn writes_of_all_cells_lose_no_update_and_meet_no_deadlock(cluster: &Cluster) {
    let add = async |_| {
        let mut client = cluster.client("n1").await;
        for _ in 0..5 {
            client.value("UPDATE copies SET balance = balance + 1").await;
        }
    };
    join_all((0..4).map(add)).await;
    let mut client = cluster.client("n1").await;
    assert_eq!(client.value("SELECT sum(balance) FROM copies").await, "180");
}

async fn a_large_write_outlasts_a_commit_and_gives_way_in_a_deadlock(cluster: &Cluster) {
    let (mut client, mut other) = (cluster.client("n1").await, open_transfer(cluster, 20).await);
    let large = "UPDATE copies SET balance = length(notes) FROM accounts a WHERE a.k = copies.k";
    other.value("UPDATE accounts SET notes = repeat('n', 30000)").await;
    other.value("UPDATE copies SET balance = 0").await;
    client.send(&format!("Q {large}")).await;
    cluster.until_locked_out(2).await;
    other.value("COMMIT").await;
    assert_eq!(client.read("Z").await, "UPDATE 9 ZI");
    assert_eq!(client.value("SELECT sum(balance) FROM copies").await, "27000");

    // The write has the rows of b, and waits in main. It is the older one, and one server would have no deadlock.
    let has_b =
        "SELECT count(*) FROM copies WHERE xmax::text <> '0' AND pg_xact_status(xmax::text::xid8) = 'in progress'";
    for (write, answer) in [
        ("UPDATE copies SET balance = balance + 1", "UPDATE 9"),
        (large, "E40001"),
    ] {
        client.value("BEGIN").await;
        client.value("SELECT count(*) FROM copies").await;
        other.value("BEGIN").await;
        other.value("UPDATE copies SET balance = 0 WHERE k = 2").await;
        client.send(&format!("Q {write}")).await;
        cluster.until_value("b1", has_b, "3").await;
        other.value("UPDATE copies SET balance = 0 WHERE k = 1").await;
        other.value("COMMIT").await;
        has(&client.read("Z").await, answer);
        let error = client.error.clone();
        assert!(write != large || error.contains("REPEATABLE READ"), "{error}");
        client.value("COMMIT").await;
        assert_eq!(client.value("SELECT max(balance) FROM copies").await, "3001");
    }
    assert_eq!(client.query(large).await, "UPDATE 9 ZI");
}

async fn a_row_is_followed_without_the_policies_of_an_update(cluster: &Cluster) {
    let (mut client, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    for sql in [
        "CREATE TABLE slips (k int, n int, PRIMARY KEY (k, n)); SELECT synapse.shard_table('slips', 'k')",
        "ALTER TABLE slips ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY",
        "CREATE POLICY seen ON slips USING (n < 500)",
        "CREATE POLICY fixed ON slips AS RESTRICTIVE FOR UPDATE USING (n <> 2)",
    ] {
        client.value(sql).await;
    }
    for write in [
        "DELETE FROM slips WHERE n NOT IN (SELECT id FROM jobs) AND k + n <> 3 + 3",
        "MERGE INTO slips USING (SELECT max(id) FROM jobs) j ON n <> j.max AND k + n <> 3 + 3 WHEN MATCHED THEN DELETE",
    ] {
        client.value("DELETE FROM slips").await;
        let rows = "INSERT INTO slips SELECT k, n FROM generate_series(1, 3) AS k, generate_series(1, 3) AS n";
        client.value(rows).await;
        other.value("BEGIN").await;
        other.value("UPDATE slips SET n = n + 100 WHERE n = 1").await;
        other.value("DELETE FROM slips WHERE k = 1 AND n = 3").await;
        client.send(&format!("Q {write}")).await;
        cluster.until_locked_out(1).await;
        other.value("COMMIT").await;
        has(&client.read("Z").await, "E 7 ZI");
        assert_eq!(
            client
                .value("SELECT string_agg(concat(k, '/', n), ' ') FROM slips")
                .await,
            "3/3"
        );
    }
    for tables in ["'pg_class', 'pg_class'", "'slips', 'pg_class'"] {
        let sql = format!("SELECT synapse.lock_row({tables}, '(0,1)')");
        has(&client.query(&sql).await, "E42501");
    }
}

async fn only_a_role_that_may_change_a_row_locks_it(cluster: &Cluster) {
    let (mut client, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    for sql in [
        "CREATE TABLE bins (n int PRIMARY KEY) PARTITION BY RANGE (n)",
        "CREATE TABLE low PARTITION OF bins FOR VALUES FROM (0) TO (10)",
        "CREATE TABLE high PARTITION OF bins DEFAULT",
        "REVOKE UPDATE ON bins FROM app",
    ] {
        client.value(sql).await;
    }
    let delete = "Q DELETE FROM bins WHERE n IN (SELECT k FROM accounts)";
    for (change, answer) in [
        ("UPDATE low SET n = 2", "DELETE 1"),
        ("DELETE FROM low; INSERT INTO high VALUES (50)", "E40001"),
    ] {
        client.value("INSERT INTO bins VALUES (1)").await;
        other.value(&format!("BEGIN; {change}")).await;
        client.value("BEGIN; SELECT count(*) FROM bins").await;
        client.send(delete).await;
        cluster.until_locked_out(1).await;
        other.value("COMMIT").await;
        has(&client.read("Z").await, answer);
        client.value("COMMIT").await;
    }
    client.value("REVOKE DELETE ON bins FROM app").await;
    let merge = "MERGE INTO bins USING (SELECT 50 + 0 * max(k) AS n FROM accounts) s ON s.n = bins.n \
        WHEN NOT MATCHED THEN INSERT VALUES (s.n)";
    has(&client.query(merge).await, "E42501");
    has(&client.error, "REPEATABLE READ");
    client.value("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    assert_eq!(client.query(merge).await, "MERGE 0 ZT");
}

#[tokio::test]
async fn a_statement_ends_and_so_does_the_transaction_of_a_client_that_has_gone() {
    let cluster = open().await;
    let mut client = cluster.client("n1").await;
    for sql in [
        "INSERT INTO tasks (k) SELECT i FROM generate_series(1, 4) AS i",
        "BEGIN",
        "CREATE TEMP TABLE incoming (a int) ON COMMIT DROP",
        "INSERT INTO incoming VALUES (1)",
        "COMMIT",
    ] {
        client.value(sql).await;
    }
    let mut holder = open_transfer(&cluster, 1).await;
    for script in [
        "Q UPDATE accounts SET balance = 5",
        "P UPDATE accounts SET balance = 5|B|E|S",
        "Q UPDATE accounts SET balance = 5 WHERE k = 1|Q SELECT 1",
    ] {
        let mut leaver = cluster.client("n1").await;
        leaver.run("P BEGIN|B|E|S|Q UPDATE copies SET balance = 1").await;
        leaver.send(script).await;
        cluster.until_value("b1", WAITING, "1").await;
        drop(leaver);
        client.value("UPDATE copies SET balance = balance").await;
        cluster.until_locked_out(0).await;
    }
    let mut leaver = cluster.client("n1").await;
    leaver.value("BEGIN").await;
    leaver.send("Q UPDATE accounts SET notes = 'sent'|Q COMMIT").await;
    cluster.until_value("b1", WAITING, "1").await;
    drop(leaver);
    holder.value("ROLLBACK").await;
    cluster
        .until_value("b1", "SELECT max(notes) FROM accounts", "sent")
        .await;
    assert_eq!(client.value("SELECT sum(balance) FROM copies").await, "0");
}

/// The law **our locks come first**.
#[tokio::test]
async fn a_write_of_a_reference_table_waits_for_its_turn_without_a_lock_in_hand() {
    let cluster = open().await;
    let (mut client, mut migration) = (cluster.client("n1").await, cluster.client("n1").await);
    client.run("Pn UPDATE rates SET rate = 2|S").await;
    let scripts = [
        ("SELECT", "P UPDATE rates SET rate = 1|B|E|S"),
        ("SELECT", "Bn|E|S"),
        ("BEGIN", "Pm DELETE FROM rates WHERE id = 0|DSm|S|Bm|E|S"),
        (
            "BEGIN|Q UPDATE copies SET balance = 1 WHERE k = 1",
            "P UPDATE rates SET rate = 3|B|E|S",
        ),
        ("SELECT", "Q INSERT INTO rates SELECT 100 + k FROM accounts"),
    ];
    for (number, (before, script)) in (1..).zip(scripts) {
        cluster.console("n1", "RECONNECT").await;
        client.run(&format!("Q {before}")).await;
        migration.value("BEGIN").await;
        migration
            .value(&format!("CREATE TABLE step{number} (id int PRIMARY KEY)"))
            .await;
        client.send(&format!("{script}|Q COMMIT|Q SELECT 'end'")).await;
        cluster.until_locked_out(1).await;
        migration.value(&format!("ALTER TABLE rates ADD c{number} int")).await;
        migration.value("COMMIT").await;
        let answer = client.read("DZ").await;
        assert!(client.error.is_empty(), "{script}: {answer} {}", client.error);
    }
}

/// Runs a statement with these parameters as text. A type of 0 is left to the server.
async fn run_with(client: &mut Raw, sql: &str, of_type: u32, values: &[&str]) -> String {
    let (mut bytes, count) = (Vec::new(), u16::try_from(values.len()).unwrap().to_be_bytes());
    let types = of_type.to_be_bytes().repeat(values.len());
    let value = |it: &&str| [&u32::try_from(it.len()).unwrap().to_be_bytes(), it.as_bytes()].concat();
    let values = Vec::from_iter(values.iter().flat_map(value));
    put(&mut bytes, b'P', &[b"\0", sql.as_bytes(), b"\0", &count, &types]);
    put(&mut bytes, b'B', &[&[0; 4], &count, &values, &[0; 2]]);
    client.send_bytes(&bytes).await;
    client.run("E|S").await
}

#[tokio::test]
async fn types_limits_and_key_words_are_those_of_the_server() {
    let cluster = open().await;
    let mut client = cluster.client("n1").await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of('a1')").await.unwrap();
    has(&cluster.shard_move("n1", &shard, "b").await, "exit 0");
    client.value("INSERT INTO codes VALUES ('a1', 'a1')").await;
    let sql = "SELECT k FROM codes WHERE code = $1 AND k = $1";
    assert_eq!(run_with(&mut client, sql, 0, &["a1 "]).await, "1 2 (a1) SELECT 1 ZI");
    let sql = "SELECT k FROM accounts WHERE balance < $1 AND k = $1 ORDER BY k LIMIT 1 FOR UPDATE";
    assert_eq!(run_with(&mut client, sql, 0, &["1"]).await, "1 2 (1) SELECT 1 ZI");

    let columns = String::from_iter((1..1600).map(|it| format!(", c{it} \"char\"")));
    client
        .value(&format!(
            "CREATE TABLE wide (k int PRIMARY KEY{columns}); SELECT synapse.shard_table('wide', 'k')"
        ))
        .await;
    client.value("INSERT INTO wide (k) VALUES (1), (2)").await;
    has(&client.query("SELECT * FROM wide ORDER BY k").await, "SELECT 2");
    let sql = "SELECT count(*) FROM accounts WHERE balance < $1";
    has(&run_with(&mut client, sql, 23, &vec!["1"; 65_534]).await, "(9)");
    has(&run_with(&mut client, sql, 23, &vec!["1"; 65_535]).await, "E0A000");
    has(&client.error, "Send a list as one array");

    // It is stored in 12 kB. The cell refuses it, before it has built the text.
    client
        .value("INSERT INTO tenants (name) VALUES (repeat('x', 1000000))")
        .await;
    has(&client.query("SELECT name FROM tenants ORDER BY id").await, "E54000");
    has(&client.error, "exec_stmt_raise");

    if client.reported["server_version"].starts_with("15") {
        client.value("ALTER TABLE copies ADD \"system_user\" text").await;
        has(&client.query("UPDATE copies SET system_user = 'x'").await, "E0A000");
        has(&client.error, "write \"system_user\"");
        let function = "CREATE FUNCTION \"json_value\"(int, int) RETURNS bigint LANGUAGE sql RETURN (SELECT count(*) FROM accounts)";
        client.value(function).await;
        has(&client.query("SELECT json_value(1, 2)").await, "E0A000");
    }
}
