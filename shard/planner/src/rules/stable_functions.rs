//! The law **one moment**, for functions. The final query has a later snapshot than the fragments, so it must call no function that
//! reads tables. A read that does becomes a last fragment, and a write is refused.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::FuncCall;
use synapse_shard_sql::tree::{calls, function_name};

use crate::model::{STATEMENT, Trait};
use crate::place::{Needs, Site};
use crate::plan::{Ending, Fragment, Reading, Strategy};
use crate::planner::{Planner, has_node, select_from};
use crate::refusal::{Refusal, Result};
use crate::sql::Sql;

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<bool> {
    let Some(name) = reader_in(planner, &planner.piece(planner.text.whole()))? else {
        return Ok(false);
    };
    let query = &planner.model[STATEMENT];
    let is_plain = query.select().is_some_and(|select| select.locking_clause().is_empty());
    if !is_plain || planner.ending != Some(Ending::Statement) || query.is(Trait::Open) || query.outputs.is_empty() {
        return Err(reads_later(&name));
    }
    let span = planner.span(STATEMENT)?;
    let own = planner.piece(span.clone());
    let site = site_on_rows(planner, &own)?;
    let fragment = planner.add_fragment(
        Fragment::new(own, site, query.outputs.len(), Strategy::Pushed),
        &Needs::default(),
    )?;
    let final_query = select_from(planner.outputs(STATEMENT)?, fragment);
    planner.edits.replace(span, final_query);
    Ok(true)
}

/// Who answers a query on the rows of fragments. If the query calls a function that reads tables, `main` answers it together
/// with its other fragments.
pub(crate) fn site_on_rows(planner: &Planner<'_, '_>, query: &Sql) -> Result<Site> {
    let Some(name) = reader_in(planner, query)? else {
        return Ok(Site::Session);
    };
    match has_node(
        query,
        |node| matches!(node, Node::FuncCall(call) if planner.is_volatile(call)),
    )? {
        true => Err(reads_later(&name)),
        false => Ok(Site::Main),
    }
}

/// A function in this piece that reads tables by the snapshot of its statement. A volatile one takes its own on one server too.
fn reader_in(planner: &Planner<'_, '_>, piece: &Sql) -> Result<Option<String>> {
    let has_read = planner.fragments.iter().any(|fragment| fragment.site != Site::Session);
    let reads =
        |call: &&FuncCall| planner.placer.tables.calls.contains_key(function_name(call)) && !planner.is_volatile(call);
    for name in calls(planner.model[STATEMENT].node).filter(reads).map(function_name) {
        let is_wanted = |node: Node<'_>| matches!(node, Node::FuncCall(call) if function_name(call) == name);
        if planner.settings.reading != Reading::Isolated && has_read && has_node(piece, is_wanted)? {
            return Ok(Some(name.to_owned()));
        }
    }
    Ok(None)
}

fn reads_later(function: &str) -> Refusal {
    let what = format!("{function}() would read its tables at a later moment than the statement reads the cells");
    Refusal::new(what).hint("Write its query into the statement, or run that under REPEATABLE READ.")
}
