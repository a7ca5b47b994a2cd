//! What `verify` answers.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::value::RawValue;
use synapse_engine_context::messages::Digest;
use synapse_engine_identity::NodeId;

use super::plan::TablePlan;

/// The whole answer to `GET /v1/verify`.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Verdict {
    /// Whether nothing differs.
    pub equal: bool,
    /// The verdict on each table.
    pub tables: Vec<Box<RawValue>>,
    /// What only one server has, in words. It is missing if there is nothing, and when tables are named.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(default)]
    pub unreplicated: Vec<String>,
}

/// The verdict on one table.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TableVerdict {
    pub table: String,
    /// The number of rows that each node had when it was first read.
    pub rows: BTreeMap<NodeId, u64>,
    pub equal: bool,
    pub(crate) differences_total: u64,
    pub(crate) differences: Vec<Difference>,
    /// Nodes that do not have the table, or do not replicate it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) missing_on: Vec<NodeId>,
    /// Columns that some nodes do not have. They are not compared.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) columns_missing: BTreeMap<String, Vec<NodeId>>,
}

/// One row that differs. In a table without a key, the key is the whole row, and each node's value is how often it has
/// that row.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Difference {
    pub key: Box<RawValue>,
    pub columns: Vec<String>,
    pub nodes: BTreeMap<NodeId, Option<BTreeMap<String, Box<RawValue>>>>,
}

impl TableVerdict {
    pub(crate) fn new(plan: &TablePlan) -> Self {
        TableVerdict {
            table: plan.name.clone(),
            rows: BTreeMap::new(),
            equal: false,
            differences_total: 0,
            differences: Vec::new(),
            missing_on: plan.missing_on.clone(),
            columns_missing: plan.columns_missing.clone(),
        }
    }

    pub(crate) fn count_rows(&mut self, nodes: &[NodeId], digests: &[BTreeMap<u32, Digest>]) {
        let count = |digests: &BTreeMap<u32, Digest>| digests.values().map(|digest| digest.rows).sum();
        self.rows = nodes.iter().copied().zip(digests.iter().map(count)).collect();
    }

    /// Sets whether the table is equal, once everything has been compared.
    pub(crate) fn conclude(&mut self) {
        self.equal = self.differences_total == 0 && self.missing_on.is_empty() && self.columns_missing.is_empty();
    }
}

#[cfg(test)]
mod tests;
