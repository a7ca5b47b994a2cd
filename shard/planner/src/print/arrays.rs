//! The query that turns a fragment's rows into one array for each column, and stops at a limit of bytes.

use synapse_shard_sql::literal;

use super::{Form, names};
use crate::plan::Fragment;
use crate::sql::column;

/// The OIDs of `bool`, the integers, the floats, `date`, the timestamps and `uuid`.
const SHORT_TYPES: [u32; 10] = [16, 20, 21, 23, 700, 701, 1082, 1114, 1184, 2950];
const FIRST_USER_TYPE: u32 = 16_384;

/// A row's header has 24 bytes.
pub(super) fn as_arrays(fragment: &Fragment, sql: &str, limit: usize) -> String {
    let array = |(at, form): (usize, &Form)| match form.element {
        Some(_) => format!("synapse.exact_text(pg_catalog.array_agg({}))", column(at)),
        None => format!(
            "synapse.exact_text(pg_catalog.array_agg(synapse.exact_text({})))",
            column(at)
        ),
    };
    let inflated = sum(&Vec::from_iter(fragment.forms.iter().enumerate().filter_map(inflated)));
    format!(
        "SELECT {} FROM (SELECT *, pg_catalog.sum(GREATEST(pg_catalog.pg_column_size(ROW(synapse_part.*)) OPERATOR(pg_catalog.-) 24, {inflated}, 2)) \
         OVER (ROWS UNBOUNDED PRECEDING) AS synapse_bytes FROM ({sql}) AS synapse_part ({})) AS synapse_part \
         WHERE CASE WHEN synapse_bytes OPERATOR(pg_catalog.>) {limit} THEN synapse.refuse_rows({}, {limit}) ELSE true END",
        Vec::from_iter(fragment.forms.iter().enumerate().map(array)).join(", "),
        names(fragment.columns),
        literal(&fragment.tables),
    )
}

/// The size of a column's text, if that can be far above what `pg_column_size` counts. Any other has 0.
fn inflated((at, form): (usize, &Form)) -> Option<String> {
    let name = column(at);
    let size = format!("pg_catalog.octet_length(pg_catalog.concat({name}))");
    match form.number {
        number if SHORT_TYPES.contains(&number) => None,
        // The fields of a row can be compressed one by one.
        FIRST_USER_TYPE.. => Some(size),
        _ => Some(format!(
            "CASE WHEN pg_catalog.pg_column_compression({name}) IS NULL THEN 0 ELSE {size} END"
        )),
    }
}

/// In halves, so that the server does not recurse once for each.
fn sum(terms: &[String]) -> String {
    match terms {
        [] => "0".to_owned(),
        [only] => format!("CAST({only} AS pg_catalog.int8)"),
        _ => {
            let (left, right) = terms.split_at(terms.len() / 2);
            format!("({} OPERATOR(pg_catalog.+) {})", sum(left), sum(right))
        }
    }
}
