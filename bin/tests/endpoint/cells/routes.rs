//! Behind one address a statement gets the answer of one server, or `0A000`.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rustix::process::Signal;
use synapse_wal_testing::cases;

use super::start_cells;
use crate::cluster::{Cluster, Server};
use crate::raw::Raw;
use crate::rounds::signal;
use crate::twin::Twin;
use crate::{has, start};

const SCHEMA: &str = include_str!("routes.sql");
const SHARD: &str = "SELECT synapse.shard_table(name::regclass, 'k', name = 'a') FROM unnest('{a, e, f, s, watched, audited, counted, drawn}'::text[]) AS name";
const ROWS: &str = "INSERT INTO a SELECT id, id % 8, id % 5 FROM generate_series(1, 16) AS id;
    INSERT INTO e SELECT id, id % 7 + 1, id % 3 FROM generate_series(1, 12) AS id;
    INSERT INTO f SELECT id, k, n, id FROM a WHERE id % 3 > 0; INSERT INTO u VALUES (1)";
/// Cell `b` gets the shards of the odd keys, and of some texts.
const MOVED: &str = "SELECT string_agg(shard::text, ',') FROM (SELECT synapse.shard_of(generate_series(1, 9, 2))
    UNION SELECT synapse.shard_of(unnest(ARRAY['b', 'it''s', 'ä']))) AS moved (shard)";

impl Cluster {
    /// A client of an endpoint, and one of a plain database with the same rows.
    pub(super) async fn routed(&self, port: u16, parameters: &[(&str, &str)]) -> Twin {
        let plain = [parameters, &[("database", "plain")]].concat();
        Twin {
            direct: Raw::connect(self.node("n1").postgres_port, &plain).await,
            pooled: Raw::connect(port, parameters).await,
        }
    }
}

#[tokio::test]
async fn a_statement_with_its_key_finds_its_cell_and_no_other_is_answered_wrongly() {
    let cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    cluster.create_plain("n1").await;
    let mut twin = cluster.routed(cluster.port("b1"), &[]).await;
    twin.direct.value(SCHEMA).await;
    cluster.add_cell("b1").await;
    twin.pooled.value(&format!("{SCHEMA}; {SHARD}")).await;
    let mut b = cluster.cell_client("b1").await;
    // While `main` has all shards, nothing is refused.
    for sql in [
        ROWS,
        "SELECT count(*), counts() FROM v",
        "CREATE INDEX CONCURRENTLY ON u (id)",
        "VACUUM a",
    ] {
        has(&twin.run(&format!("Q {sql}")).await.unwrap(), "ZI");
        assert_eq!(twin.pooled.error, "");
    }
    let shards = cluster.value("n1", MOVED).await.unwrap();
    has(&cluster.shard_move("n1", &shards, "b").await, "exit 0");
    assert_eq!(
        b.value("SELECT string_agg(DISTINCT k::text, ' ') FROM a").await,
        "1 3 5 7"
    );

    let mut wrong = transcript(&cluster, include_str!("routes.txt")).await;
    wrong.extend(generated(&mut twin).await);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let unknown = Raw::try_connect(cluster.port("n1"), &[("synapse.cell", "c")]).await;
    has(&unknown.err().unwrap(), "knows no cell c");
    cases!(
        no_schema_change_misplaces_a_row(&mut b),
        a_new_table_is_routed_at_once(&cluster, twin.pooled),
        a_stale_map_is_noticed_by_the_cell(&cluster),
        a_check_reads_the_placement_after_it_has_locked_it(&cluster)
    );
}

/// Plays a text like `routes.txt`. Returns what has differed.
pub(super) async fn transcript(cluster: &Cluster, text: &str) -> Vec<String> {
    let mut wrong = Vec::new();
    for case in text.split("\n\n") {
        let mut twin = cluster.routed(cluster.port("n1"), &[]).await;
        for line in case.lines().filter(|line| !line.starts_with('#')) {
            let (line, wanted) = line.split_once(" => ").unwrap_or((line, ""));
            (twin.direct.error, twin.pooled.error) = Default::default();
            let answer = match line.split_at(2) {
                ("+ ", "reader") => {
                    twin = cluster.routed(cluster.node("n1").endpoint_ports()[1], &[]).await;
                    continue;
                }
                ("+ ", parameter) => {
                    twin = cluster
                        .routed(cluster.port("n1"), &[parameter.split_once('=').unwrap()])
                        .await;
                    continue;
                }
                ("! ", script) => Ok(twin.pooled.run(script).await + " " + &twin.pooled.error.replace('\0', " ")),
                (_, script) => twin.run(script).await,
            };
            let position = |raw: &Raw| raw.error.split('\0').find(|it| it.starts_with('P')).map(String::from);
            let is_meant = |answer: &String| {
                let is_equal = line.starts_with('!') || position(&twin.direct) == position(&twin.pooled);
                is_equal && answer.contains(wanted) && (twin.pooled.error.is_empty() || !wanted.is_empty())
            };
            if !answer.as_ref().is_ok_and(is_meant) {
                wrong.push(format!(
                    "{line}: {} {:?}",
                    answer.unwrap_or_else(|it| it),
                    twin.pooled.error
                ));
            }
        }
    }
    wrong
}

/// The law **only what is proven**, for joins and subqueries of a seeded generator.
async fn generated(twin: &mut Twin) -> Vec<String> {
    let (mut random, mut wrong, mut with_rows) = (StdRng::seed_from_u64(1), Vec::new(), 0);
    let count = synapse_wal_testing::volume(1_500, 30_000);
    for _ in 0..count {
        let key = random.random_range(1..=4);
        let script = format!("Q SELECT count(*), sum(x.id) {}", from(&mut random, key, &[], 0));
        twin.pooled.error.clear();
        let (wanted, got) = (twin.direct.run(&script).await, twin.pooled.run(&script).await);
        if got == wanted {
            with_rows += usize::from(got.starts_with("T (") && !got.starts_with("T (0"));
        } else if !twin.pooled.error.contains("C0A000") {
            wrong.push(format!("{script}: {got}, not {wanted}"));
        }
    }
    println!("{with_rows} of {count} generated queries were answered with rows");
    assert!(with_rows > count / 20, "{with_rows}");
    wrong
}

/// `FROM … WHERE …`. Its names may hide those of `outer`.
fn from(random: &mut StdRng, key: u32, outer: &[&'static str], depth: u32) -> String {
    let names = [["x", "y", "z"], ["p", "x", "q"], ["r", "y", "p"]][depth as usize];
    let (names, mut sql) = (
        &names[..random.random_range(1..=3 - depth.min(1) as usize)],
        "FROM".to_owned(),
    );
    for (at, name) in names.iter().enumerate() {
        let table = ["a", "a", "e", "f"].choose(random).unwrap();
        let join = ["JOIN", "JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]
            .choose(random)
            .unwrap();
        let visible = [outer, &names[..=at]].concat();
        sql += &match (at, random.random_range(0..5)) {
            (0, _) => format!(" {table} {name}"),
            (_, 0) => format!(" {join} {table} {name} USING (k)"),
            (_, 1) => format!(" {join} {table} {name} ON {name}.a = {}.id", names[at - 1]),
            _ => {
                let more = condition(random, key, &visible, 2);
                format!(" {join} {table} {name} ON {name}.k = {}.k AND {more}", names[at - 1])
            }
        };
    }
    let visible = [outer, names].concat();
    let conditions = (0..random.random_range(1..=3)).map(|_| condition(random, key, &visible, depth));
    format!("{sql} WHERE {}", Vec::from_iter(conditions).join(" AND "))
}

fn condition(random: &mut StdRng, key: u32, names: &[&'static str], depth: u32) -> String {
    let [one, other] = [(); 2].map(|()| *names.choose(random).unwrap());
    match random.random_range(0..if depth < 2 { 12 } else { 10 }) {
        0..=2 => format!("{one}.k = {key}"),
        3 => format!("k IN ({key}, {})", key + 2),
        4 | 5 => format!("{one}.k = {other}.k"),
        6 => format!("{one}.k = {other}.n"),
        7 => format!("({one}.k = {key} OR {other}.k = {})", key + 2),
        8 => format!("({one}.k = {key} OR {one}.k IS NULL)"),
        9 => format!("{one}.n < 3"),
        10 => format!("EXISTS (SELECT {})", from(random, key, names, depth + 1)),
        _ => format!("NOT EXISTS (SELECT {})", from(random, key, names, depth + 1)),
    }
}

async fn no_schema_change_misplaces_a_row(b: &mut Raw) {
    b.value("SET synapse.ddl = 'cell'").await;
    b.value(
        "CREATE TABLE whole (k int PRIMARY KEY) PARTITION BY RANGE (k); SELECT synapse.shard_table('whole', 'k');
         CREATE TABLE part (k int PRIMARY KEY); INSERT INTO part VALUES (1), (2)",
    )
    .await;
    for sql in [
        "ALTER TABLE whole ATTACH PARTITION part DEFAULT",
        "ALTER TABLE audited ALTER k TYPE int USING k + 1",
    ] {
        has(&b.query(sql).await, "E23503");
        has(&b.error, "belongs to another cell");
    }
    b.value("DELETE FROM part WHERE k = 2; ALTER TABLE whole ATTACH PARTITION part DEFAULT")
        .await;
    b.value("ALTER TABLE audited ALTER k TYPE bigint").await;
}

/// The catalogue of the moment before would send these to `main`.
async fn a_new_table_is_routed_at_once(cluster: &Cluster, mut client: Raw) {
    let (mut other, mut b) = (cluster.client("n1").await, cluster.cell_client("b1").await);
    for (sql, table) in [
        (
            "CREATE TABLE new (k int PRIMARY KEY); SELECT synapse.shard_table('new', 'k')",
            "new",
        ),
        ("ALTER TABLE new RENAME TO newer", "newer"),
    ] {
        other.value(sql).await;
        b.value(&format!("INSERT INTO {table} VALUES (1) ON CONFLICT DO NOTHING"))
            .await;
        assert_eq!(
            client.value(&format!("SELECT count(*) FROM {table} WHERE k = 1")).await,
            "1"
        );
    }
}

/// The law **the cell checks the route**. The placements change behind the daemons' backs, so the endpoint's map is stale.
async fn a_stale_map_is_noticed_by_the_cell(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    let scripts = [
        "Q SELECT n FROM e WHERE k = 8",
        "P SELECT n FROM e WHERE k = 8|B|E|S",
        "Q UPDATE e SET n = n WHERE k = 8 RETURNING n",
        "Q BEGIN|Q SELECT n FROM e WHERE k = 8 FOR UPDATE|Q COMMIT",
        "Q UPDATE e SET n = n WHERE k = 8; SELECT n FROM e WHERE k = 8",
    ];
    for (at, script) in scripts.into_iter().enumerate() {
        let [from, to] = if at % 2 == 0 { ["n1", "b1"] } else { ["b1", "n1"] };
        let serves = "SET session_replication_role = replica; UPDATE synapse.placement SET version = version + 1, \
            serves = set_bit(serves, synapse.shard_of(8)";
        cluster
            .sql(to, &format!("{serves}, 1); INSERT INTO e VALUES (80, 8, {at})"))
            .await;
        cluster
            .sql(from, &format!("{serves}, 0); DELETE FROM e WHERE k = 8"))
            .await;
        has(&client.run(script).await, &format!("({at})"));
        assert_eq!(client.error, "");
    }
}

/// A move deletes its rows once no transaction has that lock. A check with an older snapshot would let a read find none.
async fn a_check_reads_the_placement_after_it_has_locked_it(cluster: &Cluster) {
    let (mut client, read) = (cluster.client("n1").await, "SELECT n FROM e WHERE k = 8");
    assert_eq!(client.value(read).await, "4");
    let serves = "SET session_replication_role = replica; UPDATE synapse.placement SET version = version + 1, \
        serves = set_bit(serves, synapse.shard_of(8)";
    let mut mover = Raw::connect(cluster.node("b1").postgres_port, &[("user", "postgres")]).await;
    let gives = format!("BEGIN; LOCK synapse.placement; {serves}, 0); DELETE FROM e WHERE k = 8");
    mover.value(&gives).await;
    client.send(&format!("Q {read}")).await;
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE usename = 'app' AND wait_event_type = 'Lock'";
    cluster.until_value("b1", waiting, "1").await;
    let takes = format!("{serves}, 1); INSERT INTO e VALUES (80, 8, 5)");
    cluster.sql("n1", &takes).await;
    mover.value("COMMIT").await;
    has(&client.read("Z").await, "(5)");
}

/// It would read `main` as if that had all rows.
#[tokio::test]
async fn a_move_waits_for_an_endpoint_that_has_not_heard_of_the_second_cell() {
    let table = "CREATE TABLE s (k int PRIMARY KEY); SELECT synapse.shard_table('s', 'k')";
    let mut cluster = start(&[Server::Own], "").await;
    let links = [cluster.node("n1").link.clone()];
    let (endpoint, port) = cluster.standalone(&links, "failover-after = '1m'").await;
    let (pid, mut client) = (endpoint.id().unwrap().into(), Raw::connect(port, &[]).await);
    client.value(&format!("{table}; INSERT INTO s VALUES (1)")).await;
    signal(pid, Signal::STOP);
    cluster.add_to("b", "b1", Server::Own).await;
    cluster.until_mode("replicate").await;
    cluster.writer_of(&["b1"]).await;
    cluster.cell_client("b1").await.value(table).await;
    cluster.add_cell("b1").await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of(1)").await.unwrap();
    let moving = tokio::spawn(cluster.shard_move("n1", &shard, "b"));
    cluster.until_cells("n1", "an endpoint that uses n1").await;
    signal(pid, Signal::CONT);
    has(&moving.await.unwrap(), "exit 0");
    assert_eq!(cluster.number("n1", "SELECT count(*) FROM s").await, 0);
    assert_eq!(client.value("SELECT count(*) FROM s WHERE k = 1").await, "1");
}
