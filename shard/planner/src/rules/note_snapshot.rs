//! A write without fragments reads in its cells. It notes the snapshot that it has got in each, for the endpoint to compare.

use pg_raw_parse::Node;

use crate::model::STATEMENT;
use crate::place::Site;
use crate::planner::Planner;
use crate::planner::writes::{add_condition, condition, without_strays};
use crate::refusal::{Refusal, Result};
use crate::sql::{Sql, sql};

/// A subquery without outer columns runs once, before the first row.
const NOTE: &str = "(SELECT synapse.note_snapshot())";

/// The noting text is a second one, so the edits for it do not stay.
pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<bool> {
    if planner.is_unproven() {
        let edits = planner.edits.clone();
        planner.noting_final_query = noting_write(planner).ok();
        planner.edits = edits;
    }
    Ok(planner.noting_final_query.is_some())
}

/// The write, with a call that notes its snapshot.
fn noting_write(planner: &mut Planner<'_, '_>) -> Result<Sql> {
    let query = &planner.model[STATEMENT];
    let test = sql![format!("{NOTE} IS NOT NULL")];
    match (condition(query.node), query.items.first(), query.arms.first()) {
        (Some(Node::None), Some(&target), _) => {
            planner.edits.undo(&planner.before_returning()?);
            add_condition(
                planner,
                Node::None,
                sql![test, without_strays(planner, target, Site::Split)?],
            )?;
        }
        (Some(condition), ..) => add_condition(planner, condition, test)?,
        // A query around its own would make texts of its literals.
        (None, _, Some(&rows)) => planner.edits.wrap(planner.span(rows)?, "", format!(" OFFSET {NOTE} ")),
        (None, _, None) => return Err(Refusal::spelling()),
    }
    Ok(planner.piece(planner.text.whole()))
}
