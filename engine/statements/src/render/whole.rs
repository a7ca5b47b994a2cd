//! Whole tables: lock, truncate, copy.

use postgres_protocol::escape::escape_literal;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;

use super::{key_equals, rows};
use crate::name::{list, relation};
use crate::shape::Shape;

/// Takes the lock that TRUNCATE needs.
pub(crate) fn lock_tables<'a>(tables: impl Iterator<Item = &'a Table>) -> String {
    let names: Vec<String> = tables.map(relation).collect();
    format!("LOCK TABLE ONLY {} IN ACCESS EXCLUSIVE MODE", names.join(", ONLY "))
}

/// Truncates these tables and no others, because the origin named every table that it truncated. Sequences are not
/// restarted: they count in windows of this node, and START may lie in another node's window.
pub(crate) fn truncate<'a>(tables: impl Iterator<Item = &'a Table>) -> String {
    let names: Vec<String> = tables.map(relation).collect();
    format!("TRUNCATE ONLY {}", names.join(", ONLY "))
}

/// As [`truncate`], for a role that does not own the tables.
pub(crate) fn truncate_by_function<'a>(tables: impl Iterator<Item = &'a Table>) -> String {
    let (schemas, names): (Vec<String>, Vec<String>) = tables
        .map(|t| (escape_literal(&t.schema), escape_literal(&t.name)))
        .unzip();
    format!(
        "SELECT synapse.on_tables('truncate', ARRAY[{}]::text[], ARRAY[{}]::text[])",
        schemas.join(", "),
        names.join(", ")
    )
}

/// Sets REPLICA IDENTITY FULL on a table, so that its old rows are sent whole. For a role that does not own the table.
pub(crate) fn send_old_rows(schema: &str, table: &str) -> String {
    let (schema, table) = (escape_literal(schema), escape_literal(table));
    format!("SELECT synapse.on_tables('send old rows', ARRAY[{schema}]::text[], ARRAY[{table}]::text[])")
}

/// Deletes every row whose key is not among those sent.
pub(crate) fn delete_others(table: &Table, shape: &Shape) -> String {
    if !table.has_key() {
        return format!("DELETE FROM ONLY {}", relation(table));
    }
    format!(
        "DELETE FROM ONLY {} AS t WHERE NOT EXISTS (SELECT FROM {} WHERE {})",
        relation(table),
        rows(table.key.len(), false),
        key_equals(table, &table.key, shape, 0)
    )
}

/// Reads a table's own rows in COPY's text format.
pub(crate) fn copy_out(table: &Table, columns: &[ColumnId]) -> String {
    format!("COPY {} TO STDOUT", copied(table, columns))
}

/// Writes rows in COPY's text format.
pub(crate) fn copy_in(table: &Table, columns: &[ColumnId]) -> String {
    format!("COPY {} FROM STDIN", copied(table, columns))
}

/// A list of columns cannot be empty.
fn copied(table: &Table, columns: &[ColumnId]) -> String {
    match columns {
        [] => relation(table),
        _ => format!("{} ({})", relation(table), list(table, columns)),
    }
}
