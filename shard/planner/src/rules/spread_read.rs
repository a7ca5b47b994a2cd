//! Each cell runs the read by itself, and the endpoint passes their rows on.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::SelectStmt;
use pg_raw_parse::raw::LimitOption;

use crate::model::{STATEMENT, integer};
use crate::options::header;
use crate::place::{Freedom, Site};
use crate::plan::{Depth, Ending, Limit, Spreads};
use crate::planner::{Planner, Settings};
use crate::refusal::{Result, require};

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<Option<Ending>> {
    let Some(ending) = ending_of(planner) else {
        return Ok(None);
    };
    Ok(planner.attempt(spread).ok().map(|()| ending))
}

/// `None` if the rows of several cells have to meet.
fn ending_of(planner: &Planner<'_, '_>) -> Option<Ending> {
    let Settings { depth, spreads, .. } = planner.settings;
    match (planner.statement, limit(planner.model[STATEMENT].select()?)?) {
        _ if depth != Depth::Best || spreads == Spreads::Nothing || !planner.fragments.is_empty() => None,
        (Node::SelectStmt(_), limit) => Some(Ending::Rows(limit)),
        (Node::CopyStmt(copy), Limit::None) if copy.filename().is_none() && spreads == Spreads::QueriesAndCopies => {
            Some(Ending::Copy(header(copy)))
        }
        _ => None,
    }
}

fn spread(planner: &mut Planner<'_, '_>) -> Result<()> {
    let placed = planner.placer.unsorted(STATEMENT, Freedom::Random)?;
    require(
        placed.site == Site::Split && placed.needs.fed.is_empty(),
        "the query is not split",
    )?;
    planner.placer.keeps_distinct(STATEMENT, &placed)?;
    planner.provide(&placed.needs)
}

/// `None` if the rows are sorted, or counted in another way.
fn limit(select: &SelectStmt) -> Option<Limit> {
    let is_plain = select.sort_clause().is_empty() && select.limit_option != LimitOption::LIMIT_OPTION_WITH_TIES;
    match (select.limit_count(), select.limit_offset()) {
        _ if !is_plain => None,
        (Node::None, Node::None) => Some(Limit::None),
        (Node::ParamRef(parameter), Node::None) => usize::try_from(parameter.number - 1).ok().map(Limit::Parameter),
        (count, Node::None) => u64::try_from(integer(count)?).ok().map(Limit::Rows),
        _ => None,
    }
}
