//! Decides which facts differ. No IO.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use synapse_engine_context::messages::{Among, Fact};
use synapse_engine_identity::NodeId;

/// Differences are listed until their text has about so many bytes. Further ones are counted.
const LISTED_BYTES_MAX: usize = 1 << 20;

/// Where the nodes differ.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Diff {
    /// Whether all nodes have answered, and nothing differs.
    pub equal: bool,
    /// The nodes that were compared, with the major versions of their servers.
    pub nodes: BTreeMap<NodeId, u16>,
    /// Why other nodes were not compared.
    pub unanswered: Vec<String>,
    /// How many objects were compared.
    pub objects: u64,
    /// How many differences there are, listed or not.
    pub differences_total: u64,
    /// The first of them.
    pub differences: Vec<Difference>,
    /// For each node, statements for psql that add what it lacks of the listed roles and of the database's grants and settings.
    pub statements: BTreeMap<NodeId, Vec<String>>,
}

/// One thing that is not the same everywhere.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// Kind and name, like `table public.orders`.
    pub object: String,
    /// Like `column total`. Empty for the object itself.
    pub part: String,
    /// What the nodes have, the most common first.
    pub variants: Vec<Variant>,
}

/// What some nodes have in common.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Variant {
    /// The nodes.
    pub nodes: Vec<NodeId>,
    /// Null where it is missing.
    pub definition: Option<String>,
}

/// Takes facts in order. The fact of an object itself comes before those of its parts.
#[derive(Default)]
pub(crate) struct Comparison {
    diff: Diff,
    listed_bytes: usize,
    /// The nodes that have the present object.
    holders: BTreeSet<NodeId>,
    /// Whether a fact of the present object has differed.
    differed: bool,
}

impl Comparison {
    pub(crate) fn new(nodes: BTreeMap<NodeId, u16>) -> Self {
        let diff = Diff {
            nodes,
            ..Diff::default()
        };
        Comparison {
            diff,
            ..Comparison::default()
        }
    }

    /// Compares what the nodes say about one part of one object. Nodes that say nothing lack it.
    pub(crate) fn add(&mut self, said: &BTreeMap<NodeId, Fact>) {
        let Some(fact) = said.values().next() else { return };
        if fact.part.is_empty() {
            self.diff.objects += 1;
            (self.holders, self.differed) = (said.keys().copied().collect(), false);
        }
        if fact.among == Among::OtherwiseEqual && self.differed {
            return;
        }
        self.note_statement(fact, said);
        for nodes in self.groups(fact).into_values() {
            let variants = variants(&nodes, said);
            if variants.len() > 1 {
                self.note_difference(fact, variants);
            }
        }
    }

    pub(crate) fn finish(mut self, unanswered: Vec<String>) -> Diff {
        for statements in self.diff.statements.values_mut() {
            // The others name these roles.
            statements.sort_by_key(|statement| !statement.starts_with("CREATE ROLE"));
        }
        Diff {
            equal: unanswered.is_empty() && self.diff.differences_total == 0,
            unanswered,
            ..self.diff
        }
    }

    /// The nodes that should agree on a fact. A missing table is one difference, not one for each column.
    fn groups(&self, fact: &Fact) -> BTreeMap<Option<u16>, Vec<NodeId>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (node, major) in &self.diff.nodes {
            if fact.part.is_empty() || self.holders.contains(node) {
                groups
                    .entry((fact.among == Among::SameMajor).then_some(*major))
                    .or_default()
                    .push(*node);
            }
        }
        groups
    }

    fn note_difference(&mut self, fact: &Fact, variants: Vec<Variant>) {
        self.differed = true;
        self.diff.differences_total += 1;
        if self.listed_bytes < LISTED_BYTES_MAX {
            let texts = variants
                .iter()
                .flat_map(|variant| &variant.definition)
                .chain([&fact.object, &fact.part]);
            self.listed_bytes += texts.map(String::len).sum::<usize>();
            self.diff.differences.push(Difference {
                object: fact.object.clone(),
                part: fact.part.clone(),
                variants,
            });
        }
    }

    /// Where nodes have different values, nothing says which is right, and there is no statement.
    fn note_statement(&mut self, fact: &Fact, said: &BTreeMap<NodeId, Fact>) {
        if let Some(statement) = &fact.statement
            && said.values().all(|other| other == fact)
            && self.listed_bytes < LISTED_BYTES_MAX
        {
            for node in self.diff.nodes.keys().filter(|node| !said.contains_key(node)) {
                self.listed_bytes += statement.len();
                self.diff
                    .statements
                    .entry(*node)
                    .or_default()
                    .push(format!("{statement};"));
            }
        }
    }
}

fn variants(nodes: &[NodeId], said: &BTreeMap<NodeId, Fact>) -> Vec<Variant> {
    let mut having = BTreeMap::<_, Vec<_>>::new();
    for node in nodes {
        having
            .entry(said.get(node).map(|fact| &fact.definition))
            .or_default()
            .push(*node);
    }
    let mut variants: Vec<Variant> = having
        .into_iter()
        .map(|(definition, nodes)| Variant {
            nodes,
            definition: definition.cloned(),
        })
        .collect();
    variants.sort_by_key(|variant| (std::cmp::Reverse(variant.nodes.len()), variant.nodes[0]));
    variants
}

#[cfg(test)]
mod tests;
