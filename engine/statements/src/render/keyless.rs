//! Tables without a key: a row is found by being equal in every column.

use postgres_protocol::escape::escape_identifier;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;

use crate::name::{assignment, cast_type, commas, compared_type, list, relation};

/// Deletes one row that equals the parameters, which are those of `old`.
pub(crate) fn keyless_delete(table: &Table, old: &[ColumnId]) -> String {
    let name = relation(table);
    format!(
        "DELETE FROM ONLY {name} AS t WHERE t.ctid = ({})",
        one_equal(table, old)
    )
}

/// Deletes one equal row for each row that is sent, as far as there is one that meets `condition`. It reads the whole table.
pub(crate) fn delete_equal(table: &Table, columns: &[ColumnId], condition: &str) -> String {
    let value = |(at, id): (usize, &ColumnId)| format!("u.c{at}::{}", cast_type(&table.at(*id).type_sql));
    let (name, values) = (relation(table), commas(columns.iter().enumerate().map(value)));
    let line = format!("ROW({})::text COLLATE \"C\"", list(table, columns));
    // With IS TRUE the subquery is hashed, whatever joins the planner may use.
    format!(
        "WITH synapse_wanted (line, count) AS MATERIALIZED (\
             SELECT ROW({values})::text COLLATE \"C\", count(*)::int4 FROM {} GROUP BY 1), \
         synapse_found (place, line) AS MATERIALIZED (SELECT ctid, {line} FROM ONLY {name} AS t \
             WHERE {condition} AND ({line} IN (SELECT line FROM synapse_wanted)) IS TRUE) \
         DELETE FROM ONLY {name} WHERE ctid = ANY (ARRAY(\
             SELECT unnest((array_agg(place) FILTER (WHERE place IS NOT NULL))[:max(count)]) \
               FROM (SELECT place, line, NULL::int4 AS count FROM synapse_found \
                     UNION ALL SELECT NULL, line, count FROM synapse_wanted) AS lines GROUP BY line))",
        super::rows(columns.len(), false),
    )
}

/// Updates one row that equals the first parameters, those of `old`, to the others, those of `new`.
pub(crate) fn keyless_update(table: &Table, old: &[ColumnId], new: &[ColumnId]) -> String {
    let set = new.iter().zip(old.len() + 1..);
    let set = commas(set.map(|(id, number)| assignment(table.at(*id), &format!("${number}::text"))));
    let (name, row) = (relation(table), one_equal(table, old));
    format!("UPDATE ONLY {name} AS t SET {set} WHERE t.ctid = ({row})")
}

/// As [`keyless_update`], by a delete and an insert: no UPDATE can set a column GENERATED ALWAYS AS IDENTITY.
pub(crate) fn keyless_replace(table: &Table, old: &[ColumnId], new: &[ColumnId]) -> String {
    let all = super::writable(table);
    let value = |id: &ColumnId| match new.iter().position(|it| it == id) {
        Some(at) => format!("${}::text::{}", old.len() + 1 + at, cast_type(&table.at(*id).type_sql)),
        None => escape_identifier(&table.at(*id).name),
    };
    format!(
        "WITH gone AS ({} RETURNING t.*) INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM gone",
        keyless_delete(table, old),
        relation(table),
        list(table, &all),
        commas(all.iter().map(value))
    )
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
