//! What a repair reports about one table.

use std::collections::BTreeMap;

use serde::Serialize;
use synapse_engine_context::messages::{Act, TablePart};
use synapse_engine_identity::NodeId;

use super::Consent;
use super::decide::Decision;
use crate::verify::plan::TablePlan;

/// The result for one table.
#[derive(Debug, Serialize)]
pub(super) struct TableOutcome {
    pub(super) table: String,
    /// Whether all nodes hold the same rows now.
    pub(super) equal: bool,
    /// Rows that differed.
    pub(super) different: u64,
    /// For each node, how many of them it writes again.
    pub(super) sends: BTreeMap<NodeId, u64>,
    /// For each node, how many of them it deletes.
    pub(super) deletes: BTreeMap<NodeId, u64>,
    pub(super) repaired: u64,
    /// Rows that were skipped because they had been written since the comparison, or were locked.
    pub(super) left: u64,
    /// Rows that still differ.
    pub(super) remaining: u64,
    /// Why the table cannot be repaired.
    pub(super) refused: Option<String>,
    /// The first rows that differ, and how each is repaired.
    pub(super) rows: Vec<Planned>,
    /// Whether all nodes have the table, with the same columns.
    #[serde(skip)]
    same_shape: bool,
}

/// The planned repair of one row.
#[derive(Debug, Serialize)]
pub(super) struct Planned {
    /// The key's text by column.
    key: BTreeMap<String, String>,
    act: Act,
    node: NodeId,
}

impl TableOutcome {
    pub(super) fn new(plan: &TablePlan, refused: Option<String>) -> Self {
        TableOutcome {
            table: plan.name.clone(),
            equal: false,
            different: 0,
            sends: BTreeMap::new(),
            deletes: BTreeMap::new(),
            repaired: 0,
            left: 0,
            remaining: 0,
            refused,
            rows: Vec::new(),
            same_shape: plan.missing_on.is_empty() && plan.columns_missing.is_empty(),
        }
    }

    /// Adds the decisions on a piece with `different` differing rows. At most `to_list` rows are listed.
    pub(super) fn plan(&mut self, part: &TablePart, decisions: &[Decision], different: usize, to_list: usize) {
        self.different += different as u64;
        for decision in decisions {
            let counts = match decision.act {
                Act::Send => &mut self.sends,
                Act::Delete => &mut self.deletes,
            };
            *counts.entry(decision.node).or_default() += 1;
        }
        let room = to_list.saturating_sub(self.rows.len());
        self.rows.extend(decisions.iter().take(room).map(|decision| Planned {
            key: part.key.iter().cloned().zip(decision.key.iter().cloned()).collect(),
            act: decision.act,
            node: decision.node,
        }));
    }

    /// Sets the final result once all pieces are done.
    pub(super) fn conclude(&mut self, consent: Consent) {
        if consent == Consent::Missing || self.refused.is_some() {
            self.remaining = self.different;
        }
        self.equal = self.remaining == 0 && self.same_shape;
        if self.equal {
            // Nothing differed, so there was nothing to refuse.
            self.refused = None;
        }
    }
}
