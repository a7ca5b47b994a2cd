//! How a cell other than `main` begins. The law: **one node takes the schema of `main`, and the others copy that node.**
//!
//! It is the member with the least name. A node says that it takes the schema before it looks at the members for the last
//! time, and a new member asks the earlier ones only when they know of it. So of two such nodes one sees the other.

use std::sync::Arc;

use synapse_engine_context::error::Error;
use synapse_engine_context::messages::MemberStatus;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::state::Join;
use synapse_engine_identity::NodeId;
use synapse_engine_membership::Membership;

use super::Step;
use crate::copy::{self, Schema};

/// Whether this is a node of such a cell, and an administrator has asked for the cluster's schema.
pub(super) async fn lacks_schema(shared: &Shared) -> Result<bool, Error> {
    Ok(!shared.cell().is_main() && Schema::of(&sql::connect(shared, "join").await?).await?.is_brought())
}

/// No member of this cell can give a copy.
pub(super) fn begin(
    shared: &Shared,
    membership: &Membership,
    others: &[(NodeId, MemberStatus)],
) -> Result<Step, Error> {
    if let Some(other) = awaited(shared.me.node, first_member(shared, membership), others) {
        return Ok(Step::Waits(format!(
            "waits for {other}, which begins the cell {}",
            shared.cell()
        )));
    }
    shared.change_state(|state| (state.slot_created, state.join) = (false, Join::TakingSchema))?;
    Ok(Step::Again)
}

pub(super) async fn take_schema(shared: &Arc<Shared>, membership: &Membership) -> Result<Step, Error> {
    if let Some(why) = membership.enter().await {
        return Ok(Step::Waits(why));
    }
    let mut client = sql::connect(shared, "join").await?;
    synapse_engine_setup::drop_slot(&client, &shared.server.slot).await?;
    if first_member(shared, membership) != shared.me.node && Schema::of(&client).await? == Schema::Wanted {
        let (from, born_empty) = (None, true);
        shared.change_state(|state| state.join = Join::New { from, born_empty })?;
        return Ok(Step::Again);
    }
    shared.server.enter(Phase::Copying);
    copy::take_schema(shared, membership, &mut client).await?;
    Ok(Step::Again)
}

fn first_member(shared: &Shared, membership: &Membership) -> NodeId {
    let agreed = membership.state().unwrap_or_default();
    let members = agreed.members(shared.cell()).origins();
    members.map(|member| member.node).fold(shared.me.node, Ord::min)
}

/// The node that `me` has to leave the beginning to.
fn awaited(me: NodeId, first: NodeId, others: &[(NodeId, MemberStatus)]) -> Option<NodeId> {
    let has_begun = |(_, status): &&(_, MemberStatus)| !matches!(status, MemberStatus::New { empty: true });
    let ahead = others.iter().find(has_begun).map(|(node, _)| *node);
    ahead.or(Some(first).filter(|first| *first != me))
}

#[cfg(test)]
mod tests;
