//! Updates of a table whose column GENERATED ALWAYS AS IDENTITY is no part of the key. `SET n = DEFAULT` gives such a column a
//! new number, and no UPDATE can set a given one. So a row whose number changes is deleted and inserted.

use postgres_protocol::escape::escape_identifier;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::Table;

use super::{value, writable};
use crate::name::{commas, list, relation};

pub(super) fn is_renumbered(table: &Table, column: ColumnId) -> bool {
    table.at(column).identity_always && !table.key.contains(&column)
}

/// `sent` are the columns of `rows`, of which the `wanted` ones are written. `set` does that for all but identities.
pub(super) fn update(
    table: &Table,
    sent: &[ColumnId],
    wanted: impl Fn(ColumnId) -> bool,
    [rows, condition, set]: [&str; 3],
) -> String {
    let (name, all) = (relation(table), writable(table));
    let old = |id: ColumnId| format!("t.{}", escape_identifier(&table.at(id).name));
    let new = |id: ColumnId| match sent.iter().position(|it| *it == id).filter(|_| wanted(id)) {
        Some(at) => value(table, id, at),
        None => old(id),
    };
    let numbers = || sent.iter().copied().filter(|id| is_renumbered(table, *id));
    let (had, gets) = (commas(numbers().map(old)), commas(numbers().map(new)));
    let stays = format!("{condition} AND ({had}) = ({gets})");
    let kept = match set {
        "" => format!("SELECT u.ord FROM {rows} JOIN ONLY {name} AS t ON {stays} FOR NO KEY UPDATE OF t"),
        _ => format!("UPDATE ONLY {name} AS t SET {set} FROM {rows} WHERE {stays} RETURNING u.ord"),
    };
    let values = commas(all.iter().enumerate().map(|(at, id)| format!("{} AS v{at}", new(*id))));
    format!(
        "WITH synapse_kept AS ({kept}), \
         synapse_gone AS (DELETE FROM ONLY {name} AS t USING {rows} WHERE {condition} AND ({had}) <> ({gets}) RETURNING u.ord, {values}), \
         synapse_made AS (INSERT INTO {name} ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM synapse_gone) \
         SELECT ord FROM synapse_kept UNION ALL SELECT ord FROM synapse_gone",
        list(table, &all),
        commas((0..all.len()).map(|at| format!("v{at}")))
    )
}
