//! Reads rows as the repair transaction itself sees them.

use std::collections::BTreeMap;

use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Digest, RowKey, RowValues, TablePart};
use synapse_engine_setup::Catalog;
use tokio_postgres::Transaction;

use crate::verify::compare::Readings;
use crate::verify::{read, statement};

/// Reads the rows with these keys, in the order of `keys`.
pub(super) async fn readings(
    transaction: &Transaction<'_>,
    part: &TablePart,
    catalog: &Catalog,
    keys: &[RowKey],
) -> Result<Readings, Error> {
    let columns = read::by_column(part, keys)?;
    let sql = statement::rows(part, catalog);
    let rows = transaction.query(&sql, &read::parameters(&columns)).await?;
    let found = rows.iter().map(|row| read::key_and_digest(row, part));
    let found: BTreeMap<RowKey, Digest> = found.collect::<Result<_, Error>>()?;
    Ok(keys.iter().map(|key| found.get(key).copied()).collect())
}

/// Reads the values of the rows with these keys.
pub(super) async fn values(
    transaction: &Transaction<'_>,
    part: &TablePart,
    catalog: &Catalog,
    keys: &[RowKey],
) -> Result<BTreeMap<RowKey, RowValues>, Error> {
    let columns = read::by_column(part, keys)?;
    let sql = statement::values(part, catalog);
    let rows = transaction.query(&sql, &read::parameters(&columns)).await?;
    let width = read::key_width(part);
    let values = rows.iter().map(|row| {
        let values = read::row_values(row, width)?;
        Ok((values.key.clone(), values))
    });
    values.collect()
}
