//! `verify`: compares the rows of all nodes. It reports no false difference while applications write.
//!
//! Each node computes digests of its rows by buckets of keys. Buckets that differ are compared key by key. Keys that
//! differ are read again until the rows are equal, or until each node has applied what the others had committed and the
//! rows have not changed in between.

pub mod collect;
pub mod compare;
mod comparing;
mod difference;
pub(crate) mod plan;
pub mod read;
pub(crate) mod recheck_differences;
pub mod statement;
pub mod tell;
mod verdict;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::future::try_join_all;
use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Answer, Request};
use synapse_engine_context::shared::Shared;
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;

use crate::wait::wait;
pub(crate) use comparing::Comparing;
use plan::{Shapes, TablePlan};
use tell::Tell;
use verdict::TableVerdict;
pub use verdict::Verdict;

/// The number of buckets for a table's keys. Even a table of a billion rows has only some ten thousand keys in each.
const BUCKETS: u32 = 1 << 14;
/// How many differences are listed with their values, over all tables together.
pub(crate) const LISTED_MAX: usize = 100;
/// How long a schema change gets to reach all nodes, before their tables are read again.
const SCHEMA_CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Which tables to compare.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VerifyRequest {
    /// Table names, with or without schema. An empty list means every table.
    pub tables: Vec<String>,
    /// Start after this table, in the order in which tables are compared. It is where an earlier run stopped.
    pub after: Option<String>,
}

/// Why a comparison failed.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// A node did not answer.
    #[error(transparent)]
    Ask(#[from] AskError),
    /// A configured peer has no link.
    #[error("{linked} of {configured} configured peers are linked")]
    Missing {
        /// Peers with a link.
        linked: usize,
        /// Peers in the configuration.
        configured: usize,
    },
    /// No node has the table.
    #[error("no node has a replicated table {table}")]
    UnknownTable {
        /// The name in the request.
        table: String,
    },
    /// Rows kept changing, or were not applied everywhere, until the time was over.
    #[error("cannot tell whether {rows} rows of {table} differ: {why}")]
    Unsettled {
        /// The table.
        table: String,
        /// How many.
        rows: usize,
        /// Why they could not be settled.
        why: String,
    },
}

/// Compares the requested tables and reports a verdict on each. Returns whether all are equal.
pub fn verify<'a>(
    shared: &'a Arc<Shared>,
    wanted: &'a VerifyRequest,
    tell: &'a Tell,
) -> BoxFuture<'a, Result<bool, VerifyError>> {
    Box::pin(async move {
        let plans = plans(shared, wanted).await?;
        let (mut equal, mut to_list) = (true, LISTED_MAX);
        for (at, plan) in plans.iter().enumerate() {
            let tell = tell.of_table(&plan.name, at + 1, plans.len());
            let verdict = match table(shared, plan, to_list, &tell).await {
                // The table may have been dropped or altered since the plan was made.
                Err(VerifyError::Ask(AskError::Failed { .. })) => match plan_again(shared, plan, wanted).await? {
                    Some(plan) => table(shared, &plan, to_list, &tell).await?,
                    None => continue,
                },
                verdict => verdict?,
            };
            to_list = to_list.saturating_sub(verdict.differences.len());
            equal &= verdict.equal;
            tell.done(&verdict).await;
        }
        Ok(equal)
    })
}

/// Plans the comparison of each requested table. Every configured peer must be linked.
pub(crate) async fn plans(shared: &Arc<Shared>, wanted: &VerifyRequest) -> Result<Vec<TablePlan>, VerifyError> {
    let linked = shared.peers().values().filter(|peer| peer.link.is_some()).count();
    let configured = shared.peers_expected();
    if linked < configured {
        return Err(VerifyError::Missing { linked, configured });
    }
    let shapes = try_join_all(shared.nodes().into_iter().map(|node| shapes(shared, node))).await?;
    plan::plans(&shapes, wanted)
}

/// `None` if no node has the table any more. That is an error if the request names it.
async fn plan_again(
    shared: &Arc<Shared>,
    old: &TablePlan,
    wanted: &VerifyRequest,
) -> Result<Option<TablePlan>, VerifyError> {
    // A node that lacks the change after this shows as a difference.
    wait(shared, SCHEMA_CHANGE_TIMEOUT).await;
    let wanted = VerifyRequest {
        after: None,
        ..wanted.clone()
    };
    Ok(plans(shared, &wanted)
        .await?
        .into_iter()
        .find(|plan| plan.name == old.name))
}

async fn shapes(shared: &Arc<Shared>, node: NodeId) -> Result<Shapes, AskError> {
    let Answer::Tables(tables) = ask_one(shared, node, Request::Tables).await? else {
        return Err(AskError::unexpected_answer(node));
    };
    Ok(Shapes { node, tables })
}

/// Compares one table.
async fn table(
    shared: &Arc<Shared>,
    plan: &TablePlan,
    to_list: usize,
    tell: &Tell,
) -> Result<TableVerdict, VerifyError> {
    let mut verdict = TableVerdict::new(plan);
    let mut comparing = Comparing::begin(shared, plan, tell).await?;
    verdict.count_rows(&plan.nodes, comparing.digests());
    while let Some(different) = comparing.next().await? {
        verdict.differences_total += different.len() as u64;
        let room = to_list.saturating_sub(verdict.differences.len());
        let listed: Vec<_> = different.into_iter().take(room).collect();
        verdict
            .differences
            .extend(difference::list(shared, plan, listed).await?);
    }
    verdict.conclude();
    Ok(verdict)
}
