//! The problem of a full disk below the tables. The server may be on another machine, and shows no free space. So it is
//! asked to write a small temporary file in each tablespace.

use std::time::Duration;

use synapse_engine_context::error::Error;
use tokio::time::Instant;
use tokio_postgres::Client;

/// The least time between two tries.
const FRESH: Duration = Duration::from_secs(5);
/// There is no row until the schema is upgraded.
const ROLLBACKS: &str = "SELECT pg_catalog.pg_stat_get_db_xact_rollback(oid) FROM pg_catalog.pg_database \
    WHERE datname = pg_catalog.current_database() AND pg_catalog.to_regproc('synapse.full_tablespaces') IS NOT NULL";
const NAMES: &str = "SELECT pg_catalog.string_agg(it, ', ') FROM synapse.full_tablespaces() AS it";

/// The last try.
#[derive(Debug, Default)]
pub(super) struct FullTablespaces {
    /// When it was, and how many transactions had been rolled back by then.
    tried: Option<(Instant, i64)>,
    names: Option<String>,
}

impl FullTablespaces {
    /// Temporary files count in the server's statistics. So it tries only after a transaction has failed, as each write
    /// to a full disk does.
    pub(super) async fn problem(&mut self, client: &Client) -> Result<Option<String>, Error> {
        if self.tried.is_none_or(|(at, _)| at.elapsed() > FRESH)
            && let Some(row) = client.query_opt(ROLLBACKS, &[]).await?
        {
            let rollbacks = row.try_get(0)?;
            if self.names.is_some() || self.tried.is_none_or(|(_, before)| before != rollbacks) {
                self.names = client.query_one(NAMES, &[]).await?.try_get(0)?;
                self.tried = Some((Instant::now(), rollbacks));
            }
        }
        Ok(self.names.as_ref().map(|names| {
            format!(
                "PostgreSQL has no room in tablespace {names}, so writes fail with 53100; hint: free space on that disk or \
                 enlarge it. If this node is the writer, `synapsectl writer move` lets another node write meanwhile"
            )
        }))
    }
}
