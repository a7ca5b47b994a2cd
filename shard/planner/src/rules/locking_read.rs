//! A read that locks rows. Only a cell can lock its rows, so the whole query is pushed down, or refused.

use super::whole_query;
use crate::model::{QueryId, STATEMENT};
use crate::place::Freedom;
use crate::plan::Ending;
use crate::planner::Planner;
use crate::refusal::{Refusal, Result};

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<Option<Ending>> {
    match planner.model[STATEMENT].locks() {
        true => lock(planner, STATEMENT).map(|()| Some(Ending::Statement)),
        false => Ok(None),
    }
}

/// Afterwards the last fragment locks the rows of this query.
pub(super) fn lock(planner: &mut Planner<'_, '_>, id: QueryId) -> Result<()> {
    planner.placer.unsorted(id, Freedom::None).map_err(|why| {
        Refusal::new(format!("the statement locks rows of several cells, and {}", why.what))
            .hint("Read the keys first, and then lock the rows of each table.")
    })?;
    whole_query::apply(planner, id).map(drop)
}
