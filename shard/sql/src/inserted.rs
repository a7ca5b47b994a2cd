//! The expressions that an `INSERT` gives one column, in the forms that applications write.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{InsertStmt, SelectStmt};

use crate::keys::Values;
use crate::tree::{bare_name, inserted_position, is_star};
use crate::{Key, KeyType, Origin, Sharded, Tables};

/// The place of the shard key among the columns of an `INSERT`. A child has its foreign key there.
pub(crate) fn key_position(insert: &InsertStmt, table: &Sharded, tables: &Tables) -> Option<usize> {
    inserted_position(
        insert,
        tables.key_column(insert.relation()?, table),
        Some(table.position),
    )
}

/// The values of that column in the order of the rows, if all are plain.
pub(crate) fn inserted_keys(
    insert: &InsertStmt,
    table: &Sharded,
    tables: &Tables,
    values: &Values<'_>,
) -> Option<Vec<Key>> {
    let keys = plain_values(insert, key_position(insert, table, tables)?, table.key_type, values)?;
    let is_nullable = tables.loose_key(insert.relation()?).is_some_and(|key| key.is_nullable);
    Some(keys.into_iter().map(|key| key.or_null(is_nullable)).collect())
}

/// The same for any column.
pub(crate) fn plain_values(
    insert: &InsertStmt,
    position: usize,
    of_type: KeyType,
    values: &Values<'_>,
) -> Option<Vec<Key>> {
    let Node::SelectStmt(rows) = insert.select_stmt() else {
        return None;
    };
    let key = |value: Option<Node<'_>>| values.key(value?, of_type, Origin::Inserted);
    match (unnested(rows, position), listed(rows, position)) {
        (Some(array), _) => values.array(array, of_type),
        (None, Some(list)) => column(list.rows, list.position).into_iter().map(key).collect(),
        (None, None) => column(rows, position).into_iter().map(key).collect(),
    }
}

/// The expression of one column in each row. `None` where a `*` or a set operation hides it.
pub(crate) fn column(rows: &SelectStmt, position: usize) -> Vec<Option<Node<'_>>> {
    fn nth<'a>(row: impl Iterator<Item = Node<'a>>, position: usize) -> Option<Node<'a>> {
        row.take_while(|node| !is_star(*node) && !matches!(node, Node::A_Indirection(_)))
            .nth(position)
    }
    match rows.values_lists().is_empty() {
        true => vec![nth(rows.target_list().iter().map(|target| target.val()), position)],
        false => Vec::from_iter(
            rows.values_lists()
                .iter()
                .map(|row| nth(row.as_node_list()?.iter(), position)),
        ),
    }
}

/// The array behind one column of `SELECT * FROM unnest(…)`. Django inserts many rows in that way.
pub(crate) fn unnested(rows: &SelectStmt, position: usize) -> Option<Node<'_>> {
    let (Node::ColumnRef(all), Node::RangeFunction(from)) =
        (rows.target_list().first()?.val(), rows.from_clause().first()?)
    else {
        return None;
    };
    let Node::FuncCall(call) = from.functions().first()?.as_node_list()?.first()? else {
        return None;
    };
    let is_unnest = call.funcname().iter().map(Node::as_str).eq([Some("unnest")]);
    let is_all = matches!(all.fields().first(), Some(Node::A_Star(_))) && rows.from_clause().len() == 1;
    call.args().get(position).filter(|_| is_unnest && is_all)
}

/// A column of a `VALUES` in `FROM`.
pub(crate) struct Listed<'a> {
    pub(crate) rows: &'a SelectStmt,
    pub(crate) name: &'a str,
    pub(crate) position: usize,
}

/// The name of a column that stands alone, or in a cast.
pub(crate) fn bare_column(target: Node<'_>) -> Option<&str> {
    match target {
        Node::TypeCast(cast) if !matches!(cast.arg(), Node::TypeCast(_)) => bare_column(cast.arg()),
        _ => bare_name(target),
    }
}

/// What is behind one column of `SELECT a::int, … FROM (VALUES …) AS v (a, …)`. SQLAlchemy inserts many rows in that way. If a cast
/// changes a key, the guard of the cell refuses its row.
pub(crate) fn listed(select: &SelectStmt, position: usize) -> Option<Listed<'_>> {
    let (Node::RangeSubselect(from), 1) = (select.from_clause().first()?, select.from_clause().len()) else {
        return None;
    };
    let Node::SelectStmt(rows) = from.subquery() else {
        return None;
    };
    let name = bare_column(column(select, position).pop()??).filter(|_| !rows.values_lists().is_empty())?;
    let position = from
        .alias()?
        .colnames()
        .iter()
        .position(|column| column.as_str() == Some(name))?;
    Some(Listed { rows, name, position })
}
