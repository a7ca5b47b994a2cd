//! `synapsectl table shard` and `synapsectl shard`.

use serde_json::{Value, json};
use synapse_shard_map::Key;

use super::SHOP;
use crate::cluster::{Cluster, Server, What};
use crate::{has, start};

const ROWS: &str = "INSERT INTO customers (id) SELECT generate_series(1, 1000);
    INSERT INTO orders SELECT n, CASE WHEN n <= 1000 THEN n ELSE 7 END FROM generate_series(1, 3000) AS n;
    INSERT INTO items VALUES (1, 1, 1), (2, 1, 2)";
const ALL: &str = "table shard customers:id orders public.items --by customer_id";

/// All that it prints. It must end with this code.
#[track_caller]
fn ctl(cluster: &Cluster, line: &str, code: i32) -> String {
    let done = cluster.synapsectl("n1", &Vec::from_iter(line.split(' ')));
    let said = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    assert_eq!(done.status.code(), Some(code), "{line}: {said}");
    said
}

#[tokio::test]
async fn the_plan_names_every_obstacle_and_the_largest_shard() {
    let cluster = start(&[Server::Own, Server::Eighteen]).await;
    cluster
        .run(
            "n1",
            &format!("{SHOP}; ALTER TABLE customers ADD UNIQUE (email) DEFERRABLE; {ROWS}"),
        )
        .await;
    has(&ctl(&cluster, "shard list", 0), "No sharded table has rows");
    let plan = ctl(&cluster, &format!("{ALL} --confirm"), 1);
    for part in [
        "public.customers_email_key (email) would hold in each cell only",
        "public.customers refers to public.countries, which only the cell main has",
        "a row of public.items with the shard key '1' refers to the row (2) of public.orders with '2'",
        "foreign key items_order_id_fkey of public.items lacks the shard key",
        &format!("SHARE\n{} ", Key::Integer(7).shard()),
        "because of 3 obstacles",
    ] {
        has(&plan, part);
    }
    cluster.run("n1", "DELETE FROM items WHERE id = 2").await;
    ctl(&cluster, "table reference countries --confirm", 0);
    has(&ctl(&cluster, &format!("{ALL} --per-cell"), 5), "add --confirm");
    assert_eq!(
        cluster.number("n1", "SELECT count(*) FROM synapse.table_kinds").await,
        1
    );
    ctl(&cluster, &format!("{ALL} --per-cell --confirm"), 0);
    assert_eq!(
        cluster.number("n2", "SELECT count(*) FROM synapse.table_kinds").await,
        4
    );
    has(
        &ctl(&cluster, "table list", 0),
        "sharded by customer_id, unique per cell",
    );

    let sizes: Value = serde_json::from_str(&ctl(&cluster, "shard list --output json", 0)).unwrap();
    let rows = sizes["shards"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["rows"].as_u64().unwrap());
    assert_eq!((rows.sum::<u64>(), &sizes["sampled"]), (4_001, &json!(false)));
    assert_eq!(ctl(&cluster, "shard list --all", 0).matches("main").count(), 257);
    has(
        &ctl(&cluster, "shard of -7", 0),
        &format!("\n{} ", Key::Integer(-7).shard()),
    );
    has(&ctl(&cluster, "shard of seven", 2), "no sharded table can have the key");

    has(
        &ctl(&cluster, "table unshard orders --confirm", 1),
        "public.orders refers to public.customers and is not sharded",
    );
    ctl(&cluster, "table unshard customers orders items countries --confirm", 0);
    assert_eq!(cluster.all_shard_alike().await, "");
}

#[tokio::test]
async fn a_column_alone_gives_each_table_a_kind_and_a_reason() {
    let cluster = start(&[Server::Own]).await;
    let more =
        "ALTER TABLE items DROP customer_id; ALTER TABLE customers ADD UNIQUE (email); CREATE TABLE news (body text);
         CREATE FUNCTION say() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE LOG ''%'', current_query(); RETURN NULL; END';
         CREATE TRIGGER said AFTER DELETE ON orders EXECUTE FUNCTION say()";
    cluster.run("n1", &format!("{SHOP}; {more}")).await;
    has(
        &ctl(&cluster, "table shard --by nobody", 2),
        "no unsharded table has a column",
    );
    let plan = ctl(&cluster, "table shard --by customer_id", 5);
    let shown = include_str!("../../../../docs/develop/shards.md").lines();
    let table = shown.skip_while(|line| !line.contains("BECAUSE")).take(6);
    for line in table
        .map(str::trim)
        .chain(["unique key customers_email_key", "trigger said of public.orders gets"])
    {
        has(&plan, line);
    }
    ctl(&cluster, "table shard --by customer_id --confirm", 0);
    let kinds = "SELECT string_agg(concat(\"table\", ':', shard_key, follows), ' ' ORDER BY \"table\"::text) FROM synapse.table_kinds";
    assert_eq!(
        cluster.value("n1", kinds).await.unwrap(),
        "countries: customers:id items:order_id orders:customer_id"
    );
    let line = "table shard customers:id --per-cell=customers_email_key";
    ctl(&cluster, &format!("{line} --confirm"), 0);
    assert!(!ctl(&cluster, line, 5).contains("unique key"));
    ctl(&cluster, "table shard items:order_id --child --confirm", 0);
}

#[tokio::test]
async fn a_bad_request_or_a_missing_node_changes_nothing() {
    let mut cluster = start(&[Server::Own; 2]).await;
    let odd = r#"CREATE SCHEMA b; CREATE TABLE b.items (a int PRIMARY KEY); CREATE TABLE "it's;" ("%s""" int PRIMARY KEY); INSERT INTO "it's;" VALUES (1)"#;
    cluster.run("n1", &format!("{SHOP}; {odd}")).await;
    for (line, said) in [
        ("table shard orders", "add --by COLUMN"),
        ("table shard orders --by who", "has no column \"who\""),
        ("table shard missing --by id", "there is no table"),
        ("table shard items --by id", "expected one of b.items, public.items"),
        ("table reference orders public.orders", "named twice"),
        ("table reference synapse.kinds", "there is no table"),
    ] {
        has(&ctl(&cluster, &format!("{line} --confirm"), 2), said);
    }
    for tables in [json!([]), json!([{ "table": "orders", "kind": "sharded" }])] {
        let answer = cluster
            .post("n1", "/v1/tables/kind", json!({ "tables": tables, "confirm": true }))
            .await;
        assert_eq!(answer.status, 400);
    }
    ctl(&cluster, "table shard it's; --by %s\" --confirm", 0);
    let before = cluster.all_shard_alike().await;
    cluster.stop("n2", What::Engine).await;
    has(
        &ctl(&cluster, "table reference countries --confirm", 5),
        "n2 does not answer",
    );
    cluster.start_again("n2", What::Engine).await;
    assert_eq!(cluster.all_shard_alike().await, before);
}
