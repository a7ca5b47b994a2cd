//! The transaction has begun at another time in each cell. So `now()` and its like become functions that give one time in all.
//!
//! These functions have the names of PostgreSQL's own, so the columns of a result keep theirs.

use pg_raw_parse::Node;
use pg_raw_parse::raw::SQLValueFunctionOp as Op;
use synapse_shard_sql::quoted;
use synapse_shard_sql::tree::{function_name, nodes};

use crate::model::STATEMENT;
use crate::planner::Planner;
use crate::refusal::Result;
use crate::resolve::output_name;

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<bool> {
    let mut has_clock = false;
    for node in nodes(planner.model[STATEMENT].node, |_| true) {
        let precision = match node {
            Node::FuncCall(call)
                if matches!(function_name(call), "now" | "transaction_timestamp")
                    && planner.placer.facts.function(function_name(call)).is_standard =>
            {
                None
            }
            Node::SQLValueFunction(function) => match function.op {
                Op::SVFOP_CURRENT_TIME_N => Some(("timetz", function.typmod)),
                Op::SVFOP_CURRENT_TIMESTAMP_N => Some(("timestamptz", function.typmod)),
                Op::SVFOP_LOCALTIME_N => Some(("time", function.typmod)),
                Op::SVFOP_LOCALTIMESTAMP_N => Some(("timestamp", function.typmod)),
                ..Op::SVFOP_CURRENT_ROLE => None,
                _ => continue,
            },
            _ => continue,
        };
        let call = format!(
            "synapse.{}()",
            quoted(&output_name(planner.model, node).unwrap_or_default())
        );
        let cast = precision.map(|(name, digits)| format!("CAST({call} AS pg_catalog.{name}({digits}))"));
        planner.replace(node, cast.unwrap_or(call))?;
        has_clock = true;
    }
    Ok(has_clock)
}
