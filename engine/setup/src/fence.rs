use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::session::begin;
use crate::{Act, Error, Pattern, Result, act_on, excluded};

/// Tables that may hold rows of the application, each with whether the trigger exists that refuses the application's
/// writes. The trigger does not fire in apply sessions. Partitioned tables are listed too, because a statement that
/// names the root fires only the root's trigger.
const TABLES: &str = "SELECT n.nspname::text, c.relname::text, EXISTS \
        (SELECT FROM pg_catalog.pg_trigger t WHERE t.tgrelid = c.oid AND t.tgname = 'synapse_joining') \
   FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace \
  WHERE c.relkind IN ('r', 'p') AND c.relpersistence = 'p' AND n.nspname NOT IN ('information_schema', 'synapse') \
    AND NOT starts_with(n.nspname, 'pg_') ORDER BY 1, 2";

/// Refuses the application's writes to all tables that could be replicated, until [`lower_fence`]. Returns how many
/// tables were fenced by this call. When it returns, every earlier write has ended. Can be repeated, for tables that
/// were created since.
///
/// # Errors
/// PostgreSQL's own. If a table's lock is not free in time, the next call tries again.
pub async fn raise_fence(client: &mut Client, exclude: &[Pattern]) -> Result<usize> {
    let mut raised = 0;
    for (schema, name, fenced) in tables(client).await? {
        if fenced || excluded(exclude, &schema, &name) {
            continue;
        }
        execute(client, "fence a table", Act::Fence, (schema, name)).await?;
        raised += 1;
    }
    Ok(raised)
}

/// Allows the application's writes again. Returns how many tables were fenced.
///
/// # Errors
/// As [`raise_fence`].
pub async fn lower_fence(client: &mut Client) -> Result<usize> {
    let mut lowered = 0;
    for (schema, name, fenced) in tables(client).await? {
        if fenced {
            execute(client, "take the fence from a table", Act::Unfence, (schema, name)).await?;
            lowered += 1;
        }
    }
    Ok(lowered)
}

/// Who has locks on a table.
const HOLDERS: &str = "SELECT coalesce(string_agg(DISTINCT coalesce('process ' || l.pid, 'a prepared transaction'), ', '), 'another session') \
    FROM pg_catalog.pg_locks l, pg_catalog.pg_class c, pg_catalog.pg_namespace n, pg_catalog.pg_database d \
    WHERE (n.nspname, c.relname, d.datname) = ($1, $2, pg_catalog.current_database()) \
      AND (l.relation, l.database, c.relnamespace) = (c.oid, d.oid, n.oid) AND l.granted";

async fn tables(client: &Client) -> Result<Vec<(String, String, bool)>> {
    let rows = client
        .query(TABLES, &[])
        .await
        .map_err(Error::doing("list the tables to fence"))?;
    Ok(rows.iter().map(|row| (row.get(0), row.get(1), row.get(2))).collect())
}

async fn execute(client: &mut Client, doing: &'static str, what: Act, table: (String, String)) -> Result<()> {
    let transaction = begin(client).await?;
    match act_on(&transaction, what, std::slice::from_ref(&table)).await {
        Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
            transaction.rollback().await.map_err(Error::doing(doing))?;
            let holders = client.query_one(HOLDERS, &[&table.0, &table.1]).await;
            Err(Error::Locked {
                action: doing,
                table: format!("{}.{}", table.0, table.1),
                holders: holders.map_err(Error::doing(doing))?.get(0),
            })
        }
        done => {
            done.map_err(Error::doing(doing))?;
            transaction.commit().await.map_err(Error::doing(doing))
        }
    }
}
