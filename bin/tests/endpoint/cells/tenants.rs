//! A schema for each tenant: its tables need no key column, and the search path finds their cell.

use synapse_wal_testing::cases;

use super::routes::transcript;
use super::start_cells;
use crate::cluster::{Cluster, Server};
use crate::has;

const SHARED: &str = "CREATE TABLE plans (id int PRIMARY KEY); INSERT INTO plans VALUES (1);
    CREATE TABLE users (id int PRIMARY KEY, name text); INSERT INTO users VALUES (1, 'of public')";
const TENANTS: [&str; 3] = ["acme", "beta", "\"Öl\""];
/// The transcript makes the last two.
const MOVED: &str =
    "SELECT string_agg(synapse.shard_of(it)::text, ',') FROM unnest('{beta, Öl, gamma, late}'::text[]) AS it";
const ROWS: &str = "SELECT concat_ws(' ', (SELECT count(*) FROM acme.users), (SELECT count(*) FROM beta.users), (SELECT count(*) FROM beta.logs))";

fn tables(tenant: &str) -> String {
    format!(
        "CREATE SCHEMA {tenant};
         CREATE TABLE {tenant}.users (id int PRIMARY KEY, name text UNIQUE, plan int REFERENCES public.plans);
         CREATE TABLE {tenant}.logs (id int PRIMARY KEY, author int REFERENCES {tenant}.users ON DELETE CASCADE) PARTITION BY HASH (id);
         CREATE TABLE {tenant}.logs_0 PARTITION OF {tenant}.logs FOR VALUES WITH (MODULUS 1, REMAINDER 0);"
    )
}

fn rows(tenant: &str) -> String {
    format!("INSERT INTO {tenant}.users VALUES (1, 'of {tenant}', 1); INSERT INTO {tenant}.logs VALUES (1, 1), (2, 1);")
}

#[tokio::test]
async fn tenants_with_their_own_schemas_move_and_are_answered_as_by_one_server() {
    let cluster = start_cells(&[Server::Own], &[Server::Eighteen], "failover-after = '1m'").await;
    cluster.sql_all("GRANT CREATE ON DATABASE app TO app").await;
    cluster.create_plain("n1").await;
    let (tables, rows) = (TENANTS.map(tables).concat(), TENANTS.map(rows).concat());
    let mut twin = cluster.routed(cluster.port("n1"), &[]).await;
    twin.run(&format!("Q {SHARED}; {tables} {rows} CREATE SCHEMA empty"))
        .await
        .unwrap();
    let shard = [
        "table",
        "shard",
        "--by-schema",
        "acme",
        "beta",
        "Öl",
        "empty",
        "--confirm",
    ];
    has(
        &cluster.ctl("n1", &shard).await,
        "acme.users refers to public.plans, which only the cell main has",
    );
    has(
        &cluster.ctl("n1", &["table", "reference", "plans", "--confirm"]).await,
        "exit 0",
    );
    has(&cluster.ctl("n1", &shard).await, "exit 0");
    has(&cluster.ctl("n1", &["table", "list"]).await, "sharded by schema");

    let mut b = cluster.cell_client("b1").await;
    b.value(&format!("{SHARED}; {tables} CREATE SCHEMA empty; DELETE FROM users"))
        .await;
    cluster.add_cell("b1").await;
    let shards = cluster.value("n1", MOVED).await.unwrap();
    has(&cluster.shard_move("n1", &shards, "b").await, "exit 0");
    has(&cluster.ctl("n1", &["shard", "of", "beta"]).await, "b     text  beta.*");
    assert_eq!(cluster.value("n1", ROWS).await.unwrap(), "1 0 0");
    assert_eq!(cluster.value("b1", ROWS).await.unwrap(), "0 1 2");
    has(&b.query("INSERT INTO acme.users VALUES (2)").await, "E57P99");

    let wrong = transcript(&cluster, include_str!("tenants.txt")).await;
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    cases!(
        a_session_follows_its_tenant_back(&cluster, &shards),
        a_new_node_gets_the_tenants(&cluster)
    );
}

async fn a_session_follows_its_tenant_back(cluster: &Cluster, shards: &str) {
    let mut client = cluster.client("n1").await;
    client.value("SET search_path = beta").await;
    let (name, unshard) = (
        "SELECT name FROM users WHERE id = 1",
        "SELECT synapse.unshard_schema('beta')",
    );
    assert_eq!(client.value(name).await, "of beta");
    has(&client.query(unshard).await, "E55000");
    has(&cluster.ctl("b1", &["cell", "verify"]).await, "exit 0");
    has(&cluster.shard_move("n1", shards, "main").await, "exit 0");
    assert_eq!(client.value(name).await, "of beta");
    client.value(unshard).await;
    assert_eq!(client.value(name).await, "of beta");
    has(&cluster.ctl("b1", &["cell", "verify"]).await, "exit 0");
    has(&cluster.ctl("b1", &["schema", "diff"]).await, "equal: yes");
}

/// Also those without a table.
async fn a_new_node_gets_the_tenants(cluster: &Cluster) {
    let names = "SELECT string_agg(name, ' ' ORDER BY name) FROM synapse.tenants";
    let (source, session) = (cluster.session("n1").await, cluster.session("b1").await);
    source.batch_execute("SET search_path = pg_catalog").await.unwrap();
    let kinds = synapse_shard_tables::export(&source).await.unwrap();
    synapse_shard_tables::import(&session, None).await.unwrap();
    assert_eq!(cluster.value("b1", names).await, None);
    synapse_shard_tables::import(&session, kinds.as_deref()).await.unwrap();
    assert_eq!(cluster.value("b1", names).await.unwrap(), "acme empty gamma Öl");
}
