//! A prepared transaction stays on its server when the writer changes. Its client must not be told that it does not exist.

use std::sync::{Arc, Weak};

use synapse_engine_identity::{CellName, NodeId};
use synapse_shard_relay::{FindPrepared, Problem};

use crate::node_pools::NodePools;
use crate::{Endpoint, lock};

/// The nodes besides the one of a server connection.
#[derive(derive_more::Debug)]
#[debug("the nodes besides {besides}")]
pub(crate) struct OtherNodes {
    endpoint: Weak<Endpoint>,
    cell: CellName,
    besides: NodeId,
}

impl OtherNodes {
    pub(crate) fn of(endpoint: &Arc<Endpoint>, besides: &NodePools) -> Box<dyn FindPrepared> {
        let endpoint = Arc::downgrade(endpoint);
        let (cell, besides) = (besides.cell, besides.origin.node);
        Box::new(OtherNodes {
            endpoint,
            cell,
            besides,
        })
    }
}

impl FindPrepared for OtherNodes {
    fn find(&self, message: &str) -> Option<Problem> {
        let endpoint = self.endpoint.upgrade()?;
        let others = lock(&endpoint.cells).of(self.cell).prepared_besides(self.besides);
        let has_it = |names: &Vec<String>| names.iter().any(|name| is_quoted_in(message, name));
        let finish = "A prepared transaction stays on the server that was the writer.";
        if let Some((node, _)) = others.iter().find(|(_, names)| names.as_ref().is_some_and(has_it)) {
            let problem = Problem::new(
                "55000",
                format!("the prepared transaction is on {node}, which is not the writer"),
            );
            return Some(problem.detail(finish).hint(&format!(
                "Run this statement on the server of {node} itself, or after `synapsectl writer move --to {node}`."
            )));
        }
        let (node, _) = others.iter().find(|(_, names)| names.is_none())?;
        let what = format!("the prepared transaction is not on the writer, and {node} cannot tell whether it is there");
        Some(Problem::new("57P03", what).detail(finish).hint(&format!(
            "Try again when {node} is back, or look into pg_prepared_xacts on its server."
        )))
    }
}

/// The server's languages use different quotation marks, and French puts a space within them.
fn is_quoted_in(message: &str, name: &str) -> bool {
    let marks = [
        ("\"", "\""),
        ("»", "«"),
        ("«", "»"),
        ("« ", " »"),
        ("„", "”"),
        ("“", "”"),
    ];
    marks
        .iter()
        .any(|(open, close)| message.contains(&format!("{open}{name}{close}")))
}
