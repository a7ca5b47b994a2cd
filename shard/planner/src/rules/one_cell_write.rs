//! A write of a table that is not sharded, or an `INSERT … VALUES` with one plain key. Fragments read the other tables, and the final query finds
//! its cell as any statement does.

use synapse_shard_sql::tree::own_nodes;

use super::gather_relations::gather_items;
use super::insert_select::values as insert_values;
use crate::model::{ItemId, QueryId, STATEMENT, Source, Trait};
use crate::plan::Ending;
use crate::planner::Planner;
use crate::planner::writes::Target;
use crate::refusal::Result;

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<Option<Ending>> {
    let target = Target::of(planner)?;
    if target.is_sharded() && !insert_values::is_of_one_cell(planner, target.table) {
        return Ok(None);
    }
    let others = match target.keeps_to_found_rows(planner) {
        true => settle(planner, target.others)?,
        false => target.others.to_vec(),
    };
    let left = gather_items(planner, STATEMENT, &others)?;
    planner.below(STATEMENT, &left)?;
    Ok(Some(Ending::Statement))
}

/// Has each subquery answered once that could give two answers, and can be. Returns the items that are none of these.
fn settle(planner: &mut Planner<'_, '_>, items: &[ItemId]) -> Result<Vec<ItemId>> {
    let (model, mut left) = (planner.model, Vec::new());
    let is_due = |planner: &Planner<'_, '_>, id: QueryId| {
        let may_differ = model[id].is(Trait::Unsteady) && !planner.is_pushed(id);
        may_differ && model[id].outer_ctes.is_empty() && planner.placer.can_feed(id)
    };
    for &item in items {
        match model[item].source {
            Source::Query(query) if is_due(planner, query) => planner.feed(query).map(drop)?,
            Source::Query(_) | Source::Cte(_) | Source::Table(_) | Source::Function => left.push(item),
        }
    }
    let tests = model[STATEMENT].conjuncts.iter().filter_map(|conjunct| conjunct.node());
    let subqueries = tests.flat_map(own_nodes).filter_map(|node| model.subquery(node));
    for id in subqueries.chain(model[STATEMENT].ctes.iter().copied()) {
        if is_due(planner, id) {
            planner.feed(id)?;
        }
    }
    Ok(left)
}
