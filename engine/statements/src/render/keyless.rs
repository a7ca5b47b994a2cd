//! Tables without a key: exactly one row that is equal in every column.

use postgres_protocol::escape::escape_identifier;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;

use crate::name::{assignment, commas, compared_type, relation};

/// Deletes one row that equals the parameters, which are those of `old`.
pub(crate) fn keyless_delete(table: &Table, old: &[ColumnId]) -> String {
    let name = relation(table);
    format!(
        "DELETE FROM ONLY {name} AS t WHERE t.ctid = ({})",
        one_equal(table, old)
    )
}

/// Updates one row that equals the first parameters, those of `old`, to the others, those of `new`.
pub(crate) fn keyless_update(table: &Table, old: &[ColumnId], new: &[ColumnId]) -> String {
    let set = new.iter().zip(old.len() + 1..);
    let set = commas(set.map(|(id, number)| assignment(table.at(*id), &format!("${number}::text"))));
    let (name, row) = (relation(table), one_equal(table, old));
    format!("UPDATE ONLY {name} AS t SET {set} WHERE t.ctid = ({row})")
}

/// Both sides go through the same cast to text, because not every type has an equality (json, xml, point).
fn one_equal(table: &Table, old: &[ColumnId]) -> String {
    let equal: Vec<String> = old
        .iter()
        .enumerate()
        .map(|(at, id)| {
            let column = escape_identifier(&table.at(*id).name);
            let value = value(table, *id, at);
            format!("x.{column}::text COLLATE \"C\" IS NOT DISTINCT FROM ({value})::text COLLATE \"C\"")
        })
        .collect();
    let condition = if equal.is_empty() {
        "true".to_owned()
    } else {
        equal.join(" AND ")
    };
    format!(
        "SELECT x.ctid FROM ONLY {} AS x WHERE {condition} LIMIT 1 FOR UPDATE",
        relation(table)
    )
}

fn value(table: &Table, column: ColumnId, at: usize) -> String {
    format!("${}::text::{}", at + 1, compared_type(table.at(column)))
}
