//! The entry of a row in `synapse.repair_log`.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use synapse_engine_context::messages::{RowKey, RowValues, TablePart};
use synapse_engine_identity::NodeId;

/// One log entry, as JSON text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Record {
    pub(super) key: String,
    /// The row on each node before the repair; null where the node had none.
    pub(super) before: String,
    /// The row that all nodes get; `None` when it is deleted.
    pub(super) after: Option<String>,
}

/// Makes the log entry of a row from each node's values. `after` is the row after the repair.
pub(super) fn record(
    part: &TablePart,
    key: &RowKey,
    before: &[(NodeId, Option<&RowValues>)],
    after: Option<&RowValues>,
) -> Record {
    let shown = before.iter().find_map(|(_, row)| row.map(|row| row.key_json.clone()));
    let nodes: BTreeMap<NodeId, Option<Box<RawValue>>> = before
        .iter()
        .map(|(node, row)| (*node, row.map(|row| raw(&json(part, row)))))
        .collect();
    Record {
        key: shown.unwrap_or_else(|| of_text(part, key)),
        before: text(&nodes),
        after: after.map(|row| json(part, row)),
    }
}

/// A row as a JSON object.
fn json(part: &TablePart, row: &RowValues) -> String {
    let values = row.columns.iter().map(|value| raw(value));
    text(&part.columns.iter().zip(values).collect::<BTreeMap<_, _>>())
}

fn of_text(part: &TablePart, key: &RowKey) -> String {
    text(&part.key.iter().zip(key).collect::<BTreeMap<_, _>>())
}

fn text(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("maps by text are JSON")
}

/// Keeps JSON as the server wrote it, so that numbers lose no digit. JSON that a `json` column accepts but `jsonb` does
/// not (`\u0000`, half of a surrogate pair, numbers out of range) is stored as a string.
fn raw(json: &str) -> Box<RawValue> {
    let fits = !json.contains("\\u0000") && serde_json::from_str::<serde_json::Value>(json).is_ok();
    let json = match fits {
        true => json.to_owned(),
        false => serde_json::Value::from(json).to_string(),
    };
    RawValue::from_string(json).expect("it was parsed, or is a JSON string")
}

#[cfg(test)]
mod tests;
