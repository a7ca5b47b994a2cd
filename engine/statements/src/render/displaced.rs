//! Statements for `synapse.displaced`, whose images have a table's columns by name.

use postgres_protocol::escape::escape_literal;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;

use super::writable;
use crate::name::{commas, text_array};

/// Reads displaced rows of a table. `$1` and `$2` name the table. `$3` tells whether all rows are wanted; if not, `$4`
/// lists them. With `locked` the statement also locks the rows.
pub(crate) struct DisplacedSql {
    pub(crate) read: String,
    /// The columns of the answer that follow the key, in order.
    pub(crate) columns: Vec<ColumnId>,
}

pub(crate) fn displaced(table: &Table, locked: bool) -> DisplacedSql {
    let columns = writable(table);
    let name = |id: &ColumnId| escape_literal(&table.at(*id).name);
    let there = |id| format!("pg_catalog.jsonb_exists(image, {})", name(id));
    let key = table.key.iter().map(|id| format!(", key ->> {}", name(id)));
    let image = columns.iter().map(|id| format!(", image ->> {}", name(id)));
    let texts: String = key.chain(image).collect();
    let read = format!(
        "SELECT row_id, origin, hlc, ARRAY[{}]::bool[]{texts} FROM synapse.displaced \
         WHERE table_schema = $1 AND table_name = $2 AND ($3 OR row_id = ANY ($4)) ORDER BY row_id{}",
        commas(columns.iter().map(there)),
        if locked { " FOR UPDATE" } else { "" }
    );
    DisplacedSql { read, columns }
}

/// Writes displaced rows with these columns. `$1` and `$2` name the table. Arrays of `row_id`, origin, time and
/// blockers follow, then one array for each column of the key and of the image.
pub(crate) fn put_displaced(table: &Table, columns: &[ColumnId]) -> String {
    let count = table.key.len() + columns.len();
    let object = |ids: &[ColumnId], first: usize| {
        let names = text_array(ids.iter().map(|id| escape_literal(&table.at(*id).name)));
        let values = text_array((first..first + ids.len()).map(|at| format!("u.c{at}")));
        format!("jsonb_object({names}, {values})")
    };
    format!(
        "INSERT INTO synapse.displaced (table_schema, table_name, row_id, origin, hlc, rivals, key, image) \
         SELECT $1, $2, u.row_id, u.origin, u.hlc::bigint, u.rivals::jsonb, {}, {} \
         FROM unnest({}) AS u(row_id, origin, hlc, rivals, {}) \
         ON CONFLICT (table_schema, table_name, row_id) DO UPDATE SET key = excluded.key, image = excluded.image, \
         origin = excluded.origin, hlc = excluded.hlc, rivals = excluded.rivals",
        object(&table.key, 0),
        object(columns, table.key.len()),
        commas((3..7 + count).map(|at| format!("${at}"))),
        commas((0..count).map(|at| format!("c{at}")))
    )
}
