//! An `INSERT … VALUES` that the endpoint cannot divide by its text. Its rows are computed as those of a query.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{InsertStmt, SelectStmt};
use synapse_shard_sql::tree::{inserted_position, offset};

use super::NewRows;
use crate::facts::{RelationFacts, Storage};
use crate::model::STATEMENT;
use crate::place::{Needs, Site};
use crate::plan::{Fragment, Strategy};
use crate::planner::Planner;
use crate::refusal::{Refusal, Result};
use crate::shape::Shape;
use crate::text::TextRange;

/// `None` for the rows of any other query.
fn rows_of(insert: &InsertStmt) -> Option<Vec<Vec<Node<'_>>>> {
    let lists = <&SelectStmt>::try_from(insert.select_stmt()).ok()?.values_lists();
    let rows = lists.iter().filter_map(|row| row.as_node_list().map(Vec::from_iter));
    Some(Vec::from_iter(rows)).filter(|rows| !rows.is_empty())
}

/// Whether the statement is an `INSERT … VALUES` whose final query is left to find its cell.
pub(crate) fn is_of_one_cell(planner: &Planner<'_, '_>, table: &RelationFacts) -> bool {
    let (Node::InsertStmt(insert), Storage::Sharded { key, .. }) = (planner.model[STATEMENT].node, &table.storage)
    else {
        return false;
    };
    let Some(rows) = rows_of(insert) else {
        return matches!(insert.select_stmt(), Node::None) && !planner.settings.divides_values;
    };
    let position = inserted_position(insert, key, table.columns.iter().position(|it| it.name == *key));
    let plain = |row: &Vec<Node<'_>>| {
        let value = *row.get(position?)?;
        let bare = if let Node::TypeCast(cast) = value {
            cast.arg()
        } else {
            value
        };
        matches!(bare, Node::A_Const(_) | Node::ParamRef(_)).then(|| Shape::of(value).text)
    };
    let first = plain(&rows[0]);
    let has_one_key = first.is_some() && rows.iter().all(|row| plain(row) == first);
    let has_default = rows
        .iter()
        .flatten()
        .any(|value| matches!(value, Node::SetToDefault(_)));
    !planner.settings.divides_values && (has_one_key || has_default)
}

/// Outside of its `INSERT` a literal would be a text. The server has accepted each value for its column.
pub(super) fn give_types(planner: &mut Planner<'_, '_>, insert: &InsertStmt, table: &RelationFacts) -> Result<()> {
    let column_at = |at: usize| match insert.cols().iter().nth(at) {
        None => table.columns.get(at),
        Some(Node::ResTarget(target)) if target.indirection().is_empty() => {
            table.columns.iter().find(|it| target.name() == Some(&it.name))
        }
        Some(_) => None,
    };
    for (at, value) in rows_of(insert)
        .into_iter()
        .flatten()
        .flat_map(|row| row.into_iter().enumerate())
    {
        let column = column_at(at).filter(|_| !matches!(value, Node::SetToDefault(_)));
        let column = column.ok_or_else(|| {
            Refusal::new("the INSERT needs several cells, and has DEFAULT or a field among its values")
                .hint("Leave that column out.")
        })?;
        let span = planner.text.expression(value)?;
        planner.edits.wrap(span, " CAST(", format!(" AS {}) ", column.of_type));
    }
    match rows_of(insert).as_deref() {
        Some([row]) if row.iter().any(|value| planner.returns_set(*value)) => make_select(planner, insert),
        Some(_) | None => Ok(()),
    }
}

/// Only within its `INSERT` may the single row of `VALUES` call a function that returns a set.
fn make_select(planner: &mut Planner<'_, '_>, insert: &InsertStmt) -> Result<()> {
    let mut pieces = planner.text.pieces_at(planner.text.query(insert.select_stmt())?.start);
    let (word, row) = pieces.next().zip(pieces.next()).ok_or_else(Refusal::spelling)?;
    planner.edits.replace(word.start..row.start + 1, "SELECT");
    planner.edits.replace(row.end - 1..row.end, "");
    Ok(())
}

/// The one row of `DEFAULT VALUES`.
pub(super) fn default_row(planner: &mut Planner<'_, '_>, insert: &InsertStmt) -> Result<NewRows> {
    let (text, table) = (planner.text, insert.relation().ok_or_else(Refusal::spelling)?);
    let is = |piece: &TextRange, word| text.sql[piece.clone()].eq_ignore_ascii_case(word);
    let pieces = Vec::from_iter(text.pieces_at(offset(table.location)));
    let mut pairs = pieces.windows(2);
    let words = pairs.find(|pair| is(&pair[0], "default") && is(&pair[1], "values"));
    let words = words.ok_or_else(Refusal::spelling)?;
    let row = Fragment::new("SELECT true".into(), Site::Session, 1, Strategy::Pushed);
    Ok(NewRows {
        fragment: planner.add_fragment(row, &Needs::default())?,
        outputs: Vec::new(),
        span: words[0].start..words[1].end,
        key: None,
    })
}
