//! Keys that are equal but have different text, such as `1.0` and `1.00`. The comparison works on text, so it reports
//! two rows, each missing on one side. Deleting one of them would delete the other too.

use std::sync::Arc;

use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Act, Answer, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_plan::KeyClass;

use super::decide::Decision;
use crate::verify::plan::TablePlan;

/// Drops deletes of rows that the source has under an equal key. These rows become equal when the source sends its own.
pub(super) async fn leave_out(
    shared: &Arc<Shared>,
    plan: &TablePlan,
    source: NodeId,
    decisions: Vec<Decision>,
) -> Result<Vec<Decision>, AskError> {
    if text_tells(shared, plan) {
        return Ok(decisions);
    }
    let mut kept = Vec::with_capacity(decisions.len());
    for decision in decisions {
        if decision.act == Act::Send || !has_equal(shared, plan, source, &decision).await? {
            kept.push(decision);
        }
    }
    Ok(kept)
}

/// Whether equal keys of this table always have equal text.
fn text_tells(shared: &Shared, plan: &TablePlan) -> bool {
    let part = &plan.part;
    let directory = shared.directory();
    let (Some(table), Some(listed)) = (
        directory.get(&part.schema, &part.table),
        directory.catalog.find(&part.schema, &part.table),
    ) else {
        return false;
    };
    part.key.iter().all(|name| {
        let exact = table
            .column(name)
            .is_some_and(|id| table.at(id).class == KeyClass::Exact);
        exact && listed.column(name).is_some_and(|column| column.deterministic)
    })
}

async fn has_equal(
    shared: &Arc<Shared>,
    plan: &TablePlan,
    source: NodeId,
    decision: &Decision,
) -> Result<bool, AskError> {
    let part = &plan.part;
    let texts = decision.key.iter().map(|text| text.clone().into_bytes());
    let request = Request::RowTexts {
        schema: part.schema.clone(),
        table: part.table.clone(),
        key: part.key.iter().cloned().zip(texts).collect(),
        columns: Vec::new(),
        known: None,
    };
    let Answer::RowTexts(found) = ask_one(shared, source, request).await? else {
        return Err(AskError::unexpected_answer(source));
    };
    Ok(found.is_some())
}
