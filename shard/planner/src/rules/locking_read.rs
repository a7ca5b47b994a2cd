//! A read that locks rows, and sorts them. Only a cell can lock its rows, so the whole query is pushed down, or refused.

use super::whole_query;
use crate::model::STATEMENT;
use crate::place::{Freedom, Site};
use crate::plan::Ending;
use crate::planner::Planner;
use crate::refusal::{Refusal, Result, require};

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<Option<Ending>> {
    let select = planner.model[STATEMENT].select();
    let Some(select) = select.filter(|select| !select.locking_clause().is_empty()) else {
        return Ok(None);
    };
    let placed = planner
        .placer
        .unsorted(STATEMENT, Freedom::None)
        .map_err(locks_several_cells)?;
    let is_sorted_split = placed.site == Site::Split && !select.sort_clause().is_empty();
    require(is_sorted_split, "no cell can answer it alone").map_err(locks_several_cells)?;
    whole_query::apply(planner, STATEMENT)?;
    Ok(Some(Ending::Statement))
}

fn locks_several_cells(why: Refusal) -> Refusal {
    Refusal::new(format!("the statement locks rows of several cells, and {}", why.what))
        .hint("Read the keys first, and then lock the rows of each table.")
}
