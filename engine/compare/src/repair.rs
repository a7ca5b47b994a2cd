//! `repair`: makes rows equal that differ. The right row is that of a named node, or the one that the conflict policy
//! chooses.
//!
//! Each repair is an ordinary transaction of one node, without replication origin or marker. Capture stamps it and
//! ships it to all peers. A concurrent write on another node conflicts with it as with any other write.
//!
//! * If the source has the row, the source writes it again unchanged. It uses an UPDATE, not a DELETE and an INSERT: an
//!   application that waits for the row's lock would find the row gone, and its write would be lost without an error
//!   (READ COMMITTED).
//! * If the source does not have the row, a node that has it deletes it. The source cannot do that. It would have to
//!   insert the row and delete it again. Peers see no change in that, neither in one transaction nor in two that a peer
//!   merges, and the source's applications would see a row that they had deleted.

mod decide;
mod equal_keys;
mod execute;
mod job;
mod outcome;
mod overwritten;
mod policy;
mod record;
mod statement;
mod within;
mod written;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use serde::Serialize;
use synapse_engine_context::error::AskError;
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;

use crate::verify::tell::Tell;
use crate::verify::{self, LISTED_MAX, VerifyError};
pub use execute::execute;
use job::Job;
pub use written::written;

/// How the right row is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum By {
    /// This node's rows are right. Rows that it does not have are deleted elsewhere.
    Node(NodeId),
    /// Row by row, as the table's conflict policy would decide.
    Policy,
}

/// Whether rows may be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    /// Yes.
    Given,
    /// Not yet: the repair reports what it would do and writes nothing.
    Missing,
}

/// What is to be repaired, and how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RepairRequest {
    /// What is compared.
    pub compare: verify::VerifyRequest,
    /// Whose rows are right.
    pub by: By,
    /// Whether anything is written.
    pub consent: Consent,
}

/// The result of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Repaired {
    /// Whether all that was compared is equal now.
    pub equal: bool,
    /// Whether the repair was allowed to write.
    pub confirmed: bool,
}

/// Why a repair failed.
#[derive(Debug, thiserror::Error)]
pub enum RepairError {
    /// The comparison failed.
    #[error(transparent)]
    Verify(#[from] VerifyError),
    /// The source is not a node of this cluster.
    #[error("no node of this cluster is called {node}")]
    UnknownNode {
        /// The name in the request.
        node: NodeId,
    },
    /// A table that was named cannot be repaired.
    #[error("{table} cannot be repaired: {why}")]
    Refused {
        /// The table.
        table: String,
        /// In words.
        why: String,
        /// What helps.
        hint: &'static str,
    },
    /// A repairing transaction failed.
    #[error("{node} could not repair {count} rows of {table} ({keys}): {why}")]
    Rows {
        /// The node that ran the transaction.
        node: NodeId,
        /// The table.
        table: String,
        /// How many rows the transaction had.
        count: usize,
        /// The first keys of the transaction.
        keys: String,
        /// The error that the node reported.
        why: String,
    },
}

impl From<AskError> for RepairError {
    fn from(error: AskError) -> Self {
        RepairError::Verify(VerifyError::Ask(error))
    }
}

/// Compares the requested tables, and repairs rows that differ if [`Consent::Given`].
pub fn repair<'a>(
    shared: &'a Arc<Shared>,
    wanted: &'a RepairRequest,
    tell: &'a Tell,
) -> BoxFuture<'a, Result<Repaired, RepairError>> {
    Box::pin(async move {
        let plans = verify::plans(shared, &wanted.compare).await?;
        if let By::Node(node) = wanted.by
            && !shared.nodes().contains(&node)
        {
            return Err(RepairError::UnknownNode { node });
        }
        let named = !wanted.compare.tables.is_empty();
        if let Some((table, refusal)) = plans.iter().find_map(|plan| Some((&plan.name, decide::refusal(plan)?)))
            && named
        {
            return Err(RepairError::Refused {
                table: table.clone(),
                why: refusal.why,
                hint: refusal.hint,
            });
        }
        let (mut equal, mut to_list) = (true, LISTED_MAX);
        for (at, plan) in plans.iter().enumerate() {
            let tell = tell.of_table(&plan.name, at + 1, plans.len());
            let job = Job {
                shared,
                plan,
                wanted,
                tell: &tell,
            };
            let outcome = job.table(to_list).await?;
            to_list = to_list.saturating_sub(outcome.rows.len());
            equal &= outcome.equal;
            tell.done(&outcome).await;
        }
        Ok(Repaired {
            equal,
            confirmed: wanted.consent == Consent::Given,
        })
    })
}
