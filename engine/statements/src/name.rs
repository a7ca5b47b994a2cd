//! Names and types as SQL has them.

use postgres_protocol::escape::escape_identifier;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::{Table, TableColumn};

/// The table with its schema.
pub(crate) fn relation(table: &Table) -> String {
    qualified(&table.schema, &table.name)
}

pub(crate) fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", escape_identifier(schema), escape_identifier(name))
}

/// A list of columns.
pub(crate) fn list(table: &Table, columns: &[ColumnId]) -> String {
    commas(columns.iter().map(|c| escape_identifier(&table.at(*c).name)))
}

/// A list of expressions.
pub(crate) fn commas(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

/// An array of these expressions, as `text[]`.
pub(crate) fn text_array(elements: impl IntoIterator<Item = String>) -> String {
    format!("ARRAY[{}]::text[]", commas(elements))
}

/// The type to which a value's text is cast to be compared. No constraint of a domain is checked for that.
pub(crate) fn compared_type(column: &TableColumn) -> String {
    cast_type(column.base_type_sql.as_ref().unwrap_or(&column.type_sql))
}

/// The assignment of a text to a column of the row `t`. As on the node that has written, a value that stays as it is passes
/// no constraint of a domain.
pub(crate) fn assignment(column: &TableColumn, text: &str) -> String {
    let (name, cast) = (escape_identifier(&column.name), cast_type(&column.type_sql));
    if column.base_type_sql.is_none() {
        return format!("{name} = {text}::{cast}");
    }
    let stored = format!("CASE WHEN t.{name} IS DISTINCT FROM NULL THEN pg_catalog.format('%s', t.{name}) END");
    format!(
        "{name} = CASE WHEN {stored} COLLATE pg_catalog.\"C\" IS NOT DISTINCT FROM {text} THEN t.{name} ELSE {text}::{cast} END"
    )
}

/// The type to which a value's text is cast. An explicit cast silently cuts a string to the declared length. Without
/// the length, the server checks the string when it stores it, and one that is too long is an error.
pub(crate) fn cast_type(type_sql: &str) -> String {
    let lengthless = [
        ("character varying", "pg_catalog.\"varchar\""),
        ("character", "pg_catalog.bpchar"),
        ("bit varying", "pg_catalog.varbit"),
        ("bit", "pg_catalog.\"bit\""),
    ];
    let bare = type_sql.strip_prefix("pg_catalog.").unwrap_or(type_sql);
    for (name, plain) in lengthless {
        let Some(rest) = bare.strip_prefix(name) else { continue };
        let dimensions = match rest.strip_prefix('(').and_then(|rest| rest.split_once(')')) {
            Some((length, after)) if length.bytes().all(|b| b.is_ascii_digit()) => after,
            Some(_) => continue,
            None => rest,
        };
        if dimensions.is_empty() || dimensions.starts_with('[') {
            return format!("{plain}{dimensions}");
        }
    }
    type_sql.to_owned()
}
