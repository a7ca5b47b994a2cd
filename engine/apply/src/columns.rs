//! The names and texts of columns and keys, for requests to peers and statements about foreign keys.

use std::sync::Arc;

use synapse_engine_context::messages::TableShape;
use synapse_engine_context::tables::TableCatalog;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::{Row, Table};
use synapse_engine_statements::Related;

pub(crate) fn names(table: &Table, columns: &[ColumnId]) -> Vec<String> {
    columns.iter().map(|id| table.at(*id).name.clone()).collect()
}

/// The table of a request for `columns`.
pub(crate) fn shape(table: &Table, columns: &[ColumnId]) -> TableShape {
    TableShape {
        schema: table.schema.clone(),
        table: table.name.clone(),
        columns: names(table, columns),
        key: names(table, &table.key),
    }
}

pub(crate) fn key_texts(table: &Table, row: &Row<'_>) -> Vec<Vec<u8>> {
    let values = table.key.iter().map(|id| row[usize::from(id.0)]);
    values.map(|value| value.flat().1.to_vec()).collect()
}

/// The first table with a key among those that hold the rows of `related`.
pub(crate) fn leaf_with_key<'d>(directory: &'d TableCatalog, related: &Related) -> Option<&'d Arc<Table>> {
    let leaves = related.leaves.iter();
    let mut tables = leaves.filter_map(|(schema, name)| directory.get(schema, name));
    tables.find(|table| table.has_key())
}
