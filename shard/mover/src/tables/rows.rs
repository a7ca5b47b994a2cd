//! Writes the rows that a target gets.

use synapse_engine_local::error::Error;
use tokio_postgres::Client;

use crate::failure;
use crate::tables::Tables;
use crate::tables::changes::{Rows, Step};

/// The statistics do not know of the rows that have just come.
const BY_INDEX: &str =
    "SET LOCAL enable_seqscan = off; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off";

/// In the session's open transaction.
pub(crate) async fn write(session: &Client, tables: &Tables, rows: Rows) -> Result<(), Error> {
    if !rows.is_copy {
        session.batch_execute(BY_INDEX).await?;
    }
    for (name, step) in rows.steps {
        let table = tables.0.get(&name);
        let table = &table
            .ok_or_else(|| failure(format!("{name} is not sharded here")))?
            .rows;
        let written = match step {
            Step::Delete(keys) => table.delete(session, &keys).await.map(|()| true),
            Step::Insert(text) => table.insert(session, text).await.map(|()| true),
            Step::Update {
                key,
                values,
                must_exist,
            } => {
                let existed = table.update(session, key, &values).await;
                existed.map(|existed| existed || !must_exist)
            }
        };
        if !written.map_err(|error| refused(&name, &error))? {
            return Err(failure(format!(
                "the copy of {name} lacks a row; hint: do not change shard keys with triggers disabled, and move again"
            )));
        }
    }
    Ok(())
}

fn refused(table: &str, error: &synapse_engine_session::Error) -> Error {
    failure(format!(
        "{table}: {error}; hint: the server's log has the row. If two cells have one key, change it in one of them. If it breaks a \
         NOT VALID constraint, correct it or drop that"
    ))
}
