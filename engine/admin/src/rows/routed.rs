//! The rows of a sharded table, through an endpoint.
//!
//! A temporary table is in `main`, and no write joins it with the rows of other cells. So one session compares copies there,
//! and spells statements with constants. Another session runs those, as one transaction.

use futures_util::future::try_join_all;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use synapse_wal_client::Dsn;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::{Column, OLD, SETTINGS, connect, listed, require_planned};

/// The present rows that have the keys of the old ones.
pub(super) const NOW: &str = "pg_temp.synapse_present_rows";
/// So many rows make one statement, or one round trip.
const BATCH: usize = 500;

/// The transaction that writes.
pub(super) struct Routed(Client);

impl Routed {
    /// Fills [`NOW`] in `work`.
    pub(super) async fn begin(live: &Dsn, work: &Client, table: &str, columns: &[Column]) -> anyhow::Result<Routed> {
        let live = connect(live).await?;
        live.batch_execute(&format!("BEGIN; {SETTINGS}")).await?;
        work.batch_execute(&format!("CREATE TEMPORARY TABLE {NOW} (LIKE {OLD}) ON COMMIT DROP"))
            .await?;
        let (key, list) = (listed(columns, "", |it| it.is_key), listed(columns, "", |_| true));
        declare(work, &format!("{} FROM {OLD} was", constants(columns, |it| it.is_key))).await?;
        while let Some(keys) = fetch(work).await? {
            let query = format!("SELECT {list} FROM {table} WHERE ({key}) IN ({})", keys.join(", "));
            let rows = Vec::from_iter(live.simple_query(&query).await?.iter().filter_map(spelled));
            if !rows.is_empty() {
                work.batch_execute(&format!("INSERT INTO {NOW} VALUES {}", rows.join(", ")))
                    .await?;
            }
        }
        work.batch_execute(&format!("ANALYZE {NOW}")).await?;
        Ok(Routed(live))
    }

    /// `rows` has what follows `FROM` for the rows to update and for those to insert, each with their number.
    pub(super) async fn write(
        self,
        work: &Client,
        (table, name): (&str, &str),
        columns: &[Column],
        [(updates, updated), (inserts, inserted)]: [(String, u64); 2],
    ) -> anyhow::Result<()> {
        let (Routed(live), mut written) = (self, 0);
        declare(work, &format!("{} FROM {updates}", update(table, columns))).await?;
        while let Some(statements) = fetch(work).await? {
            written += try_join_all(statements.iter().map(|it| run(&live, it)))
                .await?
                .iter()
                .sum::<u64>();
        }
        require_planned(std::mem::take(&mut written), updated)?;
        declare(work, &format!("{} FROM {inserts}", constants(columns, |_| true))).await?;
        let list = listed(columns, "", |_| true);
        while let Some(rows) = fetch(work).await? {
            let insert = format!(
                "INSERT INTO {name} ({list}) OVERRIDING SYSTEM VALUE VALUES {}",
                rows.join(", ")
            );
            written += run(&live, &insert).await?;
        }
        require_planned(written, inserted)?;
        work.batch_execute("ROLLBACK").await?;
        Ok(live.batch_execute("COMMIT").await?)
    }
}

/// An expression that spells these columns of an old row, like `('1', NULL)`.
fn constants(columns: &[Column], of: impl Fn(&Column) -> bool) -> String {
    let places = vec!["%L"; columns.iter().filter(|it| of(it)).count()].join(", ");
    format!("format('({places})', {})", listed(columns, "was.", of))
}

/// An expression that spells a row's `UPDATE`. That sets the columns which differ, unless one of them has changed again.
fn update(table: &str, columns: &[Column]) -> String {
    let each = |between: &str, pattern: &str, value: &dyn Fn(&str) -> String| {
        let set = columns.iter().filter(|it| !it.is_key && !it.is_fixed).map(|it| {
            let (column, name) = (escape_identifier(&it.name), escape_literal(&it.name));
            let differs = format!("ROW(now.{column})::text COLLATE \"C\" <> ROW(was.{column})::text");
            format!(
                "CASE WHEN {differs} THEN format('{pattern}', {name}, {}) END",
                value(&column)
            )
        });
        format!(
            "array_to_string(ARRAY[{}]::text[], '{between}')",
            Vec::from_iter(set).join(", ")
        )
    };
    format!(
        "format('UPDATE %s SET %s WHERE (%s) = %s AND %s', {}, {}, {}, {}, {})",
        escape_literal(table),
        each(", ", "%I = %L", &|column| format!("was.{column}")),
        escape_literal(&listed(columns, "", |it| it.is_key)),
        constants(columns, |it| it.is_key),
        each(" AND ", "ROW(%I)::text = %L", &|column| format!("ROW(now.{column})")),
    )
}

/// A row of the answer, as constants.
fn spelled(message: &SimpleQueryMessage) -> Option<String> {
    let SimpleQueryMessage::Row(row) = message else {
        return None;
    };
    let values = (0..row.len()).map(|at| row.get(at).map_or_else(|| "NULL".to_owned(), escape_literal));
    Some(format!("({})", Vec::from_iter(values).join(", ")))
}

async fn declare(work: &Client, query: &str) -> anyhow::Result<()> {
    let declare = format!("CLOSE ALL; DECLARE synapse_rows CURSOR FOR SELECT {query}");
    Ok(work.batch_execute(&declare).await?)
}

async fn fetch(work: &Client) -> anyhow::Result<Option<Vec<String>>> {
    let rows = work
        .query_typed(&format!("FETCH {BATCH} FROM synapse_rows"), &[])
        .await?;
    Ok((!rows.is_empty()).then(|| rows.iter().map(|it| it.get(0)).collect()))
}

/// Returns how many rows it has written.
async fn run(live: &Client, statement: &str) -> anyhow::Result<u64> {
    let count = |message: &SimpleQueryMessage| {
        let SimpleQueryMessage::CommandComplete(rows) = message else {
            return None;
        };
        Some(*rows)
    };
    Ok(live.simple_query(statement).await?.iter().filter_map(count).sum())
}
