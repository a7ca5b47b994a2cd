//! All facts of one node at once, for a node of another cell: no stream leaves a cell.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, Fact};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_identity::NodeId;
use tokio::sync::mpsc;

use crate::compare::{Comparison, Diff};
use crate::describe::describe_server;

/// The schema and the roles of one node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// That node.
    pub node: NodeId,
    major: u16,
    facts: Vec<Fact>,
}

impl Snapshot {
    /// That of this node. Only objects count whose kind and name contain `filter`.
    ///
    /// # Errors
    /// When the server cannot be read.
    pub async fn take(shared: &Shared, filter: &str) -> Result<Self, Error> {
        Self::of(&sql::connect(shared, "schema").await?, shared.me.node, filter).await
    }

    /// That of a server which need not have a daemon. It changes the settings of the session.
    ///
    /// # Errors
    /// When the server cannot be read.
    pub async fn of(client: &tokio_postgres::Client, node: NodeId, filter: &str) -> Result<Self, Error> {
        let (sender, mut parts) = mpsc::channel(1);
        let mut it = Snapshot {
            node,
            major: 0,
            facts: Vec::new(),
        };
        let collected = async {
            while let Some(Answer::Schema { major, facts }) = parts.recv().await {
                it.major = major;
                it.facts
                    .extend(facts.into_iter().filter(|fact| fact.object.contains(filter)));
            }
        };
        let described = async move { describe_server(client, &sender).await };
        tokio::join!(described, collected).0.map(|()| it)
    }

    /// Where the two differ.
    #[must_use]
    pub fn compare(self, other: Snapshot) -> Diff {
        let mut comparison = Comparison::new([(self.node, self.major), (other.node, other.major)].into());
        let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
        for Snapshot { node, facts, .. } in [self, other] {
            for fact in facts {
                let said = all.entry((fact.object.clone(), fact.part.clone())).or_default();
                said.insert(node, fact);
            }
        }
        all.values().for_each(|said| comparison.add(said));
        comparison.finish(Vec::new())
    }
}

impl Diff {
    /// Adds the comparison of one of its nodes with a node of another cell.
    pub fn extend(&mut self, other: Diff) {
        self.equal &= other.equal;
        self.nodes.extend(other.nodes);
        self.unanswered.extend(other.unanswered);
        self.differences_total += other.differences_total;
        self.differences.extend(other.differences);
        for (node, statements) in other.statements {
            let known = self.statements.entry(node).or_default();
            let new = Vec::from_iter(statements.into_iter().filter(|it| !known.contains(it)));
            known.extend(new);
        }
    }
}
