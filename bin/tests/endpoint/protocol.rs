//! The protocol through a pool of one connection. Most cases are public bugs of other poolers.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use synapse_wal_testing::{cases, volume};

use crate::cluster::{Cluster, Server};
use crate::raw::Raw;
use crate::{has, start};

const TEXTS: [&str; 24] = [
    "SELECT count(*) FROM d",
    "SELECT 1 / (random() * 0)::int",
    "SELEKT",
    "TABLE missing",
    "",
    "INSERT INTO d VALUES (NULL) RETURNING 1",
    "INSERT INTO d VALUES (1), (1)",
    "DELETE FROM d",
    "DELETE FROM d; SELECT 2",
    "BEGIN",
    "COMMIT",
    "ROLLBACK",
    "COMMIT AND CHAIN",
    "SAVEPOINT s",
    "ROLLBACK TO s",
    "SET work_mem = '5MB'",
    "SET LOCAL work_mem = '6MB'",
    "RESET work_mem",
    "SHOW work_mem",
    "SET TIME ZONE 'Asia/Tokyo'",
    "SELECT set_config('timezone', 'UTC', false)",
    "DEALLOCATE a",
    "DEALLOCATE ALL",
    "DO 'BEGIN RAISE NOTICE ''n''; END'",
];

fn exchange(rng: &mut StdRng) -> String {
    if rng.random_ratio(1, 3) {
        return format!("Q {}", TEXTS.choose(rng).unwrap());
    }
    let count = rng.random_range(0..4);
    let messages = (0..count).map(|_| {
        let (name, text) = (["", "", "a", "b"].choose(rng).unwrap(), TEXTS.choose(rng).unwrap());
        match rng.random_range(0..9) {
            0 => format!("P{name} {text}|"),
            // In a failed transaction the server describes what it has, and cannot be given what it lacks.
            1 => format!("Pz SELECT|CSz|DS{name}|H|"),
            2 => format!("CS{name}|"),
            3..5 => format!("B{name}|E|"),
            _ => format!("P{name} {text}|B{name}|DP|E|"),
        }
    });
    messages.collect::<String>() + "S"
}

/// Pipelines with errors (pgbouncer 759, pgdog 876), and statements that another connection lacks (odyssey 477, pgcat 734).
#[tokio::test]
async fn random_messages_get_the_answers_of_a_direct_connection() {
    for server in [Server::Major("14"), Server::Eighteen] {
        let cluster = start(&[server], "pool-size = 1").await;
        for schema in ["direct", "pooled"] {
            cluster.sql("n1", &format!("CREATE SCHEMA {schema} AUTHORIZATION app CREATE UNLOGGED TABLE d (v int UNIQUE DEFERRABLE INITIALLY DEFERRED)")).await;
        }
        for seed in 0..std::env::var("SYNAPSE_SEEDS").map_or(volume(10, 30), |seeds| seeds.parse().unwrap()) {
            compare(&cluster, seed).await;
        }
    }
}

async fn compare(cluster: &Cluster, seed: u64) {
    let (mut rng, mut pairs, mut at, mut log) = (StdRng::seed_from_u64(seed), Vec::new(), 0, String::new());
    let pool = if seed % 5 == 4 { "session" } else { "transaction" };
    for _ in 0..if pool == "session" { 1 } else { 2 } {
        let direct = Raw::connect(cluster.node("n1").postgres_port, &[("search_path", "direct")]).await;
        pairs.push((
            direct,
            Raw::connect(cluster.port("n1"), &[("search_path", "pooled"), ("synapse.pool", pool)]).await,
        ));
    }
    for _ in 0..60 {
        let script = (0..rng.random_range(1..3))
            .map(|_| exchange(&mut rng))
            .collect::<Vec<_>>()
            .join("|");
        let (direct, pooled) = &mut pairs[at];
        let wanted = direct.run(&script).await;
        log += &format!("{at}: {script}  ->  {wanted}\n");
        assert_eq!(
            (&pooled.run(&script).await, &pooled.reported["TimeZone"]),
            (&wanted, &direct.reported["TimeZone"]),
            "seed {seed}\n{log}"
        );
        if wanted.ends_with("ZI") && !cluster.console("n1", "SHOW SERVERS").await.contains("pinned") {
            at = rng.random_range(0..pairs.len());
        }
        if rng.random_ratio(1, 20) {
            cluster.console("n1", "RECONNECT").await;
        }
    }
}

#[tokio::test]
async fn the_traps_of_other_poolers_are_avoided() {
    let cluster = start(&[Server::Own], "pool-size = 1").await;
    let (one, other) = (&mut cluster.client("n1").await, &mut cluster.client("n1").await);
    cases!(
        a_connection_stays_until_sync(&cluster, one, other),
        a_slow_client_keeps_its_rows(&cluster, one, other),
        a_cancel_hits_only_its_client(&cluster, one, other),
        copy_works_in_both_protocols(one),
        a_changed_table_spoils_no_statement_for_ever(one, other),
        a_parameter_keeps_its_type_when_its_column_changes(one, other)
    );
    for n in 0..600 {
        one.run(&format!("Pm{n} SELECT {n}|S")).await;
    }
    assert_eq!(one.run("Bm0|E|S").await, "2 (0) SELECT 1 ZI");
    assert_eq!(
        other.value("SELECT count(*) < 300 FROM pg_prepared_statements").await,
        "t"
    );
    assert!(cluster.metric("n1", "synapse_endpoint_parsed_total", "").await < 100.0);
    one.value("CREATE TABLE twin (a int); CREATE RULE r AS ON DELETE TO t DO INSTEAD SELECT 5")
        .await;
    assert_eq!(other.value("DELETE FROM t").await, "5");
    one.value("CREATE TEMPORARY TABLE own (a int); CREATE RULE r AS ON DELETE TO own DO INSTEAD SELECT 6")
        .await;
    assert_eq!(one.value("DELETE FROM own").await, "6");
    one.value(
        "CREATE TEMPORARY TABLE twin (a int); DO 'BEGIN CREATE RULE r AS ON DELETE TO twin DO INSTEAD SELECT 7; END'",
    )
    .await;
    cluster.until_catalogue_is_current().await;
    assert_eq!(one.value("DELETE FROM twin").await, "7");
    one.value("DROP TABLE own, twin").await;
    // pgdog 677
    let mut dump = tokio::process::Command::new(Server::Own.bin().join("pg_dump"));
    let dump = dump
        .arg(format!("postgresql://app@127.0.0.1:{}/app", cluster.port("n1")))
        .args(["-t", "t"])
        .output()
        .await
        .unwrap();
    has(
        &String::from_utf8_lossy(&[dump.stdout, dump.stderr].concat()),
        "COPY public.t",
    );
    assert_eq!(other.value("SELECT count(*) FROM t").await, "3");
}

/// supavisor 1172, pgdog 164
async fn a_connection_stays_until_sync(cluster: &Cluster, one: &mut Raw, other: &mut Raw) {
    one.send("P SELECT 1|B|E|S|P INSERT INTO t VALUES (1)|DS|H").await;
    assert_eq!(one.read("Zn").await, "1 2 (1) SELECT 1 ZI 1 t n");
    other.send("Q SELECT count(*) FROM t").await;
    cluster.until_console("n1", "SHOW CLIENTS", "waiting").await;
    assert_eq!(one.run("B|E|S").await, "2 INSERT 0 1 ZI");
    has(&other.read("Z").await, "(1)");
}

/// supavisor 1060
async fn a_slow_client_keeps_its_rows(cluster: &Cluster, one: &mut Raw, other: &mut Raw) {
    one.send("Q SELECT repeat('x', 300000) FROM generate_series(1, 200)")
        .await;
    cluster.until_waiting("n1", "ClientWrite").await;
    other.send("Q SELECT 7").await;
    assert!(one.read("Z").await == format!("T {}SELECT 200 ZI", format!("({}) ", "x".repeat(300_000)).repeat(200)));
    assert_eq!(other.read("Z").await, "T (7) SELECT 1 ZI");
    assert_eq!(
        one.value(&format!("SELECT length('{}')", "x".repeat(9_000_000))).await,
        "9000000"
    );
}

/// pgdog 1505, pgbouncer 717
async fn a_cancel_hits_only_its_client(cluster: &Cluster, one: &mut Raw, other: &mut Raw) {
    let _blocker = cluster.blocker("n1").await;
    one.send("Q SELECT pg_advisory_xact_lock(600)").await;
    cluster.until_waiting("n1", "advisory").await;
    other.send("Q DELETE FROM t").await;
    cluster.until_console("n1", "SHOW CLIENTS", "waiting").await;
    other.cancel().await;
    assert_eq!(other.read("Z").await, "E57014 ZI");
    one.cancel().await;
    assert_eq!(one.read("Z").await, "T E57014 ZI");
    for rows in 0..100 {
        one.send(&format!("Q SELECT count(*) FROM generate_series(1, {rows}00)"))
            .await;
        tokio::join!(
            one.cancel(),
            one.read("Z"),
            other.value("SELECT count(*) FROM generate_series(1, 30000)")
        );
    }
}

async fn copy_works_in_both_protocols(one: &mut Raw) {
    assert_eq!(one.run("Q COPY t FROM STDIN|d 2\t0\n|c").await, "G COPY 1 ZI");
    for (row, answer) in [("3\t0\n", "COPY 1 ZI"), ("bad\n", "E22P02 ZI")] {
        one.send("P COPY t FROM STDIN|B|E|S").await;
        assert_eq!(one.read("G").await, "1 2 G");
        assert_eq!(one.run(&format!("d {row}|c|S")).await, answer);
    }
    assert_eq!(one.query("COPY t TO STDOUT").await, "H d d d c COPY 3 ZI");
}

/// pgdog 943, multigres 1219. A client that decodes by an old description gets the server's error, and never other types.
async fn a_changed_table_spoils_no_statement_for_ever(one: &mut Raw, other: &mut Raw) {
    let text = "TABLE t ORDER BY id LIMIT 1";
    one.run(&format!("Pa {text}|S")).await;
    other.run(&format!("Pa {text}|DSa|S")).await;
    one.value("ALTER TABLE t ADD w int DEFAULT 9").await;
    assert_eq!(one.run("Ba|DP|E|S").await, "2 T (1,,9) SELECT 1 ZI");
    assert_eq!(other.run("Ba|E|S").await, "E0A000 ZI");
    one.value("ALTER TABLE t DROP v").await;
    assert_eq!(other.run("DSa|Ba|E|S").await, "t T 2 (1,9) SELECT 1 ZI");
}

/// The other client takes the statement's place on the one connection. The four bytes of 7 would also be a `real`.
async fn a_parameter_keeps_its_type_when_its_column_changes(one: &mut Raw, other: &mut Raw) {
    let insert = "INSERT INTO m VALUES ($1)";
    one.value("CREATE DOMAIN whole AS int; CREATE DOMAIN fraction AS real")
        .await;
    for (name, describe, from, to, answer) in [
        ("p", "", "int", "real", "2 n INSERT 0 1 ZI"),
        ("p", "|DSp", "int", "bigint", "2 n INSERT 0 1 ZI"),
        ("", "|DS", "int", "real", "2 n INSERT 0 1 ZI"),
        ("p", "", "int", "fraction", "2 n INSERT 0 1 ZI"),
        ("p", "", "whole", "fraction", "E0A000 ZI"),
        ("p", "", "whole", "real", "E0A000 ZI"),
    ] {
        one.value(&format!("CREATE UNLOGGED TABLE m (a {from})")).await;
        one.run(&format!("CSp|P{name} {insert}{describe}|S")).await;
        other.value(&format!("ALTER TABLE m ALTER a TYPE {to}")).await;
        for _ in 0..2 {
            other.run(&format!("CSp|Pp {insert}|S")).await;
            let seven = format!("B{name} \0\0\0\x07|DP|E|S");
            assert_eq!(one.run(&seven).await, answer, "{from} to {to}");
        }
        let wrong = other.value("SELECT count(*) FROM m WHERE a <> 7; DROP TABLE m").await;
        assert_eq!(wrong, "0", "{from} to {to}");
    }
}

#[tokio::test]
async fn lastval_fails_where_it_would_be_an_older_value() {
    let cluster = start(&[Server::Own], "pool-size = 2").await;
    let (mut one, mut a, mut b) = (
        cluster.client("n1").await,
        cluster.client("n1").await,
        cluster.client("n1").await,
    );
    one.value("CREATE SEQUENCE s").await;
    // The two others leave it the first connection, then the second, then the first again.
    a.value("BEGIN; SELECT").await;
    one.value("SELECT nextval('s')").await;
    b.value("BEGIN; SELECT").await;
    a.value("ROLLBACK").await;
    one.value("SELECT nextval('s')").await;
    a.value("BEGIN; SELECT").await;
    b.value("ROLLBACK").await;
    has(&one.query("SELECT lastval()").await, "E55000");
}

#[tokio::test]
async fn a_client_that_has_gone_keeps_no_connection_and_loses_no_commit() {
    let cluster = start(&[Server::Own], "").await;
    let mut holder = cluster.client("n1").await;
    holder.value("BEGIN; LOCK t").await;
    for (before, query, after) in [
        ("SELECT", "INSERT INTO t VALUES (1)", ""),
        ("BEGIN", "INSERT INTO t VALUES (2)", "|Q COMMIT"),
        ("BEGIN", "INSERT INTO t VALUES (3)", ""),
        ("SELECT", "SELECT count(*) FROM t", ""),
    ] {
        let mut client = cluster.client("n1").await;
        client.value(before).await;
        client.send(&format!("Q {query}{after}")).await;
        let waits =
            format!("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query = '{query}'");
        cluster.until_value("n1", &waits, "1").await;
    }
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND wait_event_type = 'Lock'";
    cluster.until_value("n1", waiting, "2").await;
    holder.value("COMMIT").await;
    let rows = "SELECT coalesce(array_agg(id ORDER BY id), '{}')::text FROM t";
    cluster.until_value("n1", rows, "{1,2}").await;
}

/// repmgr 711
#[tokio::test]
async fn a_full_server_is_not_taken_for_a_small_pool() {
    let cluster = start(&[Server::Own], "wait-timeout = '5s'").await;
    let (mut other, mut holder) = (cluster.client("n1").await, cluster.client("n1").await);
    cluster.sql("n1", "ALTER ROLE app CONNECTION LIMIT 1").await;
    holder.value("BEGIN; SELECT").await;
    assert_eq!(other.query("SELECT").await, "E53300 closed");
    has(&other.error, "too many connections");
    has(&other.error, "raise max_connections");
    has(&cluster.ctl("n1", &["status"]).await, "too many connections");
}

/// supavisor 172
#[tokio::test]
async fn limits_say_what_to_do() {
    let cluster = start(&[Server::Own], "pool-size = 1, max-clients = 2, wait-timeout = '5s'").await;
    let (mut other, mut holder) = (
        cluster.client("n1").await,
        Raw::connect(cluster.port("n1"), &[("application_name", "report")]).await,
    );
    has(
        &Raw::try_connect(cluster.port("n1"), &[]).await.err().unwrap(),
        "max-clients",
    );
    let pid = holder.value("BEGIN; SELECT pg_backend_pid()").await;
    assert_eq!(other.query("SELECT").await, "E53300 closed");
    for part in [
        "pool of \"app\" on n1 (size 1)",
        &format!("(\"report\") has held process {pid} for"),
        "pool-size",
    ] {
        has(&other.error, part);
    }
    assert_eq!(cluster.console("n1", "PAUSE").await, "E55006 ZI");
}

#[tokio::test]
async fn the_console_pauses_resumes_and_kills() {
    let cluster = start(&[Server::Own], "pool-size = 1, threads = 2").await;
    has(
        &Raw::try_connect(cluster.port("n1"), &[("database", "pgbouncer")])
            .await
            .err()
            .unwrap(),
        "pg_monitor",
    );
    let mut clients = [cluster.client("n1").await, cluster.client("n1").await];
    assert_eq!(cluster.console("n1", "pause app;").await, "PAUSE ZI");
    for (waiting, client) in (1..).zip(&mut clients) {
        client.send(&format!("Q INSERT INTO t VALUES ({waiting})")).await;
        cluster
            .until_console(
                "n1",
                "SHOW POOLS",
                &format!("(app,app,writer,{},{waiting},0,0,0,", 2 - waiting),
            )
            .await;
    }
    let endpoint = cluster.status("n1").await["endpoint"].take();
    let port = &endpoint["ports"][0];
    assert!(endpoint["paused"] == true && port["serves"] == false, "{endpoint}");
    assert!(port["waiting"] == 2 && port["active"] == 0, "{endpoint}");
    cluster.console("n1", "RESUME").await;
    for client in &mut clients {
        assert_eq!(client.read("Z").await, "INSERT 0 1 ZI");
    }
    has(&cluster.console("n1", "SHOW STATS").await, "(app,writer,2,2,");
    assert_eq!(
        cluster
            .metric("n1", "synapse_endpoint_transaction_seconds_bucket", "+Inf")
            .await,
        2.0
    );
    // What an administrator has ended is not repeated.
    let pid = clients[0].value("BEGIN; SELECT pg_backend_pid()").await;
    let resume = async {
        cluster.until_console("n1", "SHOW CONFIG", "(paused,true,no)").await;
        has(&cluster.status("n1").await["warnings"].to_string(), "paused");
        cluster.console("n1", "RESUME").await
    };
    assert_eq!(tokio::join!(cluster.console("n1", "PAUSE"), resume).0, "E55000 ZI");
    let mut console = Raw::connect(cluster.port("n1"), &[("user", "postgres"), ("database", "pgbouncer")]).await;
    console.cancel().await;
    console.send("Q PAUSE").await;
    cluster.until_console("n1", "SHOW CONFIG", "(paused,true,no)").await;
    console.cancel().await;
    assert_eq!(console.read("Z").await, "E57014 ZI");
    // PgBouncer's exporter reads three or four columns, and this key.
    let config = console.query("SHOW CONFIG").await;
    for row in ["(paused,false,no)", "(split,false,yes)", "(max_client_conn,"] {
        has(&config, row);
    }
    cluster.sql("n1", &format!("SELECT pg_terminate_backend({pid})")).await;
    assert_eq!(clients[0].read("Z").await, "E57P01 closed");
    let _blocker = cluster.blocker("n1").await;
    clients[1].send("Q SELECT pg_advisory_xact_lock(600)").await;
    cluster.until_waiting("n1", "advisory").await;
    cluster.console("n1", "KILL").await;
    assert_eq!(clients[1].read("Z").await, "E57P01 closed");
    cluster
        .until_value("n1", "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app'", "0")
        .await;
}

#[tokio::test]
async fn psycopg_and_pgbench_have_more_clients_than_the_pool_has_connections() {
    let cluster = start(&[Server::Own], "pool-size = 2, wait-timeout = '3m'").await;
    let script = "PYTHONPATH=../.servers/python python3 tests/endpoint/pipeline.py $0 \
        && \"$1\" -iq $0 && \"$1\" -n -M prepared -c 8 -t 20 $0";
    let mut command = tokio::process::Command::new("sh");
    command.args([
        "-c",
        script,
        &format!("postgresql://app@127.0.0.1:{}/app", cluster.port("n1")),
    ]);
    let done = command.arg(Server::Own.bin().join("pgbench")).output().await.unwrap();
    let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
    has(&said, "{500}");
    has(&said, "160/160");
}
