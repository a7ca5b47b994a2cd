use tokio_postgres::Client;

use crate::{Error, Result};

/// What an operator should know about this database while everything runs: what is not replicated although no error
/// says so, and what an administrator should run again.
///
/// # Errors
/// PostgreSQL's own.
pub async fn advice(client: &Client) -> Result<Vec<&'static str>> {
    let sql = "SELECT EXISTS (SELECT FROM pg_catalog.pg_largeobject_metadata), \
                      NOT EXISTS (SELECT FROM pg_catalog.pg_event_trigger WHERE evtname = '_synapse_2')";
    let row = client.query_one(sql, &[]).await;
    let row = row.map_err(Error::doing("look for what is not replicated"))?;
    let said = [
        (row.get(0), LARGE_OBJECTS),
        (
            row.get(1),
            "schema synapse is that of an earlier version; hint: run the script of `synapsed --admin-script` as superuser",
        ),
    ];
    Ok(said
        .into_iter()
        .filter_map(|(is_so, text): (bool, _)| is_so.then_some(text))
        .collect())
}

/// Logical decoding does not show them.
pub(crate) const LARGE_OBJECTS: &str = "this database has large objects (lo_create, lo_import), and they are not replicated; hint: keep them in bytea columns";
