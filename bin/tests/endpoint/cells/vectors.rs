//! Each cell searches its own HNSW index, and the client gets the nearest vectors of all.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use synapse_shard_relay::wire::put;

use super::shop::connect;
use super::start_cells;
use crate::cluster::{Cluster, Server};
use crate::has;
use crate::raw::Raw;

const EXTENSION: &str = "CREATE EXTENSION vector";
const TABLE: &str =
    "CREATE TABLE items (tenant int, id int, colour int, embedding vector(4), PRIMARY KEY (tenant, id))";
const SHARD: &str = "SELECT synapse.shard_table('items', 'tenant')";
const INDEX: &str = "CREATE INDEX nearest ON items USING hnsw (embedding vector_l2_ops)";
const ODD: &str = "SELECT string_agg(synapse.shard_of(k)::text, ',') FROM generate_series(1, 5, 2) AS k";
/// A cell has fewer rows than the largest `hnsw.ef_search`. So a search can see them all, and a filter loses none.
/// That stands in for `hnsw.iterative_scan`, which the tests' pgvector 0.7 lacks.
const ROWS: u32 = 1200;
/// The tenant 1 is in `b`, and 2 in `main`.
const FILTERS: [&str; 4] = ["", "WHERE colour = 3", "WHERE tenant = 1", "WHERE tenant = 2"];
const TARGET: [f32; 4] = [500.0, 250.0, 750.0, 125.0];

#[tokio::test]
async fn the_nearest_vectors_of_all_cells_are_found_by_their_indexes() {
    let cluster = with_items().await;
    let mut ours = cluster.client("n1").await;
    let mut plain = Raw::connect(cluster.node("n1").postgres_port, &[("database", "plain")]).await;
    // A table this small would be read whole.
    ours.value("SET enable_seqscan = off").await;
    ours.value("SET hnsw.ef_search = 1000").await;
    for filter in FILTERS {
        let sql = format!("SELECT id, embedding <-> $1 FROM items {filter} ORDER BY embedding <-> $1 LIMIT 10");
        let exact = with_text(&mut plain, &sql).await;
        let distances = distances(&exact);
        assert!(
            distances.len() == 10 && distances.is_sorted(),
            "{exact} {}",
            plain.error
        );
        assert_eq!(with_text(&mut ours, &sql).await, exact, "{sql}: {}", ours.error);
        assert_eq!(with_binary(&mut ours, &sql).await, exact, "{sql}: {}", ours.error);
    }

    let nearest = format!("SELECT id FROM items ORDER BY embedding <-> '{TARGET:?}' LIMIT 10");
    let plan = ours.query(&format!("EXPLAIN {nearest}")).await;
    has(&plan, "(Route: pushed)");
    for cell in ["b:", "main:"] {
        let uses_index = |part: &str| part.starts_with(cell) && part.contains("Index Scan using nearest");
        assert!(plan.split("Cell ").any(uses_index), "{cell} {plan}");
    }
    // An index gives no more rows than this, so the count shows that the setting has reached both cells.
    ours.value("SET hnsw.ef_search = 3").await;
    has(&ours.query(&nearest).await, "SELECT 6 ZI");

    for (sql, end) in [
        ("SELECT avg(embedding), sum(embedding) FROM items", "SELECT 1 ZI"),
        (
            "SELECT colour, avg(embedding), sum(embedding) FROM items GROUP BY 1 ORDER BY 1",
            "SELECT 7 ZI",
        ),
    ] {
        let wanted = plain.query(sql).await;
        has(&wanted, end);
        assert_eq!(ours.query(sql).await, wanted, "{}", ours.error);
    }
}

/// Two cells, and the database `plain` with the same rows. That has no index, so its answers are exact.
async fn with_items() -> Cluster {
    let cluster = start_cells(&[Server::WithVector], &[Server::WithVector], "failover-after = '1m'").await;
    let port = cluster.node("n1").postgres_port;
    cluster.create_plain("n1").await;
    let administrator = connect(port, "postgres", "plain").await.unwrap();
    administrator.batch_execute(EXTENSION).await.unwrap();
    for node in ["n1", "b1"] {
        cluster.sql_alone(node, EXTENSION).await;
    }
    cluster.add_cell("b1").await;
    let ours = connect(cluster.port("n1"), "app", "app").await.unwrap();
    ours.batch_execute(&format!("{TABLE}; {SHARD}")).await.unwrap();
    let shards = cluster.value("n1", ODD).await.unwrap();
    has(&cluster.shard_move("n1", &shards, "b").await, "exit 0");
    let (plain, rows) = (connect(port, "app", "plain").await.unwrap(), rows());
    for (client, sql) in [(&plain, TABLE), (&plain, &*rows), (&ours, &*rows), (&ours, INDEX)] {
        client.batch_execute(sql).await.unwrap();
    }
    cluster
}

/// Small whole numbers, whose sums are the same in any order.
fn rows() -> String {
    let mut random = StdRng::seed_from_u64(1);
    let row = |id: u32| {
        let embedding: [u32; 4] = std::array::from_fn(|_| random.random_range(0..1000));
        format!("({}, {id}, {}, '{embedding:?}')", id % 6 + 1, id % 7)
    };
    format!(
        "INSERT INTO items VALUES {}",
        Vec::from_iter((0..ROWS).map(row)).join(", ")
    )
}

async fn with_text(client: &mut Raw, sql: &str) -> String {
    let (text, mut bind) = (format!("{TARGET:?}"), Vec::new());
    // No names and no formats, one parameter, and no formats of results.
    let length = u32::try_from(text.len()).unwrap().to_be_bytes();
    put(&mut bind, b'B', &[b"\0\0\0\0\0\x01", &length, text.as_bytes(), b"\0\0"]);
    client.send(&format!("P {sql}")).await;
    client.send_bytes(&bind).await;
    client.run("E|S").await
}

async fn with_binary(client: &mut Raw, sql: &str) -> String {
    // The number of dimensions, and two bytes that are not used (`vector_recv` of pgvector).
    let bytes = [0_u8, 4, 0, 0]
        .into_iter()
        .chain(TARGET.into_iter().flat_map(f32::to_be_bytes));
    let escaped = Vec::from_iter(bytes.map(|byte| format!("\\x{byte:02x}"))).concat();
    client.run(&format!("P {sql}|B {escaped}|E|S")).await
}

fn distances(answer: &str) -> Vec<f64> {
    let rows = answer.split(['(', ')']);
    rows.filter_map(|row| row.split_once(',')?.1.parse().ok()).collect()
}
