//! A subquery that locks rows is answered before all else, as a locking read is.

use pg_raw_parse::Node;
use synapse_shard_sql::tree::has_limit;

use super::locking_read;
use crate::model::{QueryId, Role, Source};
use crate::planner::Planner;
use crate::refusal::{Result, require};

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<bool> {
    let (model, before) = (planner.model, planner.fragments.len());
    // An inner query has a greater number.
    for id in (1..model.queries.len()).rev().map(QueryId) {
        let Some(select) = model[id].select().filter(|_| model[id].locks()) else {
            continue;
        };
        let mut sources = model.items.iter().map(|item| item.source);
        // A server would lock only those rows of the others that the query around them asks for.
        let is_whole = match model[id].role {
            Role::Other => has_limit(select) || !sources.any(|it| matches!(it, Source::Query(query) if query == id)),
            Role::Cte(..) => sources.any(|it| matches!(it, Source::Cte(cte) if cte == id)),
            Role::Arm | Role::Exists => false,
        };
        let runs_once = model[id].outer.is_empty() && matches!(select.limit_offset(), Node::None);
        require(
            is_whole && runs_once,
            "the statement needs several cells, and only its server would know which rows a subquery locks",
        )
        .map_err(|refusal| refusal.hint("Lock the rows with a SELECT of their own, in the same transaction."))?;
        locking_read::lock(planner, id)?;
        planner.done.fed.insert(id, planner.fragments.len() - 1);
    }
    Ok(planner.fragments.len() > before)
}
