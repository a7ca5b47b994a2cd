//! Any other read. The rules for queries take its fragments out, and one server combines their rows in the final query.

use super::plan_query;
use crate::model::STATEMENT;
use crate::plan::Ending;
use crate::planner::Planner;
use crate::refusal::Result;

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<Option<Ending>> {
    if planner.model[STATEMENT].select().is_none() {
        return Ok(None);
    }
    plan_query(planner, STATEMENT)?;
    Ok(Some(Ending::Statement))
}
