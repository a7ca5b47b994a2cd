//! Renders statements as SQL, without IO. A statement's text depends on table, columns and key alone, so it is prepared
//! once.
//!
//! In all of them `t` is the table and `u` the rows sent: one `text[]` parameter for each column, `u.c0`, `u.c1`, …, cast
//! to the local type, and `u.ord`, a row's number from 1.

mod conflict;
mod displaced;
mod exclusion;
mod identity;
mod keyless;
mod whole;

pub(crate) use displaced::{DisplacedSql, displaced, put_displaced};
pub(crate) use exclusion::{answered, apart, sent, standing};
pub(crate) use keyless::{delete_equal, keyless_delete, keyless_replace, keyless_update};
pub(crate) use whole::{copy_in, copy_out, delete_others, lock_tables, send_old_rows, truncate, truncate_by_function};

use std::fmt::Write as _;

use postgres_protocol::escape::escape_identifier;
use synapse_engine_identity::ColumnId;
use synapse_engine_plan::{KeyClass, Table};

use crate::name::{assignment, cast_type, commas, compared_type, list, relation};
use crate::shape::Shape;

/// A statement over rows of one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Op {
    /// Guarded delete by key. Answers with the numbers of the rows deleted.
    Delete,
    /// Guarded update by key. It changes a row only if the row also has the last `found` values that are sent, whose
    /// columns come last. Answers with the numbers of the rows updated.
    Update { found: usize },
    /// Guarded update of one row by its old key, to another key that is free: the old key's columns come first, then
    /// the new values.
    Move,
    /// Insert the rows that conflict with no existing row.
    Insert,
    /// Insert the rows whose key is free. A conflict with another unique constraint is an error.
    InsertByKey,
    /// Insert without looking for conflicts.
    InsertKeyless,
    /// Lock in the order sent. Answers with the numbers of the rows found.
    Lock,
    /// Delete rows that are locked.
    DeleteLocked,
    /// Update rows that are locked.
    UpdateLocked,
    /// Update rows that are locked, but keep the text of their key, because another write set it.
    UpdateLockedKeepKey,
    /// Answers with the numbers of the rows that this transaction has not written.
    Unwritten,
    /// Write conflicts into `synapse.conflict_log`, with the rows as they are now. The columns of [`conflict::COLUMNS`]
    /// follow the key.
    LogConflicts,
    /// Read rows by key. The key's columns come first, then those to read. The answer has the row's number, then these
    /// as text.
    Read,
}

/// The guard: a set-based statement may overwrite a row only if the verdict knows the row's last writer. This is so if
/// the writer's xid is below the horizon, or if the writer is this transaction or one of our origins. The cheapest
/// condition comes first. If a row changes while the statement waits for its lock, PostgreSQL evaluates the guard again
/// on the newer version.
fn guard(ours: usize, horizon: usize) -> String {
    format!(
        "(age(t.xmin) > (SELECT age(${horizon}::text::xid)) OR t.xmin = (SELECT pg_current_xact_id()::xid) \
         OR (pg_xact_commit_timestamp_origin(t.xmin)).roident = ANY (${ours}))"
    )
}

/// How many columns the statement takes from the rows, and whether guard parameters (our origins, horizon) follow.
pub(crate) fn parameters(op: Op, table: &Table, columns: &[ColumnId]) -> (usize, bool) {
    match op {
        Op::Delete | Op::Update { .. } => (columns.len(), true),
        Op::Move => (table.key.len() + columns.len(), true),
        Op::LogConflicts => (columns.len() + conflict::COLUMNS, false),
        Op::Read => (table.key.len(), false),
        Op::InsertKeyless => (columns.len().max(1), false),
        Op::Insert
        | Op::InsertByKey
        | Op::Lock
        | Op::DeleteLocked
        | Op::UpdateLocked
        | Op::UpdateLockedKeepKey
        | Op::Unwritten => (columns.len(), false),
    }
}

/// The statement. `columns` are those of the rows sent, in the order of the parameters, key columns among them.
pub(crate) fn statement(op: Op, table: &Table, columns: &[ColumnId], shape: &Shape) -> String {
    let name = relation(table);
    let (count, _) = parameters(op, table, columns);
    let rows = rows(count, true);
    let key = || key_equals(table, columns, shape, 0);
    let (ours, horizon) = (count + 1, count + 2);
    match op {
        Op::Delete => format!(
            "DELETE FROM ONLY {name} AS t USING {rows} WHERE {} AND {} RETURNING u.ord",
            key(),
            guard(ours, horizon)
        ),
        Op::DeleteLocked => format!("DELETE FROM ONLY {name} AS t USING {rows} WHERE {}", key()),
        Op::Update { .. } | Op::UpdateLocked | Op::UpdateLockedKeepKey => {
            let keep_key = op == Op::UpdateLockedKeepKey;
            let stays = |id: ColumnId| table.key.contains(&id) && (keep_key || table.at(id).class == KeyClass::Exact);
            let (written, condition) = if let Op::Update { found } = op {
                let (written, found) = columns.split_at(count - found);
                let has = has(table, found, written.len());
                (written, format!("{} AND {}{has}", key(), guard(ours, horizon)))
            } else {
                (columns, key())
            };
            let set = assignments(table, written, 0, |id| !stays(id));
            if written.iter().any(|id| identity::is_renumbered(table, *id)) {
                identity::update(table, written, |id| !stays(id), [&rows, &condition, &set])
            } else if set.is_empty() {
                // Only the key is given, so there is nothing to set. The statement only finds out whether the row is as
                // expected.
                format!("SELECT u.ord FROM {rows} JOIN ONLY {name} AS t ON {condition} FOR NO KEY UPDATE OF t")
            } else {
                format!("UPDATE ONLY {name} AS t SET {set} FROM {rows} WHERE {condition} RETURNING u.ord")
            }
        }
        Op::Move => {
            let first = table.key.len();
            let set = assignments(table, columns, first, |_| true);
            let taken = key_equals_of("x", table, columns, shape, first);
            let old = key_equals(table, &table.key, shape, 0);
            format!(
                "UPDATE ONLY {name} AS t SET {set} FROM {rows} WHERE {old} AND {} \
                 AND NOT EXISTS (SELECT FROM ONLY {name} AS x WHERE {taken}) RETURNING u.ord",
                guard(ours, horizon)
            )
        }
        Op::Insert if shape.deferrable => insert(table, columns, Arbiter::Key),
        Op::Insert => insert(table, columns, Arbiter::Any),
        Op::InsertByKey => insert(table, columns, Arbiter::Key),
        Op::InsertKeyless => insert(table, columns, Arbiter::None),
        Op::Lock => {
            format!(
                "SELECT u.ord FROM {rows} JOIN ONLY {name} AS t ON {} ORDER BY u.ord FOR UPDATE OF t",
                key()
            )
        }
        Op::Read => {
            let wanted = columns[count..].iter().fold(String::new(), |sql, id| {
                sql + ", t." + &escape_identifier(&table.at(*id).name) + "::text"
            });
            format!("SELECT u.ord{wanted} FROM {rows} JOIN ONLY {name} AS t ON {}", key())
        }
        Op::Unwritten => format!(
            "SELECT u.ord FROM {rows} WHERE NOT EXISTS (SELECT FROM ONLY {name} AS t WHERE {} \
             AND t.xmin = (SELECT pg_current_xact_id()::xid))",
            key()
        ),
        Op::LogConflicts => conflict::log(table, columns, &rows, &key()),
    }
}

/// Which conflicts make an insert leave out a row.
enum Arbiter {
    Any,
    Key,
    None,
}

fn insert(table: &Table, columns: &[ColumnId], arbiter: Arbiter) -> String {
    let on_conflict = match arbiter {
        Arbiter::Any => " ON CONFLICT DO NOTHING".to_owned(),
        Arbiter::Key => format!(" ON CONFLICT ({}) DO NOTHING", list(table, &table.key)),
        Arbiter::None => String::new(),
    };
    if columns.is_empty() {
        return format!("INSERT INTO {} SELECT FROM {}", relation(table), rows(0, false));
    }
    let values = columns.iter().enumerate().map(|(at, id)| value(table, *id, at));
    format!(
        "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE SELECT {} FROM {}{on_conflict}",
        relation(table),
        list(table, columns),
        commas(values),
        rows(columns.len(), false)
    )
}

/// The table's columns that are `wanted`, in order.
fn columns_where(table: &Table, wanted: impl Fn(ColumnId) -> bool) -> Vec<ColumnId> {
    (0..table.width()).map(ColumnId).filter(|id| wanted(*id)).collect()
}

/// The columns that can be written, in order.
#[must_use]
pub fn writable(table: &Table) -> Vec<ColumnId> {
    columns_where(table, |id| table.at(id).writable)
}

/// The rows sent. Those without columns come as one array of nulls, which gives their number.
pub(crate) fn rows(columns: usize, numbered: bool) -> String {
    let join = |each: &dyn Fn(usize) -> String| commas((0..columns.max(1)).map(each));
    let (parameters, names) = (join(&|at| format!("${}", at + 1)), join(&|at| format!("c{at}")));
    match numbered {
        true => format!("unnest({parameters}) WITH ORDINALITY AS u({names}, ord)"),
        false => format!("unnest({parameters}) AS u({names})"),
    }
}

fn value(table: &Table, column: ColumnId, at: usize) -> String {
    format!("u.c{at}::{}", cast_type(&table.at(column).type_sql))
}

fn compared(table: &Table, column: ColumnId, at: usize) -> String {
    format!("u.c{at}::{}", compared_type(table.at(column)))
}

/// The condition that `t` has the key of the sent row. The values of `columns` stand in the sent rows from `first` on.
pub(crate) fn key_equals(table: &Table, columns: &[ColumnId], shape: &Shape, first: usize) -> String {
    key_equals_of("t", table, columns, shape, first)
}

/// Plain equalities would leave the choice of an index to the table's statistics, and a wrong one takes quadratic time:
///
/// - If they call the table empty, the planner reads the whole index as the outer side of the join. It has no such plan
///   for `ANY`.
/// - If they call each tenant small, it takes an index of the first column alone. With that value twice it expects two rows
///   there. It expects few rows of any range, so it finds only one in the key's index.
fn key_equals_of(alias: &str, table: &Table, columns: &[ColumnId], shape: &Shape, first: usize) -> String {
    let mut sql = String::new();
    let parts = table.key.iter().zip(&shape.operators).zip(&shape.collations);
    for (place, ((id, operator), collation)) in parts.enumerate() {
        let at = columns.iter().position(|c| c == id).map_or(0, |at| at + first);
        let separator = if sql.is_empty() { "" } else { " AND " };
        let column = escape_identifier(&table.at(*id).name);
        let value = compared(table, *id, at);
        let collate = collation.as_ref().map_or(String::new(), |c| format!(" COLLATE {c}"));
        let (column, value) = (format!("{alias}.{column}"), value + &collate);
        let _ = match (&shape.last, shape.leading == Some(place)) {
            (None, true) => write!(sql, "{separator}{column} {operator} ANY (ARRAY[{value}])"),
            (Some(_), true) => write!(sql, "{separator}{column} {operator} ANY (ARRAY[{value}, {value}])"),
            (Some((last, [at_most, at_least])), false) if *last == place => {
                write!(
                    sql,
                    "{separator}{column} {at_most} {value} AND {column} {at_least} {value}"
                )
            }
            (Some(_) | None, false) => write!(sql, "{separator}{column} {operator} {value}"),
        };
    }
    sql
}

/// The condition that the row has the values that were sent for these columns. They stand in the sent rows from `first`
/// on.
fn has(table: &Table, columns: &[ColumnId], first: usize) -> String {
    let each = columns.iter().zip(first..).map(|(id, at)| {
        let column = escape_identifier(&table.at(*id).name);
        format!(" AND t.{column} IS NOT DISTINCT FROM {}", compared(table, *id, at))
    });
    each.collect()
}

/// The `SET` list for the wanted columns. Callers leave out columns of the key if equal values are always the same
/// bytes. That is not so for all types: `1.0` and `1.00` name the same row, but are different values. PostgreSQL
/// refuses any value for a column GENERATED ALWAYS AS IDENTITY in an UPDATE, so `identity.rs` sees to those.
fn assignments(table: &Table, columns: &[ColumnId], first: usize, wanted: impl Fn(ColumnId) -> bool) -> String {
    let settable = |id: ColumnId| wanted(id) && !table.at(id).identity_always;
    let set = columns.iter().zip(first..).filter(|(id, _)| settable(**id));
    commas(set.map(|(id, at)| assignment(table.at(*id), &format!("u.c{at}"))))
}

#[cfg(test)]
mod tests;
