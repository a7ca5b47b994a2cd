//! Writes the rows that a target gets.

use tokio_postgres::Client;

use crate::error::Error;
use crate::tables::changes::{Rows, Step};
use crate::tables::{Sharded, Tables};

/// The statistics do not know of the rows that have just come.
const BY_INDEX: &str = "SET LOCAL enable_seqscan = off; SET LOCAL enable_hashjoin = off; SET LOCAL enable_mergejoin = off; \
    SET LOCAL cpu_tuple_cost = 10";

/// In the session's open transaction.
pub(crate) async fn write(session: &Client, tables: &Tables, rows: Rows) -> Result<(), Error> {
    if !rows.is_copy {
        session.batch_execute(BY_INDEX).await?;
    }
    for (name, step) in rows.steps {
        let table = tables.0.get(&name);
        let Sharded {
            rows: table,
            has_parent,
            ..
        } = table.ok_or_else(|| Error::NotSharded(name.clone()))?;
        let filter = has_parent.as_deref().filter(|_| !rows.is_copy);
        let written = match step {
            Step::Delete(keys) => table.delete(session, &keys).await.map(|()| true),
            Step::Insert(text) => table.insert(session, text, filter).await.map(|()| true),
            Step::DeleteEqual(rows) => table.delete_equal(session, &rows).await.map(|()| true),
            Step::Update {
                key,
                values,
                must_exist,
            } => {
                let existed = table.update(session, key, &values).await;
                existed.map(|existed| existed || !must_exist)
            }
        };
        if !written.map_err(|error| Error::RowRefused(name.clone(), Box::new(error)))? {
            return Err(Error::RowMissing(name));
        }
    }
    Ok(())
}
