//! Statistics of the conflict log.

use futures_util::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;

use super::list::{Filter, connect, is_table, parameters, text};

/// Conflicts in the log that have table, kind, policy and verdict in common.
#[derive(Debug, Serialize, JsonSchema)]
#[expect(missing_docs, reason = "each is the column of that name")]
pub struct Group {
    pub table: String,
    pub kind: String,
    pub policy: String,
    pub verdict: String,
    pub count: i64,
    /// When the first and the last of them were decided.
    pub first: String,
    pub last: String,
}

const STATS: &str = "SELECT textsend(table_name), kind, policy, verdict, count(*), \
     min(resolved_at)::text, max(resolved_at)::text FROM synapse.conflict_log \
     WHERE ($1 IS NULL OR table_name = $1) AND ($2 IS NULL OR kind = $2) AND ($3 IS NULL OR policy = $3) \
     AND ($4 IS NULL OR verdict = $4) AND ($5 IS NULL OR resolved_at >= $5) \
     GROUP BY table_name, kind, policy, verdict ORDER BY count(*) DESC, table_name, kind, policy, verdict";

/// Counts conflicts in the log. `None`: there is no such table, and never was one in the log.
///
/// # Errors
/// When the server cannot be reached, or the answer takes too long.
pub fn stats<'a>(shared: &'a Shared, filter: &'a Filter) -> BoxFuture<'a, Result<Option<Vec<Group>>, Error>> {
    Box::pin(async move {
        let client = connect(shared).await?;
        let rows = client.query_typed(STATS, &parameters(filter)).await?;
        if rows.is_empty() && !is_table(shared, &client, filter).await? {
            return Ok(None);
        }
        let mut groups = Vec::with_capacity(rows.len());
        for row in &rows {
            groups.push(Group {
                table: text(row, 0)?,
                kind: row.try_get(1)?,
                policy: row.try_get(2)?,
                verdict: row.try_get(3)?,
                count: row.try_get(4)?,
                first: row.try_get(5)?,
                last: row.try_get(6)?,
            });
        }
        Ok(Some(groups))
    })
}
