//! Statements use the key's index, even if the server knows little about the table.

use std::collections::HashMap;

use synapse_engine_change::Value;
use synapse_engine_plan::{Batch, Step};
use synapse_engine_statements::{Logged, LoggedConflict};

use crate::conflicts::{SCHEMA, conflict};
use crate::fixture::{answer, batch, begin, horizon, keys, rows, session, table, with_table};
use crate::server::Server;

/// Conflicts for every row of the batch.
fn conflicts(batch: &Batch<'_>) -> Vec<LoggedConflict> {
    batch.rows.keys().map(|row| conflict(*row, None)).collect()
}

#[tokio::test]
async fn batches_of_one_and_of_thousands_never_read_a_large_table_through() {
    let (server, client, t) = with_table("CREATE TABLE t (id int PRIMARY KEY, a text)").await;
    let mut session = session(&server, "postgres").await;
    let ids: Vec<String> = (0..5_000).map(|i| (i * 199 + 1).to_string()).collect();
    let all: Vec<_> = ids
        .iter()
        .map(|id| vec![Value::Text(id.as_bytes()), Value::Text(b"new")])
        .collect();
    client.batch_execute(SCHEMA).await.unwrap();
    // Plans are made while the table is empty, and kept.
    let mut transaction = begin(&mut session, &client, 1, None).await;
    for step in [Step::Update(rows(&t, &all[..1])), Step::Delete(keys(&t, &all[..1]))] {
        transaction.execute(&batch(vec![step]), &HashMap::new()).await.unwrap();
    }
    transaction
        .lock(
            &batch(vec![Step::Update(rows(&t, &all[..1]))]),
            &[rows(&t, &all[..1]).rows[0].0],
        )
        .await
        .unwrap();
    let one = batch(vec![Step::Update(rows(&t, &all[..1]))]);
    let logged = transaction.log_conflicts(&one, &conflicts(&one)).await.unwrap();
    assert!(matches!(logged, Logged::As(_)), "{logged:?}");
    transaction.commit().await.unwrap();
    client
        .batch_execute("INSERT INTO t SELECT i, 'old' FROM generate_series(1, 1000000) i")
        .await
        .unwrap();
    let above = horizon(&client).await;
    for part in [&all[..1], &all[..]] {
        let known = batch(vec![Step::Update(rows(&t, part))]);
        let found: Vec<_> = known.rows.keys().copied().collect();
        let mut transaction = begin(&mut session, &client, 2, Some(above)).await;
        assert_eq!(transaction.execute(&known, &HashMap::new()).await.unwrap().dropouts, []);
        assert_eq!(transaction.lock(&known, &found).await.unwrap().len(), part.len());
        let logged = transaction.log_conflicts(&known, &conflicts(&known)).await.unwrap();
        assert!(matches!(logged, Logged::As(ids) if ids.len() == part.len()));
        let again = batch(vec![Step::Insert(rows(&t, part))]);
        assert_eq!(transaction.execute(&again, &HashMap::new()).await.unwrap().dropouts, []);
        let delete = batch(vec![Step::Delete(keys(&t, part))]);
        assert_eq!(
            transaction
                .execute(&delete, &HashMap::new())
                .await
                .unwrap()
                .rows_guarded,
            part.len() as u64
        );
        transaction.rollback().await.unwrap();
    }
    drop(session);
    // A backend reports its statistics when it ends.
    let reads =
        "SELECT seq_scan::text || ' ' || (idx_scan >= 20000)::text FROM pg_stat_user_tables WHERE relname = 't'";
    let alive = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'synapse'";
    while answer(&client, alive).await != "0" {
        tokio::task::yield_now().await;
    }
    // The one sequential scan is from the creation of the index.
    assert_eq!(answer(&client, reads).await, "1 true");
}

#[tokio::test]
async fn a_first_batch_of_many_steps_and_rows_prepares_and_does_not_stall() {
    let server = Server::start().await;
    let client = server.application("postgres").await;
    let mut tables = Vec::new();
    for id in 0..4 {
        let name = format!("t{id}");
        let fill =
            format!("CREATE TABLE {name} (id int PRIMARY KEY); INSERT INTO {name} SELECT generate_series(1, 5000)");
        client.batch_execute(&fill).await.unwrap();
        tables.push(table(&client, id, "public", &name).await);
    }
    let above = horizon(&client).await;
    let mut session = session(&server, "postgres").await;
    let ids: Vec<String> = (1..=5_000).map(|i: u32| i.to_string()).collect();
    let all: Vec<_> = ids.iter().map(|id| vec![Value::Text(id.as_bytes())]).collect();
    let steps = tables.iter().map(|t| Step::Delete(keys(t, &all))).collect();
    let mut transaction = begin(&mut session, &client, 1, Some(above)).await;
    let done = transaction.execute(&batch(steps), &HashMap::new()).await.unwrap();
    assert_eq!((done.rows_guarded, done.dropouts.len()), (20_000, 0));
    transaction.commit().await.unwrap();
}

/// Updates and deletes one row. Returns how many entries of indexes that has read.
async fn entries_read(setup: &str, row: &[&str]) -> u32 {
    let (server, client, t) = with_table(setup).await;
    let (above, mut session) = (horizon(&client).await, session(&server, "postgres").await);
    let row = [Vec::from_iter(row.iter().map(|value| Value::Text(value.as_bytes())))];
    let mut transaction = begin(&mut session, &client, 1, Some(above)).await;
    for step in [Step::Update(rows(&t, &row)), Step::Delete(keys(&t, &row))] {
        let done = transaction.execute(&batch(vec![step]), &HashMap::new()).await.unwrap();
        assert_eq!((done.rows_guarded, done.dropouts.len()), (1, 0));
    }
    transaction.commit().await.unwrap();
    drop(session);
    // A backend reports its statistics when it ends.
    let alive = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'synapse'";
    let read = "SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relname = 't'";
    while answer(&client, alive).await != "0" || answer(&client, read).await == "0" {
        tokio::task::yield_now().await;
    }
    answer(&client, read).await.parse().unwrap()
}

#[tokio::test]
async fn statistics_that_call_a_table_empty_do_not_have_its_index_read_through() {
    // ANALYZE leaves these if it runs while the first rows are being loaded.
    let setup = "CREATE TABLE t (id int PRIMARY KEY, a text) WITH (autovacuum_enabled = false);
        INSERT INTO t SELECT i, 'old' FROM generate_series(1, 2000) i;
        UPDATE pg_class SET reltuples = 0, relpages = 9 WHERE oid = 't'::regclass";
    let read = entries_read(setup, &["7", "new"]).await;
    assert!(read < 10, "{read} entries were read");
}

#[tokio::test]
async fn the_rows_of_a_large_tenant_among_small_ones_are_found_by_the_whole_key() {
    let setup =
        "CREATE TABLE t (tenant int, id bigint, a text, PRIMARY KEY (tenant, id)) WITH (autovacuum_enabled = false);
        CREATE INDEX ON t (tenant); INSERT INTO t SELECT i, 0, 'old' FROM generate_series(2, 20000) i; ANALYZE t;
        INSERT INTO t SELECT 1, i, 'old' FROM generate_series(1, 2000) i";
    let read = entries_read(setup, &["1", "7", "new"]).await;
    assert!(read < 10, "{read} entries were read");
}
