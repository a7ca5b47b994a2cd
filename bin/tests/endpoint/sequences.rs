//! The law **ids only grow**: behind one address a sequence counts as on one server, but for a small gap at each new writer.

use futures_util::future::join_all;

use crate::cluster::{Cluster, Server, What};
use crate::raw::Raw;
use crate::void::KEYS;
use crate::{THREE, has, start, start_many, start_with};

const SCHEMA: &str = "CREATE TABLE post (id bigserial PRIMARY KEY); CREATE TABLE note (post integer REFERENCES post);
    CREATE TABLE job (id int GENERATED ALWAYS AS IDENTITY); CREATE TABLE small (id smallserial PRIMARY KEY);
    CREATE SEQUENCE stream; CREATE SEQUENCE down INCREMENT -3; CREATE SEQUENCE ring MAXVALUE 3 CYCLE";
/// Each gives the number of its step.
const DRAWS: [&str; 6] = [
    "WITH p AS (INSERT INTO post DEFAULT VALUES RETURNING id) INSERT INTO note TABLE p RETURNING post",
    "INSERT INTO job DEFAULT VALUES RETURNING id",
    "INSERT INTO small DEFAULT VALUES RETURNING id",
    "SELECT nextval('stream')",
    "SELECT (2 - nextval('down')) / 3",
    "SELECT nextval('ring')",
];
const GAP_MAX: i64 = 1000;

/// A client of the endpoint, and one of a database without SynapseDB.
struct Both([Raw; 2]);

impl Both {
    async fn run(&mut self, sql: &str) -> [String; 2] {
        [self.0[0].value(sql).await, self.0[1].value(sql).await]
    }

    async fn draw(&mut self, gap: i64) {
        for sql in DRAWS {
            let [got, plain] = self.run(sql).await.map(|it| it.parse::<i64>().unwrap());
            assert!(
                (plain..=plain + gap).contains(&got),
                "{sql}: {got}, and {plain} on one server"
            );
            for _ in plain..got {
                self.0[1].value(sql).await;
            }
        }
    }
}

impl Cluster {
    async fn until_sequences_follow(&self, writer: &str) {
        let follow = "SELECT bool_and(counts = 'cluster') FROM synapse.reserved";
        self.until_value(writer, follow, "t").await;
    }
}

#[tokio::test]
async fn ids_are_those_of_one_server_over_moves_and_a_failover() {
    let mut cluster = start_with(&THREE, KEYS).await;
    cluster.create_plain("n1").await;
    cluster.by_role::<3>().await;
    cluster.move_to("n3").await;
    let plain = Raw::connect(cluster.node("n1").postgres_port, &[("database", "plain")]).await;
    let mut both = Both([cluster.client("n1").await, plain]);
    both.run(SCHEMA).await;
    both.draw(0).await;
    for (change, next) in [
        ("ALTER SEQUENCE post_id_seq RESTART WITH 50000000", "n1"),
        ("ALTER TABLE job ALTER id RESTART WITH 20000000", "n2"),
        ("SELECT setval('stream', 15000000), setval('down', -30001)", "n1"),
        ("TRUNCATE post, note RESTART IDENTITY; SELECT setval('stream', 8)", "n3"),
    ] {
        both.run(change).await;
        cluster.move_to(next).await;
        both.draw(GAP_MAX).await;
        both.draw(0).await;
    }
    // No row shows these numbers, and the writer dies right after them.
    both.run("BEGIN ISOLATION LEVEL REPEATABLE READ").await;
    for _ in 0..2 {
        both.run("INSERT INTO job SELECT FROM generate_series(1, 300); DELETE FROM job")
            .await;
    }
    both.run("SELECT max(nextval('stream')) FROM generate_series(1, 50000)")
        .await;
    both.run("COMMIT").await;
    both.run("DO $$ BEGIN PERFORM setval('post_id_seq', 700000); END $$")
        .await;
    cluster.kill("n3", What::Both).await;
    both.draw(GAP_MAX).await;
    cluster.start_again("n3", What::Both).await;
    cluster.by_role::<3>().await;
    cluster.move_to("n3").await;
    both.draw(GAP_MAX).await;
}

#[tokio::test]
async fn rows_of_the_servers_own_ports_never_meet_those_of_a_writer() {
    const FILL: &str = "INSERT INTO post SELECT FROM generate_series(1, 2000)";
    let mut cluster = start_many(&THREE, KEYS).await;
    cluster
        .ddl("SET ROLE app; CREATE TABLE post (id serial PRIMARY KEY)")
        .await;
    let [writer, a, _] = &cluster.by_role().await;
    cluster.until_sequences_follow(writer).await;
    let mut client = cluster.client(a).await;
    client.value("ALTER TABLE post DISABLE TRIGGER ALL").await;
    cluster
        .sql_all("SET ROLE app; SELECT setval('post_id_seq', 200); INSERT INTO post DEFAULT VALUES")
        .await;
    // This statement begins while its node is the writer, and draws when it no longer is.
    let port = cluster.node(writer).postgres_port;
    let (mut late, mut blocker) = (Raw::connect(port, &[]).await, Raw::connect(port, &[]).await);
    blocker.value("SELECT pg_advisory_lock(1)").await;
    late.send(&format!("Q {FILL}, pg_advisory_xact_lock(1)")).await;
    cluster.until_waiting(writer, "advisory").await;
    cluster.kill(writer, What::Engine).await;
    blocker.value("SELECT pg_advisory_unlock(1)").await;
    assert_eq!(late.read("Z").await, "E40001 ZI");
    cluster.kill(writer, What::Postgres).await;
    cluster.start_again(writer, What::Postgres).await;
    cluster
        .sql_all(&format!("SET ROLE app; SET synchronous_commit = local; {FILL}"))
        .await;
    client.value(FILL).await;
    cluster.start_again(writer, What::Engine).await;
    cluster.equal(&["post"]).await;
    assert_eq!(client.value("SELECT count(*) FROM post").await, "8003");
}

#[tokio::test]
async fn a_cluster_that_has_drawn_in_windows_goes_on_above_them() {
    let mut cluster = start_with(&[Server::Own; 2], "failover-after = '6s', writes = 'nearest'").await;
    cluster.ddl(&format!("SET ROLE app; {SCHEMA}; DROP TABLE note")).await;
    let draws = [
        "INSERT INTO post DEFAULT VALUES RETURNING id",
        DRAWS[1],
        DRAWS[2],
        DRAWS[3],
        DRAWS[4],
    ];
    let mut last = [0; 5];
    for node in ["n1", "n2"] {
        for (sql, last) in draws.iter().zip(&mut last) {
            *last = cluster.number(node, sql).await.max(*last);
        }
    }
    for node in ["n1", "n2"] {
        cluster.reconfigure(node, |text| text.replace("nearest", "one")).await;
    }
    let [first, second] = &cluster.by_role().await;
    cluster.until_sequences_follow(first).await;
    let mut client = cluster.client("n1").await;
    for (writer, gap) in [(first, i64::MAX), (second, GAP_MAX), (first, GAP_MAX)] {
        cluster.move_to(writer).await;
        for (sql, last) in draws.iter().zip(&mut last) {
            let id: i64 = client.value(sql).await.parse().unwrap();
            assert!((1..gap).contains(&(id - *last)), "{sql}: {id} after {last}");
            *last = id;
        }
    }
}

#[tokio::test]
async fn ids_grow_for_each_client_while_the_writer_moves_under_load() {
    let cluster = start(&[Server::Own; 2], "").await;
    cluster
        .ddl("SET ROLE app; CREATE TABLE post (id serial PRIMARY KEY)")
        .await;
    let nodes: [String; 2] = cluster.by_role().await;
    let is_over = std::cell::Cell::new(false);
    let insert = async |node| {
        let (mut client, mut ids) = (cluster.client(node).await, Vec::<i32>::new());
        while !is_over.get() {
            ids.push(
                client
                    .value("INSERT INTO post DEFAULT VALUES RETURNING id")
                    .await
                    .parse()
                    .unwrap(),
            );
        }
        assert!(ids.is_sorted() && ids.last() < Some(&1_000_000), "{ids:?}");
        ids.len()
    };
    let (one, other, ()) = tokio::join!(insert("n1"), insert("n2"), async {
        for (round, writer) in (1..6).zip(nodes.iter().cycle()) {
            cluster.move_to(writer).await;
            cluster
                .until_value(writer, &format!("SELECT count(*) > 200 * {round} FROM post"), "t")
                .await;
        }
        is_over.set(true);
    });
    cluster.equal(&["post"]).await;
    assert_eq!(
        cluster.value("n1", "SELECT count(*) FROM post").await,
        Some((one + other).to_string())
    );
}

#[tokio::test]
async fn a_late_migration_keeps_the_numbers_that_it_has_drawn() {
    const FILL: &str = "INSERT INTO post SELECT FROM generate_series(1, 500)";
    let mut cluster = start_with(&THREE, KEYS).await;
    cluster.ddl(&format!("SET ROLE app; {SCHEMA}")).await;
    let [writer, a, b] = &cluster.by_role().await;
    cluster.until_sequences_follow(writer).await;
    let (mut migration, mut client) = (cluster.client(a).await, cluster.client(a).await);
    for sql in [
        "BEGIN",
        "ALTER SEQUENCE post_id_seq MINVALUE 0",
        FILL,
        "CREATE SEQUENCE new",
        "SELECT setval('new', 7000)",
    ] {
        migration.value(sql).await;
    }
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    migration.send("Q COMMIT").await;
    cluster.until_waiting(writer, "SyncRep").await;
    cluster.kill(writer, What::Engine).await;
    cluster.kill(writer, What::Postgres).await;
    // The next writer fences the table until the late commit has come, but not its sequence.
    has(&client.query(FILL).await, "E40001");
    has(&client.error, "is being changed on node");
    let draw = "SELECT array_agg(nextval('post_id_seq')) FROM generate_series(1, 500)";
    let fill = format!(
        "INSERT INTO post SELECT unnest('{}'::bigint[])",
        client.value(draw).await
    );
    // These hold the table while they wait for its sequence, and the change locks both in the other order.
    let mut others = [cluster.client(a).await, cluster.client(b).await];
    let retries = join_all(others.iter_mut().map(async |other| {
        while other.query("INSERT INTO post VALUES (NULL)").await.contains("E40") {}
        has(&other.error, "not-null");
    }));
    tokio::join!(retries, async {
        cluster.start_again(writer, What::Both).await;
        cluster.resume_all().await;
        for node in [a, b] {
            cluster.until_value(node, "SELECT count(*) FROM post", "500").await;
        }
    });
    has(&client.query(&fill).await, "INSERT 0 500");
    cluster.equal(&["post"]).await;
    assert_eq!(
        client.value("SELECT count(*), nextval('new') FROM post").await,
        "1000,7001"
    );
}

#[tokio::test]
async fn a_server_without_the_daemons_session_gives_each_port_its_own_numbers() {
    const SESSION: &str = "FROM pg_stat_activity WHERE application_name ~";
    let mut cluster = start_many(&[Server::Own; 2], "failover-after = '1m'").await;
    cluster.ddl(&format!("SET ROLE app; {SCHEMA}")).await;
    let [writer, other] = &cluster.by_role().await;
    cluster.until_sequences_follow(writer).await;
    let mut client = cluster.client(other).await;
    assert_eq!(client.value(DRAWS[1]).await, "1");
    // The daemon cannot take the sequences again while this lock is held.
    let blocker = cluster.session(writer).await;
    let end = format!(
        "BEGIN; LOCK synapse.drawn IN SHARE MODE; SELECT pg_terminate_backend(pid, 60000) {SESSION} 'writer.s sequences'"
    );
    blocker.batch_execute(&end).await.unwrap();
    has(&client.query(DRAWS[1]).await, "E40001");
    blocker.batch_execute("COMMIT").await.unwrap();
    let drawn = async || {
        let answer = client.query(&format!("{} < 1000", DRAWS[1])).await;
        (!answer.contains("E40001")).then_some(answer)
    };
    has(&cluster.until("the endpoint gives an id", drawn).await, "(t)");

    cluster.until_sequences_follow(writer).await;
    let watches = format!("SELECT count(*) {SESSION} 'watchdog' AND wait_event = 'PgSleep'");
    cluster.until_value(writer, &watches, "1").await;
    cluster.kill(writer, What::Engine).await;
    cluster
        .until_value(
            writer,
            "SELECT last_value >= 1600000000 FROM synapse.read_sequence('stream')",
            "t",
        )
        .await;
}

#[tokio::test]
async fn numbers_that_are_meant_to_come_again_do() {
    let cluster = start(&[Server::Own; 2], "").await;
    cluster.create_plain("n1").await;
    let [_, other] = &cluster.by_role().await;
    let plain = Raw::connect(cluster.node("n1").postgres_port, &[("database", "plain")]).await;
    let mut both = Both([cluster.client("n1").await, plain]);
    both.run("CREATE SEQUENCE ticket MAXVALUE 9999 CYCLE; CREATE TABLE invoice (year int, n bigserial, PRIMARY KEY (n, year));
              CREATE TABLE queue (n int DEFAULT nextval('ticket')); INSERT INTO invoice SELECT 1 FROM generate_series(1, 500)").await;
    both.run("ALTER SEQUENCE invoice_n_seq RESTART").await;
    let at_once = "CREATE TABLE bill (year int, n serial, PRIMARY KEY (n, year));
        INSERT INTO bill SELECT 1 FROM generate_series(1, 500); ALTER SEQUENCE bill_n_seq RESTART";
    both.run(at_once).await;
    assert_eq!(both.run("INSERT INTO bill VALUES (2) RETURNING n").await, ["1"; 2]);
    assert_eq!(both.run("INSERT INTO invoice VALUES (2) RETURNING n").await, ["1"; 2]);
    both.run("INSERT INTO invoice SELECT 3 FROM generate_series(1, 5); SELECT setval('invoice_n_seq', 3)")
        .await;
    both.run("ALTER SEQUENCE invoice_n_seq CACHE 1").await;
    assert_eq!(both.run("INSERT INTO invoice VALUES (4) RETURNING n").await, ["4"; 2]);
    for _ in 0..12 {
        both.run("INSERT INTO queue SELECT FROM generate_series(1, 1000)").await;
    }
    assert_eq!(both.run("SELECT count(DISTINCT n) FROM queue").await, ["9999"; 2]);
    cluster.move_to(other).await;
    assert_eq!(
        both.run("INSERT INTO invoice VALUES (2) RETURNING n < 500").await,
        ["t"; 2]
    );
}

#[tokio::test]
async fn a_writer_skips_imported_numbers_and_leaves_keys_of_a_cycle_to_the_own_ports() {
    let cluster = start_many(&[Server::Own; 2], "failover-after = '1m'").await;
    let [writer, other] = &cluster.by_role().await;
    let mut client = cluster.client("n1").await;
    client
        .value(
            "CREATE TABLE line (n bigserial, tenant int, PRIMARY KEY (n, tenant));
        CREATE SEQUENCE ring MAXVALUE 9999 CYCLE; CREATE TABLE slot (n int PRIMARY KEY DEFAULT nextval('ring'))",
        )
        .await;
    cluster.until_sequences_follow(writer).await;
    client.value("INSERT INTO line SELECT generate_series(1, 500), 1").await;
    cluster
        .until_value(
            writer,
            "SELECT last_value >= 500 FROM synapse.read_sequence('line_n_seq')",
            "t",
        )
        .await;
    cluster.settle().await;
    cluster.hold(other, writer).await;
    cluster
        .sql(
            other,
            "SET synchronous_commit = local; INSERT INTO slot SELECT FROM generate_series(1, 20)",
        )
        .await;
    let own = cluster.value(other, "SELECT min(n) FROM slot").await.unwrap();
    client.value(&format!("SELECT setval('ring', {own})")).await;
    let meets = format!("INSERT INTO slot DEFAULT VALUES RETURNING n - {own} BETWEEN 0 AND 19");
    assert_eq!(client.value(&meets).await, "f");
}

#[tokio::test]
async fn numbers_that_a_client_of_the_writers_own_port_draws_itself_are_reserved_or_refused() {
    const FILL: &str = "INSERT INTO event SELECT nextval('stream') FROM generate_series(1, 5000)";
    let mut cluster = start_many(&THREE, KEYS).await;
    let [writer, a, b] = &cluster.by_role().await;
    cluster
        .ddl(&format!(
            "SET ROLE app; {SCHEMA}; CREATE TABLE event (at int PRIMARY KEY)"
        ))
        .await;
    cluster.until_sequences_follow(writer).await;
    cluster
        .until_value(writer, "SELECT count(*) FROM synapse.unguarded", "0")
        .await;
    let port = cluster.node(writer).postgres_port;
    let (mut own, mut client) = (
        Raw::connect(port, &[("synchronous_commit", "local")]).await,
        cluster.client(a).await,
    );
    cluster.hold(writer, a).await;
    cluster.hold(writer, b).await;
    own.value(FILL).await;
    cluster.kill(writer, What::Both).await;
    client.value(FILL).await;

    cluster.start_again(writer, What::Postgres).await;
    let mut own = Raw::connect(port, &[("synchronous_commit", "local")]).await;
    own.value("INSERT INTO event VALUES (0)").await;
    has(&own.query(&FILL.replace("5000", "50000")).await, "E40001");
    own.value("SELECT max(nextval('post_id_seq')) FROM generate_series(1, 500)")
        .await;
    has(&own.query("INSERT INTO post VALUES (500)").await, "E40001");
    cluster.start_again(writer, What::Engine).await;
    cluster.resume_all().await;
    cluster.equal(&["event"]).await;
    assert_eq!(client.value("SELECT count(*) FROM event").await, "10001");
}
