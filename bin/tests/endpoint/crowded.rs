//! A full pool, a full server and full memory: no client pays for another one.

use rustix::process::Signal;

use crate::cluster::{Cluster, Server};
use crate::raw::Raw;
use crate::rounds::signal;
use crate::{has, start};

/// A pool of one, a client that has signed in, and one that holds the connection.
async fn full_pool() -> (Cluster, Raw, Raw) {
    let cluster = start(&[Server::Own], "pool-size = 1").await;
    let (client, mut holder) = (cluster.client("n1").await, cluster.client("n1").await);
    holder.value("BEGIN; LOCK t").await;
    (cluster, client, holder)
}

#[tokio::test]
async fn a_cancel_behind_begin_commits_nothing() {
    let (cluster, mut client, mut holder) = full_pool().await;
    let mut direct = Raw::connect(cluster.node("n1").postgres_port, &[]).await;
    let insert = "P INSERT INTO t VALUES (1)|B|E|S";
    direct.send(&format!("Q BEGIN|{insert}")).await;
    cluster.until_waiting("n1", "relation").await;
    direct.cancel().await;
    let (of_server, failed) = (direct.read("ZZ").await, "E57014 ZE E25P02 ZE");
    for (begin, wanted) in [
        ("Q BEGIN", &*of_server),
        ("P BEGIN|B|E|S", &format!("1 2 {of_server}")),
        ("Pb BEGIN|Bb|E|S", failed),
        ("Q BEGIN; DELETE FROM t", failed),
    ] {
        client.send(&format!("{begin}|{insert}")).await;
        cluster.until_console("n1", "SHOW CLIENTS", "waiting").await;
        client.cancel().await;
        holder.value("END").await;
        assert_eq!(client.read("ZZ").await, wanted);
        assert_eq!(client.query("ROLLBACK").await, "ROLLBACK ZI");
        assert_eq!(holder.value("BEGIN; SELECT count(*) FROM t").await, "0");
    }
}

#[tokio::test]
async fn a_cancel_passes_over_a_setting_that_waits_for_the_pool() {
    let (cluster, mut client, mut holder) = full_pool().await;
    let mut direct = Raw::connect(cluster.node("n1").postgres_port, &[]).await;
    let insert = "P INSERT INTO t VALUES (current_setting('app.tenant')::int)|B|E|S";
    for (set, rest, tenant) in [
        ("P SET app.tenant = '1'|B|E|S", insert, "1"),
        ("Q SELECT set_config('app.tenant', '2', false)", insert, "2"),
        (
            "Q SET app.tenant = '3'; SET work_mem = 70",
            "Q RESET work_mem|Q TABLE t",
            "3",
        ),
    ] {
        let script = format!("{set}|{rest}");
        let ends = "Z".repeat(script.split('|').filter(|it| it.starts_with(['S', 'Q'])).count());
        direct.send(&script).await;
        cluster.until_waiting("n1", "relation").await;
        direct.cancel().await;
        client.send(&script).await;
        cluster.until_console("n1", "SHOW CLIENTS", "waiting").await;
        client.cancel().await;
        let of_server = direct.read(&ends).await;
        holder.value("END").await;
        assert_eq!(client.read(&ends).await, of_server);
        assert_eq!(client.value("SHOW app.tenant").await, tenant);
        assert_eq!(holder.value("BEGIN; LOCK t; SELECT count(*) FROM t").await, "0");
    }
    // On a server the request would have come too late.
    client.send("Q SET app.tenant = '4'").await;
    cluster.until_console("n1", "SHOW CLIENTS", "waiting").await;
    client.cancel().await;
    client.send(insert).await;
    holder.value("END").await;
    assert_eq!(client.read("ZZ").await, "SET ZI 1 2 INSERT 0 1 ZI");
    assert_eq!(holder.value("SELECT id FROM t").await, "4");
}

#[tokio::test]
async fn a_pause_holds_up_no_login_and_each_pool_has_its_own_labels() {
    let cluster = start(&[Server::Own], "wait-timeout = '1m'").await;
    let [writer, reader] = cluster.node("n1").endpoint_ports();
    cluster.client("n1").await.value("SELECT 1").await;
    assert_eq!(cluster.console("n1", "PAUSE").await, "PAUSE ZI");
    let tenant = ("options", "-c app.tenant=4711");
    let mut clients = [
        Raw::connect(writer, &[tenant]).await,
        Raw::connect(reader, &[tenant]).await,
        Raw::connect(writer, &[tenant, ("synapse.pool", "session")]).await,
    ];
    has(
        &Raw::try_connect(writer, &[("work_mem", "much")]).await.err().unwrap(),
        "22023",
    );
    for client in &mut clients {
        client.send("Q SHOW app.tenant").await;
    }
    for pool in ["(app,app,writer,0,2,0,0,0,", "(app/reader,app,reader,0,1,0,0,0,"] {
        cluster.until_console("n1", "SHOW POOLS", pool).await;
    }
    has(&cluster.console("n1", "SHOW STATS").await, "(app/reader,reader,");
    cluster.console("n1", "RESUME").await;
    for client in &mut clients {
        has(&client.read("Z").await, "(4711)");
    }
}

#[tokio::test]
async fn a_client_that_leaves_the_queue_runs_nothing() {
    let (cluster, mut client, mut holder) = full_pool().await;
    client.send("Q INSERT INTO t VALUES (1)").await;
    cluster.until_console("n1", "SHOW CLIENTS", "waiting").await;
    client.send("X").await;
    drop(client);
    cluster.until_console("n1", "SHOW POOLS", "writer,1,0,").await;
    holder.value("END").await;
    assert_eq!(holder.value("SELECT count(*) FROM t").await, "0");
    assert_eq!(cluster.metric("n1", "synapse_endpoint_timeouts_total", "").await, 0.0);
}

#[tokio::test]
async fn a_full_pool_holds_up_no_login_and_the_console_shows_it() {
    let (cluster, _client, _holder) = full_pool().await;
    let twin = cluster
        .twin(&[("application_name", "worker 7"), ("datestyle", "german")])
        .await
        .unwrap();
    assert_eq!(twin.pooled.reported, twin.direct.reported);
    has(
        &Raw::try_connect(cluster.port("n1"), &[("work_mem", "much")])
            .await
            .err()
            .unwrap(),
        "22023",
    );
    for (command, wanted) in [
        ("SHOW DATABASES", "(app,,0,app,,1,0,transaction,0,1,0,0)"),
        ("SHOW LISTS", "(used_servers,1)"),
        ("SHOW STATS_TOTALS", "(app,both,0,"),
        ("SET extra_float_digits=3", "SET ZI"),
        ("SET default_pool_size = 50", "E0A000 ZI"),
        (";|P SHOW POOLS|B|E|S|Q SHOW VERSION", "E0A000 ZI T (SynapseDB"),
    ] {
        has(&cluster.console("n1", command).await, wanted);
    }
}

#[tokio::test]
async fn nobody_waits_because_of_the_isolation_level_of_the_client_before() {
    let cluster = start(&[Server::Own], "pool-size = 1").await;
    let (mut one, mut other) = (cluster.twin(&[]).await.unwrap(), cluster.twin(&[]).await.unwrap());
    let mut open = Raw::connect(cluster.node("n1").postgres_port, &[]).await;
    open.value("BEGIN ISOLATION LEVEL SERIALIZABLE; SELECT").await;
    one.run("Q SET SESSION CHARACTERISTICS AS TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY, DEFERRABLE")
        .await
        .unwrap();
    has(&other.run("Q SELECT 1").await.unwrap(), "(1)");
}

#[tokio::test]
async fn a_connection_that_times_out_as_a_query_comes_ends_no_session() {
    let cluster = start(&[Server::Own], "pool-size = 1").await;
    cluster
        .sql("n1", "ALTER ROLE app SET idle_session_timeout = '2s'")
        .await;
    let mut client = cluster.client("n1").await;
    let frozen = async || {
        let pid = client.value("SELECT pg_backend_pid()").await;
        signal(pid.parse().unwrap(), Signal::STOP);
        cluster
            .value(
                "n1",
                &format!("SELECT min(pid) FROM pg_stat_activity WHERE pid = {pid}"),
            )
            .await
    };
    let pid = cluster.until("an idle server process is frozen", frozen).await;
    let is_due = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid} AND now() - state_change > '2.5 s'");
    cluster.until_value("n1", &is_due, "1").await;
    client.send("Q INSERT INTO t VALUES (1); SELECT count(*) FROM t").await;
    cluster.until_console("n1", "SHOW CLIENTS", "active").await;
    signal(pid.parse().unwrap(), Signal::CONT);
    assert_eq!(client.read("Z").await, "INSERT 0 1 T (1) SELECT 1 ZI");
}

#[tokio::test]
async fn a_cancel_request_finds_its_client_through_any_endpoint() {
    let cluster = start(&[Server::Own, Server::Own], "").await;
    let [writer, other] = &cluster.by_role().await;
    let _blocker = cluster.blocker(writer).await;
    for (mut client, port) in [
        (cluster.client(writer).await, other),
        (cluster.client(other).await, writer),
    ] {
        client.send("Q SELECT pg_advisory_xact_lock(600)").await;
        cluster.until_waiting(writer, "advisory").await;
        client.cancel_at(cluster.port(port)).await;
        assert_eq!(client.read("Z").await, "T E57014 ZI");
    }
}

#[tokio::test]
async fn a_limit_of_connections_hits_only_those_whom_a_server_would_refuse() {
    let cluster = start(&[Server::Own, Server::Own], "wait-timeout = '3m'").await;
    let [writer, other] = &cluster.by_role().await;
    cluster.sql_all("CREATE ROLE barred LOGIN CONNECTION LIMIT 0").await;
    let barred = tokio::spawn(Raw::try_connect(cluster.port(writer) + 1, &[("user", "barred")]));
    let is_named = async || cluster.ctl(writer, &["status"]).await.contains("barred").then_some(());
    cluster.until("the role is refused", is_named).await;
    for _ in 0..50 {
        assert!(!cluster.console(writer, "SHOW NODES").await.contains("failing"));
    }
    barred.abort();

    // Idle connections of one endpoint fill the server, and then the other endpoint needs one.
    let used = cluster
        .number(writer, "SELECT count(*) FROM pg_stat_activity WHERE datname = 'app'")
        .await;
    let roles = Vec::from_iter((0..12).map(|number| format!("tenant{number}")));
    cluster
        .sql(writer, &format!("CREATE USER {}", roles.join("; CREATE USER ")))
        .await;
    cluster
        .sql(writer, &format!("ALTER DATABASE app CONNECTION LIMIT {}", used + 5))
        .await;
    for (role, node) in roles.iter().zip([writer; 10].into_iter().chain([other; 2])) {
        let mut client = Raw::connect(cluster.port(node), &[("user", role)]).await;
        assert_eq!(&client.value("SELECT current_user").await, role);
    }
}

#[tokio::test]
async fn all_clients_share_one_budget_of_memory() {
    let cluster = start(&[Server::Own], "client-memory = '32MB'").await;
    let (mut slow, mut other) = (cluster.client("n1").await, cluster.client("n1").await);
    let large = format!("SELECT 1{}", " ".repeat(15_000_000));
    slow.send_bytes(&[&b"Q"[..], &20_100_000_u32.to_be_bytes()].concat())
        .await;
    cluster
        .until_console("n1", "SHOW LISTS", "client_memory_bytes,200")
        .await;
    assert_eq!(other.query(&large).await, "E53200 closed");
    has(&other.error, "client-memory");
    let file = cluster.dir().join("large.sql");
    std::fs::write(&file, format!("{large}+1")).unwrap();
    let mut psql = tokio::process::Command::new(Server::Own.bin().join("psql"));
    psql.arg("-Xf")
        .arg(file)
        .arg(format!("postgresql://app@127.0.0.1:{}/app", cluster.port("n1")));
    has(
        &String::from_utf8_lossy(&psql.output().await.unwrap().stderr),
        "client-memory",
    );

    let (mut hoarder, mut plain) = (cluster.client("n1").await, cluster.client("n1").await);
    let mut prepared = 0;
    while hoarder
        .run(&format!("P{prepared} {}+{prepared}|S", &large[..1_000_000]))
        .await
        == "1 ZI"
    {
        prepared += 1;
        assert!(prepared < 14);
    }
    has(&hoarder.error, "53200");
    assert_eq!(plain.value("SELECT 1").await, "1");
    drop((slow, hoarder));
    cluster
        .until_console("n1", "SHOW LISTS", "client_memory_bytes,0)")
        .await;
    assert_eq!(plain.value(&large).await, "1");
    has(&cluster.console("n1", "SHOW LISTS").await, "client_memory_bytes,0)");

    // What idle clients keep leaves half to the messages of the others.
    for keep in [
        "P# @ + #|S",
        "Q SELECT FROM set_config('app.x#', repeat('x', 3000000), false)",
    ] {
        let (mut hoarder, mut kept) = (cluster.client("n1").await, 0);
        while hoarder.error.is_empty() {
            hoarder
                .run(&keep.replace('#', &kept.to_string()).replace('@', &large[..3_000_000]))
                .await;
            kept += 1;
            assert!(kept < 8, "{keep}");
        }
        has(&hoarder.error, "53200");
        drop(hoarder);
        cluster
            .until_console("n1", "SHOW LISTS", "client_memory_bytes,0)")
            .await;
    }
}
