//! The planner's rules, in the order in which it tries them. Each has a file of its name.
//!
//! Rules for statements run once. They call [`plan_query`] for the queries within, from the top down.

mod combined_read;
mod found_rows;
pub(crate) mod gather_relations;
mod insert_select;
mod locking_read;
mod locking_subqueries;
mod merge;
mod note_snapshot;
mod one_cell_write;
mod one_clock;
mod partial_aggregates;
mod shared_sequences;
mod sizes;
mod spread_read;
pub(crate) mod stable_functions;
mod update_delete;
mod whole_query;

use crate::model::{QueryId, Trait};
use crate::plan::{Depth, Ending};
use crate::planner::Planner;
use crate::refusal::{Refusal, Result};

/// The name of each rule, and what it does.
pub(crate) const RULES: [(&str, Rule); 17] = [
    // Before any piece is taken from the text.
    ("one_clock", Rule::Rewrite(one_clock::apply)),
    ("shared_sequences", Rule::Rewrite(shared_sequences::apply)),
    ("sizes", Rule::Rewrite(sizes::apply)),
    // Before any other query is planned.
    ("locking_subqueries", Rule::Rewrite(locking_subqueries::apply)),
    // Reads, from the cheapest plan to the most general one.
    ("spread_read", Rule::Statement(spread_read::apply)),
    ("locking_read", Rule::Statement(locking_read::apply)),
    ("combined_read", Rule::Statement(combined_read::apply)),
    // Writes. After the first, the target is sharded.
    ("one_cell_write", Rule::Statement(one_cell_write::apply)),
    ("insert_select", Rule::Statement(insert_select::apply)),
    ("merge", Rule::Statement(merge::apply)),
    ("update_delete", Rule::Statement(update_delete::apply)),
    // Each query that reads a table, from the fewest rows that travel to the most.
    ("whole_query", Rule::Pushdown(whole_query::apply)),
    ("partial_aggregates", Rule::Pushdown(partial_aggregates::apply)),
    ("gather_relations", Rule::Fallback(gather_relations::apply)),
    // The law "one moment", once the fragments are known.
    ("found_rows", Rule::Rewrite(found_rows::apply)),
    ("stable_functions", Rule::Rewrite(stable_functions::apply)),
    ("note_snapshot", Rule::Rewrite(note_snapshot::apply)),
];

/// When a rule runs. Its error refuses the statement, unless it is a pushdown.
pub(crate) enum Rule {
    /// Edits any statement. Returns whether it has.
    Rewrite(fn(&mut Planner<'_, '_>) -> Result<bool>),
    /// Plans a kind of statement. The first rule that returns an ending has taken it.
    Statement(fn(&mut Planner<'_, '_>) -> Result<Option<Ending>>),
    /// Has the cells do the work of a query. One that fails leaves no edit and no fragment, and the next is tried.
    Pushdown(fn(&mut Planner<'_, '_>, QueryId) -> Result<Pushed>),
    /// Plans a query that no pushdown has taken.
    Fallback(fn(&mut Planner<'_, '_>, QueryId) -> Result<()>),
}

/// How much of a query a pushdown has moved into a fragment.
pub(crate) enum Pushed {
    /// The rule is for other queries.
    Nothing,
    /// The query's `FROM`. The other clauses may still have subqueries.
    Relations,
    All,
}

pub(crate) fn plan_statement(planner: &mut Planner<'_, '_>) -> Result<Ending> {
    for (name, rule) in &RULES {
        let has_applied = match rule {
            Rule::Rewrite(apply) => apply(planner)?,
            Rule::Statement(apply) if planner.ending.is_none() => {
                planner.ending = apply(planner)?;
                planner.ending.is_some()
            }
            Rule::Statement(_) | Rule::Pushdown(_) | Rule::Fallback(_) => false,
        };
        if has_applied {
            planner.done.rules.insert(name);
        }
    }
    planner.ending.ok_or_else(Refusal::spelling)
}

/// Afterwards the query reads no table.
pub(crate) fn plan_query(planner: &mut Planner<'_, '_>, id: QueryId) -> Result<()> {
    let query = &planner.model[id];
    if planner.done.fed.contains_key(&id) {
        return Ok(());
    } else if !query.is(Trait::Reads) {
        planner.done.ctes.extend(&query.outer_ctes);
        return Ok(());
    }
    let may_push = planner.settings.depth == Depth::Best && (!query.items.is_empty() || !query.arms.is_empty());
    let mut reason = None;
    for (name, rule) in &RULES {
        match rule {
            Rule::Pushdown(apply) if may_push => match planner.attempt(|planner| apply(planner, id)) {
                Ok(Pushed::Nothing) => continue,
                Ok(Pushed::Relations) => planner.below(id, &[])?,
                Ok(Pushed::All) => {}
                Err(refusal) => {
                    reason = Some(refusal.what);
                    continue;
                }
            },
            Rule::Fallback(apply) => {
                planner.reasons.extend(reason.filter(|_| !query.items.is_empty()));
                apply(planner, id)?;
            }
            Rule::Pushdown(_) | Rule::Rewrite(_) | Rule::Statement(_) => continue,
        }
        planner.done.rules.insert(name);
        break;
    }
    Ok(())
}
