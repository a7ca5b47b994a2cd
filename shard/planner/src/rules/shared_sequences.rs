//! If `main` lends the numbers of sequences, `nextval` and `setval` become the functions that know of that.

use pg_raw_parse::Node;
use synapse_shard_sql::Redirects;
use synapse_shard_sql::tree::{function_name, nodes, offset};

use crate::model::STATEMENT;
use crate::planner::Planner;
use crate::refusal::{Refusal, Result};

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<bool> {
    let mut has_call = false;
    for node in nodes(planner.model[STATEMENT].node, |_| true) {
        if let (Node::FuncCall(call), Redirects::DRAWS | Redirects::SETS) = (node, Redirects::of(node))
            && planner.placer.tables.loans.is_some()
        {
            let mut words = planner.text.pieces_at(offset(call.location));
            let name = words
                .nth(2 * (call.funcname().len() - 1))
                .ok_or_else(Refusal::spelling)?;
            let own = format!("synapse.{}", function_name(call));
            planner.edits.replace(offset(call.location)..name.end, own);
            has_call = true;
        }
    }
    Ok(has_call)
}
