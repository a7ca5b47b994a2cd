//! Sharded and reference tables in one cell: the laws **the schema fits** and **equal keys stay together**.

mod commands;
mod placement;

use tokio_postgres::SimpleQueryMessage;

use crate::cluster::{Cluster, Server, What};
use crate::{has, refusal, start};

/// The kinds, and the triggers without their numbers.
const STATE: &str = "SELECT concat((SELECT string_agg(concat(relation, kind, shard_key, per_cell), ' ' ORDER BY relation::text) FROM synapse.all_kinds), \
    (SELECT string_agg(it, ' ' ORDER BY it) FROM pg_trigger, concat(tgrelid::regclass, tgtype, tgconstraint <> 0, tginitdeferred, tgenabled, tgisinternal) AS it \
      WHERE tgname LIKE 'synapse_shard%'))";
const SHOP: &str = "CREATE TABLE countries (code text PRIMARY KEY);
    CREATE TABLE customers (id serial PRIMARY KEY, email text, country text REFERENCES countries);
    CREATE TABLE orders (id bigserial PRIMARY KEY, customer_id int NOT NULL REFERENCES customers, total int);
    CREATE TABLE items (id bigserial PRIMARY KEY, customer_id int NOT NULL, order_id bigint REFERENCES orders)";
const SHARD: &str = "SELECT synapse.shard_table('items', 'customer_id'), synapse.shard_table('orders', 'customer_id'), \
    synapse.shard_table('customers', 'id'), synapse.reference_table('countries')";

impl Cluster {
    /// Runs each line as the role `app`, and compares the outcome.
    async fn plays(&self, node: &str, transcript: &str) {
        let session = self.app(node).await;
        let schema = format!("CREATE SCHEMA of_{node}; SET search_path = of_{node}");
        session.batch_execute(&schema).await.unwrap();
        for line in transcript
            .lines()
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
        {
            if let Some((sql, wanted)) = line.split_once(" => ") {
                has(&refusal(&session, sql).await, wanted);
                session.batch_execute("ROLLBACK").await.unwrap();
                continue;
            }
            let (sql, wanted) = line
                .split_once(" -> ")
                .map_or((line, None), |(sql, it)| (sql, Some(it)));
            let answer = session.simple_query(sql).await.expect(line);
            if let (Some(wanted), Some(SimpleQueryMessage::Row(row))) = (wanted, answer.get(1)) {
                assert_eq!(row.get(0), Some(wanted), "{line}");
            } else {
                assert_eq!(wanted, None, "{line}");
            }
        }
    }

    /// Returns the kinds and triggers, which all nodes have.
    async fn all_shard_alike(&self) -> String {
        self.all_equal().await;
        let first = self.value("n1", STATE).await.unwrap();
        for node in self.names() {
            assert_eq!(self.value(&node, STATE).await.unwrap(), first, "{node}");
        }
        first
    }
}

#[tokio::test]
async fn no_transaction_commits_a_schema_that_several_cells_could_not_keep() {
    let cluster = start(&[Server::Own, Server::Eighteen]).await;
    for node in ["n1", "n2"] {
        cluster.plays(node, include_str!("shards/obstacles.txt")).await;
        has(
            &cluster.all_shard_alike().await,
            &format!("of_{node}.countriesreference"),
        );
    }
}

#[tokio::test]
async fn a_constraint_that_is_not_enforced_or_validated_proves_nothing_for_cells() {
    let cluster = start(&[Server::Eighteen; 2]).await;
    cluster.plays("n1", include_str!("shards/eighteen.txt")).await;
    has(&cluster.all_shard_alike().await, "of_n1.latesharded");
}

#[tokio::test]
async fn rows_that_belong_together_stay_in_one_shard_through_every_schema_change() {
    let cluster = start(&[Server::Major("14"), Server::Eighteen]).await;
    for node in ["n1", "n2"] {
        cluster.plays(node, include_str!("shards/guard.txt")).await;
        has(&cluster.all_shard_alike().await, &format!("of_{node}.items5t"));
    }
}

#[tokio::test]
async fn a_peers_rows_count_and_a_node_that_was_down_catches_up() {
    let mut cluster = start(&[Server::Own, Server::Eighteen]).await;
    cluster.run("n1", SHOP).await;
    cluster.all_equal().await;
    let (own, peer) = (cluster.app("n1").await, cluster.app("n2").await);
    let mixed =
        "BEGIN; INSERT INTO customers VALUES (1); INSERT INTO orders VALUES (1, 1); INSERT INTO items VALUES (1, 2, 1)";
    peer.batch_execute(mixed).await.unwrap();
    let commits = async {
        let waits = "SELECT count(*) > 0 FROM pg_stat_activity WHERE application_name LIKE 'synapsed gate%' AND wait_event = 'relation'";
        cluster.until_value("n2", waits, "t").await;
        peer.batch_execute("COMMIT").await.unwrap();
    };
    has(
        &tokio::join!(refusal(&own, SHARD), commits).0,
        "with the shard key '2' refers",
    );
    own.batch_execute(&format!("DELETE FROM items; BEGIN; {SHARD}"))
        .await
        .unwrap();
    cluster.kill("n2", What::Both).await;
    own.batch_execute("COMMIT; INSERT INTO items VALUES (1, 1, 1)")
        .await
        .unwrap();
    cluster.start_again("n2", What::Both).await;
    cluster.all_shard_alike().await;
    cluster.stop("n2", What::Engine).await;
    has(
        &refusal(&cluster.app("n2").await, "UPDATE items SET customer_id = 2").await,
        "23503",
    );
}

#[tokio::test]
async fn only_an_owner_changes_a_kind_and_a_node_that_differs_is_named() {
    let cluster = start(&[Server::Own; 2]).await;
    cluster
        .run(
            "n1",
            &format!("{SHOP}; {SHARD}; GRANT ALL ON ALL TABLES IN SCHEMA public TO reader"),
        )
        .await;
    let reader = cluster.session("n1").await;
    reader.batch_execute("SET SESSION AUTHORIZATION reader").await.unwrap();
    for sql in [
        "SELECT synapse.unshard_table('items')",
        "SELECT synapse.change_kinds('[]')",
        "SELECT synapse.copy_kinds('[]')",
        "DELETE FROM synapse.kinds",
        "UPDATE synapse.placement SET version = 1",
    ] {
        has(&refusal(&reader, sql).await, "42501");
    }
    let hidden = "INSERT INTO customers VALUES (1); INSERT INTO orders VALUES (1, 1); REVOKE ALL ON orders FROM reader;
        ALTER TABLE items ALTER CONSTRAINT items_order_id_fkey INITIALLY DEFERRED, ENABLE ROW LEVEL SECURITY;
        CREATE POLICY p ON items FOR INSERT WITH CHECK (true)";
    cluster.run("n1", hidden).await;
    reader
        .batch_execute("INSERT INTO items VALUES (1, 1, 1)")
        .await
        .unwrap();
    has(&refusal(&reader, "INSERT INTO items VALUES (2, 2, 1)").await, "23503");
    cluster.all_shard_alike().await;
    cluster
        .run(
            "n2",
            "SET synapse.ddl = alone; SELECT synapse.shard_table('items', 'customer_id', true)",
        )
        .await;
    let diff = cluster.synapsectl("n1", &["schema", "diff"]);
    has(
        &String::from_utf8_lossy(&diff.stdout),
        "SHARDED BY customer_id PER CELL",
    );
    cluster.run("n1", SHARD).await;
    cluster.all_shard_alike().await;
}

#[tokio::test]
async fn a_new_node_gets_the_kinds_and_a_dump_or_a_detached_node_has_plain_tables() {
    let mut cluster = start(&[Server::Own]).await;
    cluster.run("n1", SHOP).await;
    let plain = crate::tools::dump(&cluster, "n1", &[]).await;
    cluster
        .run(
            "n1",
            &format!("{SHARD}; INSERT INTO customers VALUES (1); INSERT INTO orders VALUES (1, 1)"),
        )
        .await;
    assert_eq!(crate::tools::dump(&cluster, "n1", &[]).await, plain);
    let server = synapse_engine_sandbox::PgBin::All(Server::Eighteen.bin());
    cluster.sandbox_mut().add("n2", &server, &|_| {}).await.unwrap();
    let schema = format!(
        "{}; ALTER SCHEMA public OWNER TO app; SET ROLE app; {SHOP}",
        crate::ROLES
    );
    cluster.sql("n2", &schema).await;
    cluster.until_ready().await;
    has(&cluster.all_shard_alike().await, "items5t");
    let change = "UPDATE orders SET customer_id = 1, id = 2; INSERT INTO items VALUES (1, 7, 2)";
    has(&refusal(&cluster.app("n2").await, change).await, "23503");
    cluster.stop("n2", What::Engine).await;
    let detached = cluster.detach("n2");
    assert!(detached.status.success(), "{detached:?}");
    cluster.run("n2", change).await;
    has(&refusal(&cluster.app("n2").await, "DELETE FROM orders").await, "23503");
}
