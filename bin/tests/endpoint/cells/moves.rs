//! Shards move while they are written, and what is in a move's way is named.

use synapse_wal_testing::cases;
use tokio_postgres::Client;

use super::shop::Shop;
use super::{bank, start_cells, without};
use crate::cluster::{Cluster, Server};
use crate::has;
use crate::raw::Raw;

const STAYS: &str = "failover-after = '1m'";
/// `(1, 1)` and `(2, 2)` lie in different shards.
const TABLE: &str = "CREATE TABLE s (id int PRIMARY KEY, k int NOT NULL); SELECT synapse.shard_table('s', 'k', true)";

impl Cluster {
    pub(super) fn shard_move(&self, node: &str, shards: &str, to: &str) -> impl Future<Output = String> + use<> {
        self.ctl(node, &["shard", "move", shards, "--to", to, "--confirm"])
    }

    pub(super) async fn until_cells(&self, node: &str, wanted: &str) {
        let look = async || {
            self.get(node, "/v1/cells")
                .await
                .ok()?
                .text
                .contains(wanted)
                .then_some(())
        };
        self.until(&format!("the cells show {wanted}"), look).await;
    }

    /// A transaction on a server's own port that stays open.
    pub(crate) async fn open(&self, node: &str, sql: &str) -> Client {
        let session = self.session(node).await;
        session.batch_execute(&format!("BEGIN; {sql}")).await.unwrap();
        session
    }
}

#[tokio::test]
async fn shards_move_under_load_and_both_cells_together_equal_one_server() {
    let (fifteen, eighteen) = (Server::Own, Server::Eighteen);
    let cluster = Shop::cluster(&[fifteen, eighteen], &[eighteen, fifteen], STAYS).await;
    let mut shop = Shop::open(&cluster, [&["n1", "n2"], &["b1", "b2"]]).await;
    for (node, shards, to) in [("n2", "0-127", "b"), ("b1", "32-95", "main")] {
        shop.goes_on(&cluster).await;
        let moved = cluster.shard_move(node, shards, to).await;
        println!("{moved}");
        has(&moved, &format!("Cell {to} serves the shards {shards}."));
    }
    shop.goes_on(&cluster).await;
    let list = cluster.ctl("b2", &["cell", "list", "--shards"]).await;
    has(&list, "32-95,128-255\n");
    has(&list, "0-31,96-127\n");
    let sizes = cluster.ctl("n1", &["shard", "list"]).await;
    assert!(
        sizes
            .lines()
            .any(|line| line.split_whitespace().take(2).eq(["b", "64"])),
        "{sizes}"
    );
    evens_and_drains(&cluster, &mut shop).await;
    assert_eq!(
        shop.close(&cluster).await,
        [""; 0],
        "the clients of endpoints notice no move"
    );
}

async fn evens_and_drains(cluster: &Cluster, shop: &mut Shop) {
    for (arguments, wanted) in [
        ("cell drain b", "exit 5: "),
        ("cell drain c --confirm", "there is no cell c"),
        ("cell drain main --confirm", "no cell can take shard"),
        ("cell drain b --confirm", "as evenly as they can be"),
        ("cell list --shards", " 0-255\n"),
        ("cell set b --capacity 100 --confirm", "exit 0"),
        ("shard rebalance", "as evenly as they can be"),
    ] {
        shop.goes_on(cluster).await;
        has(&cluster.ctl("b1", &Vec::from_iter(arguments.split(' '))).await, wanted);
    }
}

#[tokio::test]
async fn a_move_names_what_is_in_its_way_and_waits_for_every_member() {
    let mut cluster = start_cells(&[Server::Own; 2], &[Server::Own], STAYS).await;
    let (mut main, mut b) = (cluster.cell_client("n1").await, cluster.cell_client("b1").await);
    main.value(&format!("{TABLE}; INSERT INTO s VALUES (1, 1), (2, 2)"))
        .await;
    let shard = cluster.value("n1", "SELECT synapse.shard_of(1)").await.unwrap();
    has(&cluster.shard_move("n1", "256", "b").await, "exit 2: ");
    has(&cluster.shard_move("n1", "1", "c").await, "there is no cell c");
    has(&cluster.shard_move("n1", &shard, "b").await, "synapsectl cell add b");
    b.value(TABLE).await;
    cluster.add_cell("b1").await;
    has(&b.query("INSERT INTO s VALUES (1, 1)").await, "E57P99");
    let plan = cluster.ctl("n1", &["shard", "move", &shard, "--to", "b"]).await;
    has(&plan, "exit 5: ");
    let mut all = cluster.client("n1").await;
    let always = "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
        COMMENT ON FUNCTION keep IS 'synapse: fires on each node';
        CREATE TRIGGER keep BEFORE DELETE ON s FOR EACH ROW EXECUTE FUNCTION keep();
        ALTER TABLE s ENABLE ALWAYS TRIGGER keep";
    all.value(always).await;
    has(
        &cluster.shard_move("n1", &shard, "b").await,
        "ALTER TABLE public.s ENABLE TRIGGER keep, without",
    );
    all.value("DROP TRIGGER keep ON s; ALTER TABLE s ADD r int UNIQUE DEFERRABLE")
        .await;
    has(
        &cluster.shard_move("n1", &shard, "b").await,
        "s_r_key of public.s is deferrable",
    );
    main.value("SET synapse.ddl = 'cell'; ALTER TABLE s DROP r").await;
    has(
        &cluster.shard_move("n1", &shard, "b").await,
        "has the table public.s (id integer, k integer",
    );
    has(&cluster.ctl("b1", &["schema", "diff"]).await, "column r");
    b.value("SET synapse.ddl = 'cell'; ALTER TABLE s DROP r").await;
    keeps_rows_that_were_in_the_target(&cluster, &shard).await;
    let (writer, _) = cluster.writer_of(&["n1", "n2"]).await;
    cases!(
        waits_and_is_cancelled(&cluster, &writer, &shard),
        keeps_what_a_peer_has_begun(&cluster, &writer, &shard),
        keeps_equal_keys_apart(&mut cluster, &shard)
    );
}

/// The running servers stand in for restored ones.
#[tokio::test]
async fn rows_are_not_restored_from_a_server_that_has_only_a_part_of_their_table() {
    let cluster = start_cells(&[Server::Own], &[Server::Own], STAYS).await;
    bank::open(&cluster, &["n1", "b1"]).await;
    cluster.client("n1").await.value("INSERT INTO jobs VALUES (1)").await;
    cluster.create_plain("n1").await;
    let dsn = |port: u16, database: &str| format!("host=127.0.0.1 port={port} user=app dbname={database}");
    let ([main, b], endpoint) = (
        ["n1", "b1"].map(|it| dsn(cluster.node(it).postgres_port, "app")),
        dsn(cluster.port("n1"), "app"),
    );
    let plain = dsn(cluster.node("n1").postgres_port, "plain");
    let mut old = Raw::connect(cluster.node("n1").postgres_port, &[("database", "plain")]).await;
    old.value("CREATE TABLE accounts (k int PRIMARY KEY); CREATE TABLE jobs (id int PRIMARY KEY)")
        .await;
    let restore = async |table: &str, from: &str, to: &str| {
        let line = [
            "table", "restore", table, "--where", "true", "--from", from, "--dsn", to,
        ];
        cluster.ctl("n1", &line).await
    };
    for (table, from, to, wanted) in [
        ("accounts", &main, &plain, "may lack rows of public.accounts"),
        ("accounts", &b, &plain, "may lack rows of public.accounts"),
        ("accounts", &plain, &main, "other cells serve some of its shards"),
        ("accounts", &plain, &endpoint, "exit 0: 0 old rows of public.accounts"),
        ("jobs", &b, &main, "may lack rows of public.jobs"),
        ("jobs", &main, &endpoint, "exit 0: 1 old rows of public.jobs"),
    ] {
        has(&restore(table, from, to).await, wanted);
    }
    // So much does `cell restore` leave.
    old.value("CREATE SCHEMA synapse_restored CREATE TABLE state (serves bit(256)); INSERT INTO synapse_restored.state VALUES (1::bit(256))").await;
    has(&restore("jobs", &plain, &main).await, "`cell restore` has not run");
}

async fn keeps_rows_that_were_in_the_target(cluster: &Cluster, shard: &str) {
    let filled = "SET synapse.ddl = 'cell'; CREATE TABLE u AS SELECT 1 AS k; ALTER TABLE u ADD PRIMARY KEY (k); SELECT synapse.shard_table('u', 'k')";
    has(
        &cluster.try_sql("b1", filled).await.unwrap_err().to_string(),
        "public.u has had rows",
    );
    let unguarded = "SET session_replication_role = replica";
    cluster
        .sql("b1", &format!("{unguarded}; INSERT INTO s VALUES (9, 1)"))
        .await;
    has(
        &cluster.shard_move("n1", shard, "b").await,
        "public.s has rows of these shards already",
    );
    assert_eq!(
        cluster
            .number("b1", &format!("{unguarded}; DELETE FROM s RETURNING id"))
            .await,
        9
    );
}

/// A long transaction holds a move up, and no other client. The tables stay as they are meanwhile.
async fn waits_and_is_cancelled(cluster: &Cluster, writer: &str, shard: &str) {
    let mut main = cluster.client("n1").await;
    let open = cluster.open(writer, "UPDATE s SET id = 1 WHERE id = 1").await;
    let moving = tokio::spawn(cluster.shard_move("b1", shard, "b"));
    cluster.until_cells("n1", "the transaction of process").await;
    main.value("INSERT INTO s VALUES (3, 1)").await;
    open.batch_execute("COMMIT AND CHAIN; SELECT pg_current_xact_id()")
        .await
        .unwrap();
    cluster.until_cells("n1", "to take a snapshot").await;
    for sql in [
        "ALTER TABLE s ADD v int",
        "TRUNCATE s",
        "SELECT synapse.unshard_table('s')",
    ] {
        has(&main.query(sql).await, "E55000");
        let refused = cluster
            .try_sql("b1", &format!("SET synapse.ddl = 'cell'; {sql}"))
            .await
            .unwrap_err();
        has(&refused.to_string(), "shards are moving");
    }
    has(&cluster.shard_move("n1", "0-255", "b").await, "has another move");
    has(&cluster.ctl("b1", &["shard", "cancel"]).await, "Stopped sending: main");
    has(&moving.await.unwrap(), "was undone: it was cancelled");
}

/// The laws **nothing is left behind** and **a reader's rows stay**, for transactions on a peer's own port.
async fn keeps_what_a_peer_has_begun(cluster: &Cluster, writer: &str, shard: &str) {
    let (peer, count) = (without(&["n1", "n2"], writer)[0], "SELECT count(*) FROM s WHERE k = 1");
    let first = cluster
        .open(
            writer,
            &format!("SELECT pg_advisory_xact_lock_shared(1400456220, {shard})"),
        )
        .await;
    let moving = tokio::spawn(cluster.shard_move("n1", shard, "b"));
    cluster.until_cells("n1", &format!(" on {writer}")).await;
    // These begin after the last look for long transactions, and before the shard is closed.
    let row = cluster.open(writer, "SELECT FROM synapse.placement FOR SHARE").await;
    drop(first);
    cluster
        .until_cells("n1", r#""doing":"catching up","waits_for":null"#)
        .await;
    let repair = "SET LOCAL synapse.ddl = 'alone'";
    let late = cluster
        .open(peer, &format!("{repair}; INSERT INTO s VALUES (5, 1)"))
        .await;
    let reader = cluster
        .open(peer, &format!("SELECT synapse.enter('{{{shard}}}')"))
        .await;
    let old = cluster
        .open(
            peer,
            &format!("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; {repair}; SELECT"),
        )
        .await;
    drop(row);
    cluster.until_cells("n1", &format!(" on {peer}")).await;
    assert_eq!(
        cluster
            .value(writer, "SELECT stage FROM synapse.placement")
            .await
            .unwrap(),
        "sending"
    );
    late.batch_execute("COMMIT").await.unwrap();

    cluster
        .until_value(
            "b1",
            &format!("{count} AND (SELECT stage IS NULL FROM synapse.placement)"),
            "3",
        )
        .await;
    cluster.until_cells("n1", &format!(" on {peer}")).await;
    assert_eq!(reader.query_one(count, &[]).await.unwrap().get::<_, i64>(0), 3);
    let refused = old.batch_execute("UPDATE s SET id = 6 WHERE id = 1").await.unwrap_err();
    assert_eq!(refused.code().unwrap().code(), "40001");
    drop((reader, old));
    has(&moving.await.unwrap(), "exit 0");
}

/// With `per_cell`, two cells can give one key to two rows.
async fn keeps_equal_keys_apart(cluster: &mut Cluster, shard: &str) {
    let (mut main, mut b) = (cluster.cell_client("n1").await, cluster.cell_client("b1").await);
    has(&cluster.ctl("n1", &["shard", "of", "1"]).await, " b ");
    has(&main.query("INSERT INTO s VALUES (4, 1)").await, "E57P99");
    let mut all = cluster.client("n1").await;
    has(&all.query("SELECT synapse.unshard_table('s')").await, "E55000");
    has(&all.error, "other cells may have rows of public.s");
    b.value("INSERT INTO s VALUES (2, 1)").await;
    has(&cluster.shard_move("n1", shard, "main").await, "duplicate key");
    let rows = "SELECT string_agg(s::text, ' ' ORDER BY id) FROM s";
    cluster.until_value("n1", rows, "(2,2)").await;
    assert_eq!(cluster.value("b1", rows).await.unwrap(), "(1,1) (2,1) (3,1) (5,1)");
    has(
        &cluster.ctl("n1", &["node", "remove", "b1"]).await,
        &format!("no other cell serves the shards {shard}"),
    );

    // A node that joins gets the placement with the rows.
    let table = "CREATE TABLE s (id int PRIMARY KEY, k int NOT NULL); CREATE TABLE t (id bigint PRIMARY KEY, v int)";
    cluster.add_to("b", "b2", Server::Own).await;
    cluster.sql_alone("b2", table).await;
    cluster
        .until_value("b2", "SELECT bit_count(serves) FROM synapse.present_placement", "1")
        .await;
    cluster.until_value("b2", rows, "(1,1) (2,1) (3,1) (5,1)").await;
}
