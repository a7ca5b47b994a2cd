//! Ids are small, ascend and never meet, and a transaction has one clock. `cell verify` finds a key that was given twice.

use futures_util::future::join_all;
use synapse_wal_testing::cases;

use super::routes::transcript;
use super::{B, MAIN, start_cells, without};
use crate::cluster::{Cluster, Server, What};
use crate::has;
use crate::raw::Raw;

const SCHEMA: &str = "CREATE TABLE orders (id serial PRIMARY KEY, k int NOT NULL, code uuid UNIQUE);
    SELECT synapse.shard_table('orders', 'k')";
/// It stands at the last imported id, or a little beyond if it has leapt over the spare numbers of a slow cell.
const HAS_PASSED: &str = "SELECT last_value BETWEEN 30000 AND 36000 FROM synapse.read_sequence('orders_id_seq')";
const TABLES: &str = include_str!("ids.sql");
const SHARD: &str = "SELECT synapse.shard_table(it, 'org') FROM unnest('{task, note, bill, event, seen, job, line, mail, visit}'::regclass[]) AS it; \
    SELECT synapse.shard_table('firm', 'id')";

pub(super) async fn move_org(cluster: &Cluster, org: u32, cell: &str) {
    let shard = cluster.value("b1", &format!("SELECT synapse.shard_of({org})")).await;
    has(&cluster.shard_move("b1", &shard.unwrap(), cell).await, "exit 0");
}

async fn insert(client: &mut Raw, org: u32) -> u64 {
    let sql = format!("INSERT INTO task (org) VALUES ({org}) RETURNING id");
    client.value(&sql).await.parse().unwrap()
}

/// Organisation 1 is in `b`, 2 in `main` and 3 in `c`. The plain database has these tables too.
pub(super) async fn three_cells(tables: &str, shard: &str) -> Cluster {
    let mut cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    cluster.add_to("c", "c1", Server::Own).await;
    cluster.until_mode("replicate").await;
    cluster
        .sql_all("CREATE ROLE clerk ROLE app; CREATE ROLE synapse_trusted ROLE app")
        .await;
    let extensions = "DO $$ BEGIN EXECUTE format('GRANT CREATE ON DATABASE %I TO app', current_database()); END $$";
    cluster.sql_all(extensions).await;
    cluster.add_cell("b1").await;
    cluster.add_cell("c1").await;
    cluster.create_plain("n1").await;
    let mut twin = cluster.routed(cluster.port("n1"), &[]).await;
    twin.direct.value(tables).await;
    twin.pooled.value(&format!("{tables}; {shard}")).await;
    move_org(&cluster, 1, "b").await;
    move_org(&cluster, 3, "c").await;
    cluster
}

#[tokio::test]
async fn three_cells_give_the_ids_and_the_time_of_one_server() {
    let tables = format!(
        "{TABLES}; {}; GRANT SELECT, INSERT ON note TO clerk",
        include_str!("defaults.sql")
    );
    let shard = format!(
        "{SHARD}; SELECT synapse.shard_table(it, 'org') FROM unnest('{{source, kept, post, zeit, invoice}}'::regclass[]) AS it"
    );
    let cluster = three_cells(&tables, &shard).await;
    let mut wrong = transcript(&cluster, include_str!("ids.txt")).await;
    wrong.extend(transcript(&cluster, include_str!("clock.txt")).await);
    wrong.extend(transcript(&cluster, include_str!("defaults.txt")).await);
    wrong.extend(transcript(&cluster, include_str!("spool.txt")).await);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        many_clients_and_long_statements_get_no_id_twice(&cluster),
        a_loan_of_several_sequences_does_not_block_its_own_reservation(&cluster),
        a_sequence_can_ask_for_exact_order(&cluster),
        the_ids_of_a_long_copy_follow_its_lines(&cluster),
        a_call_of_nextval_that_is_not_routed_is_refused(&cluster),
        a_copy_names_the_rights_that_its_spool_needs(&cluster),
        main_draws_for_a_copy_although_it_has_no_shard(&cluster)
    );
}

async fn a_copy_names_the_rights_that_its_spool_needs(cluster: &Cluster) {
    let (mut owner, mut clerk) = (cluster.client("n1").await, cluster.client("n1").await);
    owner.value("GRANT INSERT, SELECT (org) ON visit TO clerk").await;
    owner.value("GRANT USAGE ON visit_id_seq TO clerk").await;
    clerk.value("SET ROLE clerk").await;
    let whole = r"Q COPY visit (id, org, at) FROM STDIN CSV|d -1,1,\x0a-2,2,\x0a|c";
    has(&clerk.run(whole).await, "COPY 2");
    let (copy, grant) = (
        "Q COPY visit (org) FROM STDIN",
        "GRANT SELECT (id, at) ON public.visit TO clerk",
    );
    has(&clerk.run(copy).await, "E42501");
    has(&clerk.error, grant);
    owner.value(grant).await;
    has(&clerk.run(&format!(r"{copy}|d 1\x0a2\x0a|c")).await, "COPY 2");
}

async fn main_draws_for_a_copy_although_it_has_no_shard(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    client.value("TRUNCATE task RESTART IDENTITY").await;
    let served = "SELECT string_agg(it::text, ',') FROM generate_series(0, 255) AS it, synapse.placement \
        WHERE get_bit(serves, it) = 1";
    let served = cluster.value("n1", served).await.unwrap();
    has(&cluster.shard_move("b1", &served, "b").await, "exit 0");
    // The endpoint learns of the move.
    client.value("SELECT count(*) FROM task").await;
    let script = r"Q COPY task (org) FROM STDIN|d 3\x0a2\x0a3\x0a|c|Q SELECT id, org FROM task ORDER BY 1";
    has(&client.run(script).await, "COPY 3 ZI T (1,3) (2,2) (3,3)");
}

/// They pass the spare numbers of both cells many times.
async fn many_clients_and_long_statements_get_no_id_twice(cluster: &Cluster) {
    let client = async |number: u32| {
        let (mut client, org, mut last) = (cluster.client("n1").await, 1 + number % 3, 0);
        for round in 0..150 {
            let id = insert(&mut client, org).await;
            assert!(std::mem::replace(&mut last, id) < id);
            if round % 50 == number {
                let many = format!("INSERT INTO task (org) SELECT {org} FROM generate_series(1, 3000)");
                client.value(&many).await;
            }
        }
    };
    cluster.client("n1").await.value("DELETE FROM task").await;
    join_all((0..6).map(client)).await;
    let all = "SELECT concat_ws(' ', count(*), count(DISTINCT id), max(id) < 500000) FROM task";
    assert_eq!(cluster.client("n1").await.value(all).await, "54900 54900 t");
}

/// A cell asks for all at once, and each outruns what `main` has reserved.
async fn a_loan_of_several_sequences_does_not_block_its_own_reservation(cluster: &Cluster) {
    let client = async |(table, org): (&str, u32)| {
        let mut client = cluster.client("n1").await;
        for _ in 0..10 {
            let many = format!("INSERT INTO {table} (org) SELECT {org} FROM generate_series(1, 500)");
            client.value(&many).await;
        }
    };
    let tables = ["task", "note", "bill"].into_iter();
    join_all(tables.flat_map(|table| [(table, 1), (table, 2)]).map(client)).await;
    let log = std::fs::read_to_string(&cluster.node("n1").postgres_log).unwrap();
    assert!(!log.contains("may block its reservation"), "{log}");
}

async fn a_sequence_can_ask_for_exact_order(cluster: &Cluster) {
    let (mut client, mut last) = (cluster.client("n1").await, 0);
    client
        .value("COMMENT ON SEQUENCE note_id_seq IS 'synapse: exact order'")
        .await;
    // Each statement leaves numbers of its block.
    for org in [1, 2, 1, 3, 1, 3, 2, 3] {
        let sql = format!(
            "WITH new AS (INSERT INTO note (org) VALUES ({org}), ({org}), ({org}) RETURNING id) SELECT min(id) FROM new"
        );
        let id: u64 = client.value(&sql).await.parse().unwrap();
        assert!(std::mem::replace(&mut last, id + 2) < id, "{org}: {id}");
    }
    let copy = r"Q COPY note (org) FROM STDIN|d 1\x0a2\x0a3\x0a1\x0a|c";
    let script = format!("{copy}|Q SELECT org FROM note WHERE id > {last} ORDER BY id");
    has(&client.run(&script).await, "(1) (2) (3) (1) SELECT 4");
}

/// The spool has several batches, and a row that is longer than one.
async fn the_ids_of_a_long_copy_follow_its_lines(cluster: &Cluster) {
    let mut client = cluster.client("n1").await;
    let line = |at: usize| {
        format!(
            "{},{at} {}\n",
            1 + at % 3,
            "x".repeat(if at == 3000 { 3 << 20 } else { 300 })
        )
    };
    let copy = format!(
        "Q COPY task (org, title) FROM STDIN CSV|d {}|c",
        String::from_iter((1..=6000).map(line))
    );
    client.value("TRUNCATE task RESTART IDENTITY").await;
    has(&client.run(&copy).await, "COPY 6000");
    let all = "SELECT concat_ws(' ', count(*), max(length(title))) FROM task WHERE id = split_part(title, ' ', 1)::int";
    assert_eq!(client.value(all).await, "6000 3145733");

    // It comes to an id that a client has given, in a row of another cell.
    for org in [2, 3] {
        client.value("TRUNCATE task RESTART IDENTITY").await;
        client.value(&format!("INSERT INTO task VALUES (5001, {org})")).await;
        let answer = client.run(&copy).await;
        assert!(answer.contains("COPY 6000") || answer.contains("E40001"), "{answer}");
        assert_eq!(
            client.value("SELECT count(*) - count(DISTINCT id) FROM task").await,
            "0"
        );
    }
}

async fn a_call_of_nextval_that_is_not_routed_is_refused(cluster: &Cluster) {
    let mut client = cluster.cell_client("b1").await;
    has(&client.query("SELECT nextval('pooled')").await, "E0A000");
    assert_eq!(client.value("SELECT synapse.nextval('pooled')").await, "201");
}

#[tokio::test]
async fn a_tenants_ids_ascend_through_moves_and_failovers_and_while_main_is_down() {
    let keys = "wait-timeout = '3m', failover-after = '3s'";
    let mut cluster = start_cells(&[Server::Own; 3], &[Server::Own; 3], keys).await;
    cluster.add_cell("b1").await;
    cluster.client("b1").await.value(&format!("{TABLES}; {SHARD}")).await;
    move_org(&cluster, 1, "b").await;
    let mut ids = Vec::new();
    let mut client = cluster.client("b1").await;
    // The block of `b` has numbers left, and they are below the id of the tenant that comes.
    client.value("INSERT INTO task (org) VALUES (1), (1), (1)").await;
    ids.push(insert(&mut client, 2).await);
    move_org(&cluster, 2, "b").await;
    ids.push(insert(&mut client, 2).await);

    // Another cell is the seventh voter, so `b` can change its writer while all of `main` is down.
    cluster.add_to("a", "a1", Server::Own).await;
    let has_seven_voters = async || {
        let log = cluster.get("b1", "/v1/raft").await.ok()?.json();
        (log["voters"].as_array()?.len() == 7).then_some(())
    };
    cluster.until("all nodes vote", has_seven_voters).await;
    for node in MAIN {
        cluster.kill(node, What::Engine).await;
    }
    cluster.until_status("b1", "warnings", "cell b takes its logins").await;
    let (writer, _) = cluster.writer_of(&B).await;
    let other = without(&B, &writer)[0];
    ids.push(insert(&mut cluster.client(other).await, 2).await);
    cluster.until_status(&writer, "warnings", "spare ids").await;
    has(&cluster.ctl(other, &["writer", "move", "--to", other]).await, "exit 0");
    let mut client = cluster.client(other).await;
    ids.push(insert(&mut client, 2).await);

    for node in MAIN {
        cluster.start_again(node, What::Engine).await;
    }
    cluster.writer_of(&MAIN).await;
    // `main` draws for both rows.
    let divided = "INSERT INTO task (org, title) VALUES (2, 'divided'), (3, 'divided')";
    client.value(divided).await;
    let id = client.value("SELECT max(id) FROM task WHERE org = 2").await;
    ids.push(id.parse().unwrap());
    ids.push(insert(&mut client, 2).await);
    move_org(&cluster, 2, "main").await;
    ids.push(insert(&mut client, 2).await);
    ids.push(insert(&mut client, 1).await);
    assert!(ids.is_sorted_by(|id, next| id < next && *next < 20_000), "{ids:?}");

    // `main` cannot know what a cell that is down has done with its spare numbers.
    for node in B {
        cluster.kill(node, What::Engine).await;
    }
    let many = "INSERT INTO task (org) SELECT 2 FROM generate_series(1, 5000)";
    has(&cluster.client("n1").await.query(many).await, "E57P01");
    let mut client = cluster.client("n1").await;
    client.value(many).await;
    let count = "SELECT count(*) FROM task WHERE org = 2";
    assert_eq!(client.value(count).await, "5007");
}

#[tokio::test]
async fn sequences_pass_what_was_imported_into_another_cell_and_verify_finds_a_key_in_two() {
    let cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    cluster.add_cell("b1").await;
    let mut client = cluster.client("n1").await;
    client.value(SCHEMA).await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of(1)").await.unwrap();
    has(&cluster.shard_move("n1", &shard, "b").await, "exit 0");

    // All these rows lie in `b`. The lone one far ahead costs no numbers.
    let import = "INSERT INTO orders SELECT n, 1 FROM generate_series(1, 30000) AS n UNION ALL SELECT 900000000, 1";
    cluster.cell_client("b1").await.value(import).await;
    cluster.until_value("n1", HAS_PASSED, "t").await;
    client.value("SELECT setval('orders_id_seq', 1)").await;
    cluster.until_value("n1", HAS_PASSED, "t").await;
    let insert = "INSERT INTO orders (k) VALUES (2) RETURNING id";
    let id: i64 = client.value(insert).await.parse().unwrap();
    assert!((30_001..40_000).contains(&id), "{id}");
    client.value("SELECT setval('orders_id_seq', 40000)").await;
    assert_eq!(client.value(insert).await, "40001");

    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");

    let code = "00000000-0000-0000-0000-000000000007";
    // Only an endpoint has such keys checked.
    for (node, row) in [("n1", "29999, 2"), ("b1", "-1, 1")] {
        let insert = format!("INSERT INTO orders VALUES ({row}, '{code}')");
        cluster.cell_client(node).await.value(&insert).await;
    }
    let said = cluster.ctl("b1", &["cell", "verify"]).await;
    assert!(!said.contains("exit 0"), "{said}");
    has(&said, "orders (id) = (29999) is in the cells");
    has(&said, &format!("orders (code) = ({code}) is in the cells"));

    // The command goes through the endpoint of its node.
    client.value("CREATE TABLE \"it's\" (k int PRIMARY KEY)").await;
    let said = cluster.ctl("n1", &["table", "shard", "it's:k", "--confirm"]).await;
    has(&said, "exit 0");
    let list = cluster.ctl("b1", &["table", "list"]).await;
    has(
        list.lines().find(|line| line.contains("it's")).expect(&list),
        "sharded by k",
    );
}
