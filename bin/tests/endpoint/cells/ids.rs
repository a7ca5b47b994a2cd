//! The law **ids never meet**, and what finds a key that an application has given twice.

use super::start_cells;
use crate::cluster::Server;
use crate::has;

const SCHEMA: &str = "CREATE TABLE orders (id serial PRIMARY KEY, k int NOT NULL, code uuid UNIQUE);
    SELECT synapse.shard_table('orders', 'k')";
const POSITION: &str = "SELECT last_value FROM orders_id_seq";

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
    cluster.until_value("n1", POSITION, "30000").await;
    client.value("SELECT setval('orders_id_seq', 1)").await;
    cluster.until_value("n1", POSITION, "30000").await;
    assert_eq!(
        client.value("INSERT INTO orders (k) VALUES (2) RETURNING id").await,
        "30001"
    );
    client.value("SELECT setval('orders_id_seq', 40000)").await;
    assert_eq!(
        client.value("INSERT INTO orders (k) VALUES (2) RETURNING id").await,
        "40001"
    );

    // A dump of another cluster has ids of the windows of all cells.
    let of_b = client.value("INSERT INTO orders (k) VALUES (1) RETURNING id").await;
    let import = format!("INSERT INTO orders SELECT {of_b} + n, 2 FROM generate_series(1, 5000) AS n");
    cluster.cell_client("n1").await.value(&import).await;
    let has_passed = format!("SELECT ({POSITION}) - {of_b}");
    cluster.until_value("b1", &has_passed, "5000").await;
    let next = format!("INSERT INTO orders (k) VALUES (1) RETURNING id - {of_b}");
    assert_eq!(client.value(&next).await, "5001");
    has(&cluster.ctl("n1", &["cell", "verify"]).await, "exit 0");

    let code = "00000000-0000-0000-0000-000000000007";
    client
        .value(&format!("INSERT INTO orders VALUES (29999, 2, '{code}')"))
        .await;
    client
        .value(&format!("INSERT INTO orders VALUES (-1, 1, '{code}')"))
        .await;
    let said = cluster.ctl("b1", &["cell", "verify"]).await;
    assert!(!said.contains("exit 0"), "{said}");
    has(&said, "orders (id) = (29999) is in the cells");
    has(&said, &format!("orders (code) = ({code}) is in the cells"));

    // The command gives the statement that can do its work.
    client.value("CREATE TABLE \"it's\" (k int PRIMARY KEY)").await;
    let said = cluster.ctl("n1", &["table", "shard", "it's:k", "--confirm"]).await;
    let (_, sql) = said.split_once("as the owner: ").expect(&said);
    client.value(sql.split_once(';').unwrap().0).await;
    has(&cluster.ctl("b1", &["table", "list"]).await, "it's");
}
