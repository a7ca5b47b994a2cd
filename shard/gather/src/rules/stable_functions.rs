//! The law **one moment**, for functions. The final query has a later snapshot than the fragments, so it must call no function that
//! reads tables. A read that does becomes a last fragment, and a write is refused.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::FuncCall;
use synapse_shard_cut::tree::{function_name, nodes};

use crate::model::{STATEMENT, Trait};
use crate::place::{Needs, Site};
use crate::plan::{Ending, Part, Reading, Way};
use crate::planner::{Planner, has_node};
use crate::refusal::{Refusal, Result};
use crate::sql::{Bit, Sql, sql};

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
    let part = planner.add_part(
        Part::new(own, site, query.outputs.len(), Way::Pushed),
        &Needs::default(),
    )?;
    let rest = sql![
        "SELECT ",
        planner.outputs(STATEMENT)?,
        " FROM ",
        Bit::Rows(part, None),
        " AS synapse_rows"
    ];
    planner.edits.replace(span, rest);
    Ok(true)
}

/// Who answers a query on the rows of parts. With a function that reads tables that is `main`, in the statement of its other parts.
pub(crate) fn site_on_rows(planner: &Planner<'_, '_>, query: &Sql) -> Result<Site> {
    let Some(name) = reader_in(planner, query)? else {
        return Ok(Site::Rest);
    };
    match has_node(query, |it| matches!(it, Node::FuncCall(it) if planner.is_volatile(it)))? {
        true => Err(reads_later(&name)),
        false => Ok(Site::Main),
    }
}

/// A function in this piece that reads tables by the snapshot of its statement. A volatile one takes its own on one server too.
fn reader_in(planner: &Planner<'_, '_>, piece: &Sql) -> Result<Option<String>> {
    let has_read = planner.parts.iter().any(|it| it.site != Site::Rest);
    let calls = nodes(planner.model[STATEMENT].node, |_| true).filter_map(|it| <&FuncCall>::try_from(it).ok());
    let reads =
        |it: &&FuncCall| planner.placer.tables.calls.contains_key(function_name(it)) && !planner.is_volatile(it);
    for name in calls.filter(reads).map(function_name) {
        let is_it = |it: Node<'_>| matches!(it, Node::FuncCall(it) if function_name(it) == name);
        if planner.settings.reading != Reading::Isolated && has_read && has_node(piece, is_it)? {
            return Ok(Some(name.to_owned()));
        }
    }
    Ok(None)
}

fn reads_later(function: &str) -> Refusal {
    let what = format!("{function}() would read its tables at a later moment than the statement reads the cells");
    Refusal::new(what).hint("Write its query into the statement, or run that under REPEATABLE READ.")
}
