//! Differences between rows, as they are shown to the operator.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::try_join_all;
use serde_json::value::RawValue;
use synapse_engine_context::messages::{RowKey, RowValues};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;

use super::VerifyError;
use super::collect;
use super::compare::Readings;
use super::plan::TablePlan;
use super::read::summary;
use super::verdict::Difference;

/// Values with more bytes of JSON than this are shown by their length and digest.
const SHOWN_MAX: usize = 4096;

/// Reads the values of rows that differ from every node.
pub(super) async fn list(
    shared: &Arc<Shared>,
    plan: &TablePlan,
    rows: Vec<(RowKey, Readings)>,
) -> Result<Vec<Difference>, VerifyError> {
    if rows.is_empty() {
        return Ok(Vec::new());
    }
    let keys: Vec<RowKey> = rows.iter().map(|(key, _)| key.clone()).collect();
    let values = plan
        .nodes
        .iter()
        .map(|node| collect::values(shared, *node, &plan.part, &keys));
    let values = try_join_all(values).await?;
    Ok(rows
        .into_iter()
        .map(|(key, readings)| show(plan, &key, &readings, &values))
        .collect())
}

fn show(plan: &TablePlan, key: &RowKey, readings: &Readings, nodes: &[BTreeMap<RowKey, RowValues>]) -> Difference {
    let found: Vec<Option<&RowValues>> = nodes.iter().map(|values| values.get(key)).collect();
    let shown = found.iter().flatten().next().map(|row| raw(&row.key_json));
    let shown = shown.unwrap_or_else(|| key_of_text(plan, key));
    if plan.part.key.is_empty() {
        return Difference {
            key: shown,
            columns: Vec::new(),
            nodes: counts(&plan.nodes, readings),
        };
    }
    let differing = differing(plan, &found);
    let of_node = |row: &RowValues| {
        let values = differing
            .iter()
            .filter_map(|at| Some((plan.part.columns[*at].clone(), value(row, *at)?)));
        values.collect()
    };
    let nodes = plan
        .nodes
        .iter()
        .copied()
        .zip(found.iter().map(|row| row.map(of_node)))
        .collect();
    Difference {
        key: shown,
        columns: differing.iter().map(|at| plan.part.columns[*at].clone()).collect(),
        nodes,
    }
}

/// The columns in which the nodes' rows differ. If a node does not have the row, these are all columns outside the key.
fn differing(plan: &TablePlan, found: &[Option<&RowValues>]) -> BTreeSet<usize> {
    let part = &plan.part;
    let missing = found.iter().any(Option::is_none);
    let differs = |at: usize| {
        let digests: BTreeSet<Option<&String>> = found.iter().flatten().map(|row| row.digests.get(at)).collect();
        digests.len() > 1
    };
    (0..part.columns.len())
        .filter(|at| differs(*at) || missing && !part.key.contains(&part.columns[*at]))
        .collect()
}

fn counts(nodes: &[NodeId], readings: &Readings) -> BTreeMap<NodeId, Option<BTreeMap<String, Box<RawValue>>>> {
    let count = |reading: &Option<synapse_engine_context::messages::Digest>| {
        reading.map(|digest| BTreeMap::from([("count".to_owned(), raw(&digest.rows.to_string()))]))
    };
    nodes.iter().copied().zip(readings.iter().map(count)).collect()
}

/// The key of a row that has been deleted since it was compared.
fn key_of_text(plan: &TablePlan, key: &RowKey) -> Box<RawValue> {
    let named: BTreeMap<&String, &String> = plan.part.key.iter().zip(key).collect();
    raw(&serde_json::to_string(&named).expect("a map of text is JSON"))
}

/// A column of a node's row.
fn value(row: &RowValues, at: usize) -> Option<Box<RawValue>> {
    let (json, digest) = (row.columns.get(at)?, row.digests.get(at)?);
    Some(match json.len() <= SHOWN_MAX {
        true => raw(json),
        false => raw(&summary(json, digest)),
    })
}

/// Keeps JSON as the server wrote it, so that numbers lose no digit.
fn raw(json: &str) -> Box<RawValue> {
    if json.len() <= SHOWN_MAX
        && let Ok(value) = RawValue::from_string(json.to_owned())
    {
        return value;
    }
    let text = serde_json::Value::from(format!("({} bytes)", json.len())).to_string();
    RawValue::from_string(text).expect("a JSON string is JSON")
}

#[cfg(test)]
mod tests;
