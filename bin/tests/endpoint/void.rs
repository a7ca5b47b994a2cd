//! Commits that only a lost writer has are void: their clients go on without it, and it takes them back.

use crate::cluster::{Cluster, What};
use crate::raw::Raw;
use crate::{THREE, has, start_many, start_with};

pub(crate) const KEYS: &str = "wait-timeout = '3m', failover-after = '6s'";
const TABLES: [&str; 7] = ["t", "users", "notes", "stock", "merged", "log", "bulk"];
const SCHEMA: &str = "SET ROLE app;
    CREATE TABLE users (id int PRIMARY KEY, n int GENERATED ALWAYS AS IDENTITY, mail text UNIQUE, bio text,
                        length int GENERATED ALWAYS AS (length(bio)) STORED);
    ALTER TABLE users ALTER bio SET STORAGE EXTERNAL;
    CREATE TABLE stock (id int PRIMARY KEY, amount int NOT NULL);
    CREATE TABLE merged (a int, b int, y int, x int, PRIMARY KEY (x, y));
    CREATE TABLE notes (id serial PRIMARY KEY, v int, body text);
    CREATE TABLE log (line text);
    CREATE TABLE bulk (id bigserial PRIMARY KEY, pad text)";
const ROWS: &str = "INSERT INTO t SELECT n, 0 FROM generate_series(1, 300) n;
    INSERT INTO users (id, mail, bio) SELECT n, 'm' || n, repeat('x', 9000) FROM generate_series(1, 6) n;
    INSERT INTO stock VALUES (1, 0), (2, 0); INSERT INTO merged VALUES (0, 0, 1, 2); INSERT INTO log VALUES ('a'), ('a'), ('b')";
/// They touch different rows, so all can wait for a quorum at once.
const IN_DOUBT: [&str; 10] = [
    "UPDATE t SET v = v + 1 WHERE id < 300",
    "DELETE FROM t WHERE id = 300",
    "UPDATE users SET bio = concat(bio, 'y') WHERE id <= 2",
    "UPDATE users SET id = 30 WHERE id = 3",
    "INSERT INTO users (id, mail) VALUES (100 + pg_backend_pid(), 'new')",
    "INSERT INTO notes (body) SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n",
    "UPDATE stock SET amount = amount + 1",
    "BEGIN; SET app.tenant = 'kept'; UPDATE merged SET a = a + 1; COMMIT",
    "WITH u AS (UPDATE log SET line = concat(line, '!') WHERE line = 'b') INSERT INTO log VALUES ('a')",
    "INSERT INTO bulk (pad) SELECT repeat(md5(n::text), 40) FROM generate_series(1, 5000) n",
];

/// Kills the writer while these transactions wait for a quorum. Returns their clients.
pub(crate) async fn lose(cluster: &mut Cluster, nodes: &[String; 3], transactions: &[&str]) -> Vec<Raw> {
    cluster.settle().await;
    lose_at_once(cluster, nodes, transactions).await
}

/// As [`lose`], whatever the peers have applied.
pub(crate) async fn lose_at_once(
    cluster: &mut Cluster,
    [writer, a, b]: &[String; 3],
    transactions: &[&str],
) -> Vec<Raw> {
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    let mut clients = Vec::new();
    for transaction in transactions {
        let (mut client, mut statements) = (cluster.client(a).await, transaction.split(';'));
        let last = statements.next_back().unwrap();
        for statement in statements {
            client.value(statement).await;
        }
        client.send(&format!("Q {last}")).await;
        clients.push(client);
    }
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    cluster
        .until_value(writer, waiting, &transactions.len().to_string())
        .await;
    // The daemon goes first. Otherwise it would hand the commits to its successor.
    cluster.kill(writer, What::Engine).await;
    cluster.kill(writer, What::Postgres).await;
    clients
}

#[tokio::test]
async fn void_commits_are_repeated_without_their_node_and_taken_back_there() {
    let mut cluster = start_with(&THREE, KEYS).await;
    cluster.ddl(SCHEMA).await;
    cluster
        .sql("n1", "SELECT synapse.set_conflict_policy('stock', 'counter(amount)')")
        .await;
    cluster
        .sql("n1", "SELECT synapse.set_conflict_policy('merged', 'merge')")
        .await;
    cluster.sql("n1", ROWS).await;
    let nodes @ [writer, a, _] = &cluster.by_role().await;
    for mut client in lose(&mut cluster, nodes, &IN_DOUBT).await {
        let answer = client.read("Z").await;
        assert!(
            client.error.is_empty() && !answer.contains("N01000"),
            "{answer} {}",
            client.error
        );
    }
    // Rows that the old writer will fetch go ahead: one takes the unique value of another, one moves, one goes.
    let mut client = cluster.client(a).await;
    for later in [
        "UPDATE users SET mail = 'gone' WHERE id = 4",
        "UPDATE users SET mail = 'm4' WHERE id = 1",
        "UPDATE users SET mail = 'passed' WHERE id = 5",
        "UPDATE users SET mail = 'm5' WHERE id = 5",
        "UPDATE users SET mail = 'passed' WHERE id = 2",
        "UPDATE users SET id = 31 WHERE id = 30",
        "DELETE FROM t WHERE id = 299",
    ] {
        client.value(later).await;
    }
    // Writes past the endpoints stand. They have seen the void commits.
    cluster.start_again(writer, What::Postgres).await;
    let direct = "UPDATE stock SET amount = amount + 10 WHERE id = 1; UPDATE merged SET b = 7; UPDATE t SET v = 50 WHERE id = 1; INSERT INTO log VALUES ('d');
        UPDATE notes SET v = 1";
    cluster.sql_alone(writer, direct).await;
    cluster.start_again(writer, What::Engine).await;
    cluster.resume_all().await;
    let facts = "SELECT concat_ws(' ', (SELECT sum(v) FROM t), (SELECT string_agg(concat(mail, ':', length), ',' ORDER BY mail) FROM users),
        (SELECT sum(amount) FROM stock), (SELECT a * 10 + b FROM merged), (SELECT string_agg(line, '' ORDER BY line) FROM log),
        (SELECT count(*) FROM bulk), (SELECT count(*) FROM synapse.voided), (SELECT count(*) FROM synapse.displaced))";
    let wanted = "347 gone:9000,m3:9000,m4:9001,m5:9000,m6:9000,new:,passed:9001 12 17 aaab!d 5000 10 0";
    cluster
        .until_value(writer, "SELECT count(*) > 0 FROM synapse.voided", "t")
        .await;
    // It may die before it has noted that, and the registers are rebuilt from journals that still hold the commits.
    for node in [writer, a] {
        cluster.kill(node, What::Engine).await;
        cluster.start_again(node, What::Engine).await;
    }
    cluster.until_ready().await;
    cluster.equal(&TABLES).await;
    assert_eq!(cluster.value(writer, facts).await.unwrap(), wanted);
}

/// No statement is retried, so no later write mends what the undo has left wrong.
#[tokio::test]
async fn rows_that_are_updated_in_place_come_back_whole() {
    let mut cluster = start_with(&THREE, KEYS).await;
    let schema = "SET ROLE app; CREATE TABLE keys (id int PRIMARY KEY); CREATE TABLE prices (id numeric PRIMARY KEY);
        CREATE TABLE pages (id int PRIMARY KEY, body text, length int GENERATED ALWAYS AS (length(body)) STORED);
        ALTER TABLE pages ALTER body SET STORAGE EXTERNAL";
    cluster.ddl(schema).await;
    let rows = "INSERT INTO keys VALUES (1), (2); INSERT INTO prices VALUES (1.0);
        INSERT INTO pages SELECT n, repeat('x', 9000) FROM generate_series(1, 5) n";
    cluster.sql("n1", rows).await;
    let nodes @ [writer, a, _] = &cluster.by_role().await;
    let void = [
        "UPDATE keys SET id = id WHERE id = 1",
        "DELETE FROM keys WHERE id = 2",
        "UPDATE prices SET id = 1.00",
        "UPDATE pages SET body = nullif(id, 1) WHERE id <= 3",
        "UPDATE pages SET id = 40 WHERE id = 4",
        "DELETE FROM pages WHERE id = 5",
    ];
    let void = void.map(|sql| format!("{sql} RETURNING pg_current_wal_lsn()"));
    for mut client in lose(&mut cluster, nodes, &void.each_ref().map(String::as_str)).await {
        has(&client.read("Z").await, "E08007");
    }
    // The peer has no row under this key any more.
    cluster
        .client(a)
        .await
        .value("UPDATE pages SET id = 30 WHERE id = 3")
        .await;
    cluster.start_again(writer, What::Both).await;
    cluster.resume_all().await;
    cluster.until_ready().await;
    cluster.equal(&["keys", "prices", "pages"]).await;
    let facts = "SELECT concat_ws(' ', sum(id), sum(length), (SELECT sum(id) FROM keys), (TABLE prices)) FROM pages";
    assert_eq!(cluster.value(writer, facts).await.unwrap(), "42 45000 3 1.0");
}

/// A conflict would cost the table's feeds.
#[tokio::test]
async fn a_row_that_is_fetched_ahead_makes_no_conflict() {
    let mut cluster = start_with(&THREE, KEYS).await;
    cluster.ddl(SCHEMA).await;
    cluster.sql("n1", ROWS).await;
    let nodes @ [writer, a, _] = &cluster.by_role().await;
    // It is not retried, so nothing writes its row again before the clash.
    let void = "UPDATE users SET mail = 'void' WHERE id = 1 RETURNING pg_current_wal_lsn()";
    has(&lose(&mut cluster, nodes, &[void]).await[0].read("Z").await, "E08007");
    let mut client = cluster.client(a).await;
    for later in [
        "UPDATE users SET mail = 'passed' WHERE id = 2",
        // It is too large to share a batch.
        IN_DOUBT[9],
        "UPDATE users SET mail = 'm2' WHERE id = 2",
        "UPDATE users SET mail = 'passed' WHERE id = 1",
    ] {
        client.value(later).await;
    }
    cluster.start_again(writer, What::Both).await;
    cluster.resume_all().await;
    cluster.until_ready().await;
    cluster.equal(&["users"]).await;
    let has_displaced = "SELECT pg_relation_size('synapse.displaced') > 0";
    assert_eq!(cluster.value(writer, has_displaced).await.unwrap(), "t");
    for table in ["displaced", "conflict_log"] {
        let count = format!("SELECT count(*) FROM synapse.{table}");
        assert_eq!(cluster.number(writer, &count).await, 0, "{table}");
    }
    assert_eq!(cluster.status(writer).await["conflicts"]["total"], 0);
    let state = cluster.data_dir(writer).join("node.json");
    let is_passed = async || (!std::fs::read_to_string(&state).unwrap().contains("fetched_up_to")).then_some(());
    cluster
        .until("the node has forgotten the peer's position", is_passed)
        .await;
}

/// Taken for a read, it would run again on the next writer, and its first commit would arrive late.
#[tokio::test]
async fn a_write_behind_a_stable_function_happens_once() {
    let mut cluster = start_with(&THREE, KEYS).await;
    let code = "SET ROLE app; CREATE TABLE fees (v int);
        CREATE FUNCTION charge() RETURNS int LANGUAGE sql AS 'INSERT INTO fees VALUES (1) RETURNING v';
        CREATE FUNCTION price() RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN charge(); END';
        CREATE FUNCTION by_name(f text, OUT v int) STABLE LANGUAGE plpgsql
            AS $$ BEGIN EXECUTE format('SELECT %I()', f) INTO v; END $$";
    let nodes @ [writer, a, _] = &cluster.by_role().await;
    let mut client = cluster.client(a).await;
    client.value(code).await;
    cluster.until_catalogue_is_current().await;
    for mut client in lose(&mut cluster, nodes, &["SELECT price()", "SELECT by_name('charge')"]).await {
        has(&client.read("Z").await, "SELECT 1 ZI");
    }
    cluster.start_again(writer, What::Both).await;
    cluster.resume_all().await;
    cluster
        .until_value(writer, "SELECT count(*) FROM synapse.voided", "2")
        .await;
    cluster.equal(&["fees"]).await;
    assert_eq!(client.value("SELECT count(*) FROM fees").await, "2");
}

/// No endpoint learns the id of such a commit. Arriving late, it would overwrite what was acknowledged since.
#[tokio::test]
async fn a_statement_that_commits_by_itself_is_void_too() {
    let mut cluster = start_with(&THREE, KEYS).await;
    let nodes @ [writer, a, b] = &cluster.by_role().await;
    let mut client = cluster.client(a).await;
    client
        .value("CREATE PROCEDURE pay(int) LANGUAGE sql AS 'UPDATE t SET v = v + 100 WHERE id IN ($1, -$1)'")
        .await;
    client
        .value("CREATE VIEW ruled AS TABLE t; CREATE RULE r AS ON DELETE TO ruled DO INSTEAD (DELETE FROM t WHERE id = old.id; SELECT 1)")
        .await;
    client
        .value("INSERT INTO t SELECT n, 0 FROM generate_series(-7, 7) n")
        .await;
    cluster.settle().await;
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    let mut in_doubt = Vec::new();
    for (before, script) in [
        ("SELECT", "P CALL pay(1)|B|E|S"),
        ("SELECT", "Q DO 'BEGIN CALL pay(2); COMMIT; END'"),
        (
            "SELECT",
            "Q UPDATE t SET v = 100 WHERE id = 3; UPDATE t SET v = 100 WHERE id = -3",
        ),
        ("BEGIN; CALL pay(4)", "Q SELECT; COMMIT"),
        ("BEGIN; CALL pay(5)", "Q COMMIT AND CHAIN"),
        (
            "SELECT",
            "Q UPDATE t SET v = 100 WHERE id IN (6, -6) RETURNING pg_current_wal_lsn()",
        ),
        ("SELECT", "Q DELETE FROM ruled WHERE id IN (7, -7)"),
    ] {
        let mut client = cluster.client(a).await;
        client.value(before).await;
        client.send(script).await;
        in_doubt.push(client);
    }
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'";
    cluster.until_value(writer, waiting, "7").await;
    cluster.kill(writer, What::Engine).await;
    cluster.kill(writer, What::Postgres).await;
    for mut client in in_doubt {
        has(&client.read("Z").await, "E08007");
    }
    client.value("UPDATE t SET v = 1 WHERE id > 0").await;
    cluster.start_again(writer, What::Both).await;
    cluster.resume_all().await;
    cluster
        .until_value(writer, "SELECT count(*) FROM synapse.voided", "7")
        .await;
    for node in nodes {
        cluster
            .until_value(
                node,
                "SELECT string_agg(v::text, '' ORDER BY id) FROM t",
                "000000001111111",
            )
            .await;
    }
}

#[tokio::test]
async fn a_truncate_arrives_late_also_from_a_function_and_other_locks_make_no_commit_late() {
    let mut cluster = start_with(&THREE, KEYS).await;
    let code = "SET ROLE app; CREATE FUNCTION wipe() RETURNS void LANGUAGE sql AS 'TRUNCATE t';
        CREATE TABLE locked (v int)";
    cluster.ddl(code).await;
    for (round, truncates) in ["TRUNCATE t", "SELECT wipe()"].into_iter().enumerate() {
        let nodes @ [writer, a, _] = &cluster.by_role().await;
        cluster.until_catalogue_is_current().await;
        let late = format!("BEGIN; {truncates}; INSERT INTO t VALUES (1); COMMIT");
        let void = "BEGIN; LOCK locked; SET CONSTRAINTS ALL DEFERRED; INSERT INTO locked VALUES (1); COMMIT";
        let mut clients = lose(&mut cluster, nodes, &[&late, void]).await;
        assert_eq!(clients[1].read("Z").await, "COMMIT ZI");
        let later = format!("INSERT INTO t VALUES ({})", 10 + round);
        cluster.client(a).await.value(&later).await;
        cluster.start_again(writer, What::Both).await;
        cluster.resume_all().await;
        assert_eq!(clients[0].read("Z").await, "N01000 COMMIT ZI");
        cluster.until_ready().await;
    }
    cluster.equal(&["t", "locked"]).await;
    assert_eq!(cluster.number("n1", "SELECT sum(id) FROM t").await, 12);
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM locked").await, 2);
}

#[tokio::test]
async fn a_write_that_rests_on_a_void_commit_leaves_no_silent_orphan() {
    let mut cluster = start_many(&THREE, KEYS).await;
    let schema = "SET ROLE app; CREATE TABLE orders (id bigserial PRIMARY KEY, code text UNIQUE);
        CREATE TABLE lines (id int PRIMARY KEY, of bigint REFERENCES orders, tag int REFERENCES t);
        CREATE TABLE remarks (tag int REFERENCES t)";
    cluster.ddl(schema).await;
    let rows = "INSERT INTO t VALUES (1), (2); INSERT INTO lines VALUES (1, NULL, 1); INSERT INTO remarks VALUES (2)";
    let nodes @ [writer, a, _] = &cluster.by_role().await;
    // A peer would mend the orphans among its own rows.
    cluster.sql(writer, rows).await;
    // The repeat gives the order another id, and the tag the same. The last two find nothing to delete.
    let in_doubt = [
        "INSERT INTO orders (code) VALUES ('o')",
        "INSERT INTO t VALUES (3)",
        "DELETE FROM lines WHERE current_setting('port') = (SELECT min(port) FROM lost)",
        "DELETE FROM remarks WHERE current_setting('port') = (SELECT min(port) FROM lost)",
    ];
    let lost = "SET ROLE app; CREATE TABLE lost (port text PRIMARY KEY)";
    cluster.ddl(lost).await;
    cluster
        .sql(writer, "INSERT INTO lost VALUES (current_setting('port'))")
        .await;
    for mut client in lose(&mut cluster, nodes, &in_doubt).await {
        has(&client.read("Z").await, "ZI");
    }
    cluster.start_again(writer, What::Postgres).await;
    let direct = "INSERT INTO lines SELECT 2, id, 3 FROM orders; DELETE FROM t WHERE id < 3";
    cluster.sql(writer, direct).await;
    cluster.start_again(writer, What::Engine).await;
    cluster.resume_all().await;
    cluster.until_problem(writer, "depended on a void commit").await;
    let stuck = "SELECT string_agg(foreign_key, ' ') FROM synapse.orphans WHERE foreign_key = 'lines_of_fkey' OR refs = '[\"3\"]'";
    cluster.until_value(writer, stuck, "lines_of_fkey").await;
    let named = "SELECT bool_and(v::text LIKE '%orders%') FROM synapse.orphans o JOIN synapse.voided v ON v.lsn::text = o.gone_by ->> 'lsn'
        WHERE foreign_key = 'lines_of_fkey'";
    assert_eq!(cluster.value(writer, named).await.unwrap(), "t");
    // The order does not exist twice.
    assert_eq!(cluster.number(writer, "SELECT count(*) FROM orders").await, 1);
    let mend = "UPDATE lines SET of = (SELECT id FROM orders) WHERE id = 2; INSERT INTO t VALUES (1), (2) ON CONFLICT DO NOTHING";
    let noted =
        "SELECT string_agg(DISTINCT table_name, ' ') FROM synapse.conflict_log WHERE kind = 'foreign_key_orphan'";
    cluster.until_value(writer, noted, "public.lines public.remarks").await;
    cluster.settle().await;
    cluster.sql(a, mend).await;
    cluster
        .until_value(writer, "SELECT count(*) FROM synapse.orphans", "0")
        .await;
    cluster.until_ready().await;
    cluster.equal(&["t", "orders", "lines", "remarks"]).await;
}

#[tokio::test]
async fn a_void_commit_that_has_discarded_a_displaced_row_asks_for_a_resync() {
    let mut cluster = start_many(&THREE, KEYS).await;
    cluster
        .ddl("SET ROLE app; CREATE TABLE users (id int PRIMARY KEY, mail text UNIQUE)")
        .await;
    let nodes @ [writer, a, b] = &cluster.by_role().await;
    cluster.hold_all().await;
    cluster.sql(a, "INSERT INTO users VALUES (1, 'm')").await;
    cluster.sql(b, "INSERT INTO users VALUES (2, 'm')").await;
    cluster.resume_all().await;
    cluster
        .sql(writer, "GRANT SELECT, DELETE ON synapse.displaced TO app")
        .await;
    let discard = "BEGIN; DELETE FROM synapse.displaced RETURNING random(); COMMIT";
    let mut client = lose(&mut cluster, nodes, &[discard]).await.remove(0);
    assert_eq!(client.read("Z").await, "E40001 ZI");
    cluster.start_again(writer, What::Both).await;
    cluster.until_problem(writer, "synapse.displaced; hint: resync").await;
}

/// A peer reads its catalogue again only when rows follow a schema change.
#[tokio::test]
async fn a_void_commit_is_undone_in_a_table_that_came_with_its_rows() {
    let mut cluster = start_with(&THREE, KEYS).await;
    let nodes @ [writer, a, b] = &cluster.by_role().await;
    let table = "SET ROLE app; CREATE TABLE w (id int PRIMARY KEY, v float8); INSERT INTO w VALUES (1, -1)";
    cluster.sql(writer, table).await;
    // No retry gives the same answer, so the next writer commits nothing.
    let update = "BEGIN; UPDATE w SET v = random() RETURNING v; COMMIT";
    let answer = lose(&mut cluster, nodes, &[update]).await[0].read("Z").await;
    assert!(answer.starts_with('E'), "{answer}");
    cluster.start_again(writer, What::Both).await;
    cluster.resume_all().await;
    for node in [writer, a, b] {
        cluster.until_value(node, "SELECT v FROM w", "-1").await;
    }
}
