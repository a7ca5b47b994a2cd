//! Whether the cells can group the rows of a query.

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::SelectStmt;
use synapse_shard_sql::tree::{conjuncts, equal_sides};

use crate::model::{Conjunct, QueryId, Trait};
use crate::place::{Freedom, Meeting, Site};
use crate::planner::spots::{Spot, Spots};
use crate::planner::{Planner, has, has_collation};
use crate::refusal::{Refusal, Result, require};

/// Where the fragment runs, and the columns that the final query compares, each with its value of an outer query.
pub(super) fn grouped_meeting<'a>(
    planner: &Planner<'_, 'a>,
    id: QueryId,
    spots: &Spots<'a>,
) -> Result<(Meeting, Vec<[Node<'a>; 2]>)> {
    let (model, placer, query) = (planner.model, &planner.placer, &planner.model[id]);
    require(
        !query.is(Trait::Odd),
        "a name may be a column, a function or an aggregate",
    )?;
    // The server asks such a condition of each row, and equal values of a group may answer it differently.
    let having = query.select().map_or(Node::None, SelectStmt::having_clause);
    let has_aggregate = |root| has(root, |node| model.aggregate(node) == Some(id));
    let is_of_groups = |condition: Node<'a>| has_aggregate(condition) || model.uses(condition).is_empty();
    require(
        conjuncts(having).into_iter().all(is_of_groups),
        "HAVING has a condition without an aggregate",
    )?;
    let (mut meeting, mut correlated) = (placer.from(id, None)?, Vec::new());
    placer.items_run(id, &mut meeting)?;
    let is_free = |uses: BTreeSet<_>| uses.into_iter().all(|used| planner.model.is_own(id, used));
    let for_each_row = "a subquery reads other cells for each row";
    require(
        query.items.iter().all(|item| is_free(model.uses_of_item(*item))),
        for_each_row,
    )?;
    for conjunct in &query.conjuncts {
        match is_free(model.uses_of_test(&conjunct.test)) {
            true => placer.conjunct_runs(&conjunct.test, &mut meeting, Freedom::None)?,
            false => {
                correlated.push(correlated_sides(planner, id, conjunct).ok_or_else(|| Refusal::new(for_each_row))?)
            }
        }
    }
    let aggregates = spots.all.iter().filter_map(|spot| match spot {
        Spot::Aggregate(node) => Some(*node),
        Spot::Key(..) | Spot::Loose(..) => None,
    });
    let group = query.group.iter().filter_map(|entry| model.entry(id, *entry).node);
    for node in group.chain(aggregates) {
        placer.runs(node, &mut meeting, Freedom::None)?;
        require(is_free(model.uses(node)), for_each_row)?;
        require(
            !has_collation(node) && !planner.returns_set(node),
            "a group has COLLATE, or a set of values",
        )?;
    }
    require(
        meeting.site != Site::Anywhere || !meeting.needs.tables.is_empty(),
        "a query groups no table",
    )?;
    Ok((meeting, correlated))
}

/// The sides of a conjunct `column = value of an outer query` of `WHERE`. All rows of a group answer it alike.
fn correlated_sides<'a>(planner: &Planner<'_, 'a>, id: QueryId, conjunct: &Conjunct<'a>) -> Option<[Node<'a>; 2]> {
    let node = conjunct.node()?;
    let [left, right] = equal_sides(node)?;
    let is_own = |side| {
        planner
            .model
            .column(side)
            .is_some_and(|column| planner.model[column.item].level == id)
    };
    let is_outer = |side| {
        !planner
            .model
            .uses(side)
            .into_iter()
            .any(|used| planner.model.is_own(id, used))
    };
    let is_plain = !has_collation(node) && !has(node, |inner| matches!(inner, Node::FuncCall(_) | Node::SubLink(_)));
    let own = [[left, right], [right, left]]
        .into_iter()
        .find(|[own, other]| is_own(*own) && is_outer(*other));
    own.filter(|_| is_plain && is_in_where(planner, id, node) == Ok(true))
}

pub(super) fn is_in_where(planner: &Planner<'_, '_>, id: QueryId, node: Node<'_>) -> Result<bool> {
    let from = planner.behind_from(id)?;
    Ok(planner.text.expression(node)?.start >= from.end)
}
