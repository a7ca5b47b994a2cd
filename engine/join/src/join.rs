//! What happens before a node's first transaction: deciding which rows it begins with, and copying them.

mod decide;
mod empty;
mod finish_join;
mod lacking;
mod new_cell;
mod replace;
mod whole;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::joining::Progress;
use synapse_engine_context::messages::{Answer, MemberStatus, Request};
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::state::{Copies, Join};
use synapse_engine_context::tables::{self, exclusions};
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_membership::Membership;
use synapse_wal_retry::Schedule;
use synapse_wal_types::ErrorClass;

use crate::copy::{self, Schema};
use decide::{Decision, decide};
pub use empty::count_rows;
use empty::{Rows, rows};
pub use finish_join::finish_join;
pub use lacking::only_on;
pub use replace::{allow_writes, clear, refuse_writes, replace};

/// The pause between two rounds of questions to peers.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The first and the longest pause before a failed attempt is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(400);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// Returns when this node's own stream may be captured and peers' transactions may be applied. Every failure is
/// retried.
///
/// # Errors
/// [`Error::Stopping`] if the daemon is stopped first.
pub fn join<'a>(shared: &'a Arc<Shared>, membership: &'a Membership) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let mut rounds = Schedule::every(POLL_INTERVAL).until(&shared.shutdown);
        let mut retries = Schedule::doubling(RETRY_DELAY, RETRY_DELAY_MAX).until(&shared.shutdown);
        let mut said = String::new();
        while let Some(attempt) = shared.shutdown.run_until_cancelled(step(shared, membership)).await {
            let schedule = match attempt {
                Ok(Step::Joined) => {
                    shared.joining.follow();
                    shared.joining.change(|progress| *progress = Progress::default());
                    return Ok(());
                }
                Ok(Step::Again) => {
                    shared
                        .joining
                        .change(|progress| (progress.failures, progress.failure) = (0, None));
                    retries.reset();
                    continue;
                }
                Ok(Step::Waits(why)) => {
                    if why != said {
                        tracing::info!("{why}");
                        said.clone_from(&why);
                    }
                    shared.server.enter(Phase::Starting);
                    shared.joining.change(|progress| progress.waits = Some(why));
                    &mut rounds
                }
                Err(error) => {
                    failed(shared, &error);
                    &mut retries
                }
            };
            if !schedule.wait().await {
                break;
            }
        }
        Err(Error::Stopping)
    })
}

enum Step {
    Joined,
    Again,
    Waits(String),
}

async fn step(shared: &Arc<Shared>, membership: &Membership) -> Result<Step, Error> {
    match shared.state().join {
        Join::Joined { .. } => {
            let mut client = sql::connect(shared, "join").await?;
            // A replacement that was interrupted before it began has left the fence in place.
            synapse_engine_setup::lower_fence(&mut client).await?;
            if Schema::of(&client).await? != Schema::Outdated {
                client.batch_execute("SELECT synapse.begin_history()").await?;
            }
            Ok(Step::Joined)
        }
        Join::Passing(_) => Ok(Step::Joined),
        Join::Replacing { .. } => Err(Error::Refused("the rows to be replaced were not deleted".to_owned())),
        Join::New { from, .. } => begin(shared, membership, from).await,
        Join::Copying { from, .. } => {
            let linked = shared.is_linked(from);
            if let Some(why) = membership.enter().await {
                return Ok(Step::Waits(why));
            }
            // Only a member learns the address of a donor that its configuration does not name.
            if !linked {
                return Ok(Step::Waits(format!("waits for {from} to answer before it is copied")));
            }
            shared.server.enter(Phase::Copying);
            whole::ends(&sql::connect(shared, "join").await?).await?;
            copy::fill(shared, membership, from).await?;
            Ok(Step::Again)
        }
        Join::TakingSchema => new_cell::take_schema(shared, membership).await,
    }
}

fn failed(shared: &Shared, error: &Error) {
    if error.class() == ErrorClass::Transient {
        tracing::warn!(%error, "cannot join yet; retrying");
        if matches!(shared.server.phase(), Phase::Stopped(_)) {
            shared.server.enter(Phase::Starting);
        }
        shared.joining.change(|progress| {
            (progress.waits, progress.failure) = (Some(error.to_string()), Some(error.to_string()));
            progress.failures += 1;
        });
    } else {
        tracing::error!(%error, "this node cannot join until an operator fixes the cause");
        shared.server.enter(Phase::Stopped(error.to_string()));
    }
}

/// Asks every peer for its state, decides how this node begins, and does it.
async fn begin(shared: &Arc<Shared>, membership: &Membership, wanted: Option<NodeId>) -> Result<Step, Error> {
    let empty = look(shared).await?;
    // The configuration may name nodes that are gone. Once others have agreed on the members, these are waited for.
    if let Some(why) = unanswered(shared)
        && !shared.members_are_agreed()
        && !membership.is_begun_elsewhere().await
    {
        return Ok(Step::Waits(why));
    }
    if !shared.members_are_agreed() {
        membership.require_locale_of_cell().await?;
    }
    if let Some(why) = membership.enter().await {
        return Ok(Step::Waits(why));
    }
    if let Some(why) = unanswered(shared) {
        return Ok(Step::Waits(why));
    }
    let members = shared.members();
    let is_asked = |node: &NodeId| !shared.members_are_agreed() || members.get(*node).is_some();
    let names: Vec<NodeId> = shared.peers().keys().copied().filter(is_asked).collect();
    let mut others = Vec::new();
    for node in names {
        let Answer::MemberStatus(status) = ask_one(shared, node, Request::MemberStatus).await? else {
            return Err(Error::Refused(format!("{node} sent an answer of the wrong kind")));
        };
        let Some(status) = status else {
            return Ok(Step::Waits(format!(
                "waits for {node}, which is still connecting to PostgreSQL"
            )));
        };
        others.push((node, status));
    }
    if empty && wanted.is_none() {
        refuse_to_lack(shared, &others).await?;
    }
    let members = shared.members().count();
    let donor = others.iter().find(|(_, it)| matches!(it, MemberStatus::Joined { .. }));
    if let Some(from) = donor.map(|(node, _)| *node).filter(|_| wanted.is_none())
        && needs_copy(shared).await?
    {
        return fence(shared, from).await.map(|()| Step::Again);
    }
    if donor.is_none() && wanted.is_none() && new_cell::lacks_schema(shared).await? {
        return new_cell::begin(shared, membership, &others);
    }
    match decide(shared.me.node, empty, members, &others, wanted) {
        Decision::Wait { why } => Ok(Step::Waits(why)),
        Decision::Begin { whole } => {
            let whole_for = whole.then_some(members);
            // An interrupted attempt may have left the fence in place.
            synapse_engine_setup::lower_fence(&mut sql::connect(shared, "join").await?).await?;
            tracing::info!(whole, "joined with the data that this node had");
            shared.change_state(|state| state.join = Join::Joined { whole_for })?;
            Ok(Step::Again)
        }
        Decision::Copy { from } => {
            fence(shared, from).await?;
            Ok(Step::Again)
        }
        Decision::Refuse { other } => Err(both_hold(shared.me.node, other)),
    }
}

/// `node add` has checked that, but a node with a certificate of its own needs no token. A resync is not held up.
async fn refuse_to_lack(shared: &Arc<Shared>, others: &[(NodeId, MemberStatus)]) -> Result<(), Error> {
    let mut things = Vec::new();
    for (node, status) in others {
        if matches!(status, MemberStatus::Joined { .. }) {
            things.extend(only_on(shared, *node).await?);
        }
    }
    match things.join("; ") {
        things if things.is_empty() => Ok(()),
        things => Err(Error::Refused(format!("this node would lack something: {things}"))),
    }
}

/// No journal has what this database lacks, or has too much of.
async fn needs_copy(shared: &Shared) -> Result<bool, Error> {
    let client = sql::connect(shared, "join").await?;
    Ok(Schema::of(&client).await?.is_brought() || rows(shared, &client).await? == Rows::OfExtensions)
}

fn both_hold(me: NodeId, other: NodeId) -> Error {
    Error::Refused(format!(
        "{me} holds rows, and so does {other}, and the cluster cannot tell which are right: writes on {me} are not \
         replicated; hint: to replace the rows of {me} by those of {other}: synapsectl node join --from {other} \
         --replace-local --confirm"
    ))
}

/// Names the members that have not answered, or the configured peers as long as the members are not agreed.
fn unanswered(shared: &Shared) -> Option<String> {
    let (members, peers) = (shared.members(), shared.peers());
    let is_linked = |node: NodeId| peers.get(&node).is_some_and(|peer| peer.link.is_some());
    let missing: Vec<String> = if shared.members_are_agreed() {
        let nodes = members.iter().map(|(node, _)| node);
        let silent = nodes.filter(|node| *node != shared.me.node && !is_linked(*node));
        silent.map(|node| node.to_string()).collect()
    } else {
        let if_silent = |address: &String| match members.at(address) {
            Some(node) => (!is_linked(node)).then(|| format!("{node} ({address})")),
            None => Some(address.clone()),
        };
        shared.config.cluster.join.iter().filter_map(if_silent).collect()
    };
    (!missing.is_empty()).then(|| format!("waits for {} to answer before it joins", missing.join(", ")))
}

/// Whether this node had no rows when its stream began. If so, everything written since is in the stream.
async fn look(shared: &Arc<Shared>) -> Result<bool, Error> {
    let Join::New { born_empty, .. } = shared.state().join else {
        return Ok(false);
    };
    let empty = if born_empty {
        true
    } else {
        let mut client = sql::connect(shared, "join").await?;
        tables::refresh(shared, &mut client).await?;
        let empty = rows(shared, &client).await? == Rows::None;
        if empty {
            shared.change_state(|state| {
                if let Join::New { born_empty, .. } = &mut state.join {
                    *born_empty = true;
                }
            })?;
        }
        empty
    };
    shared.joining.looked();
    Ok(empty)
}

/// Raises the fence: from here on this node accepts no rows but those of the copy.
async fn fence(shared: &Arc<Shared>, from: NodeId) -> Result<(), Error> {
    let mut client = sql::connect(shared, "join").await?;
    synapse_engine_setup::raise_fence(&mut client, &exclusions(shared)).await?;
    tables::refresh(shared, &mut client).await?;
    // Rows written since the stream began would remain beside the copied ones.
    if rows(shared, &client).await? == Rows::Own {
        synapse_engine_setup::lower_fence(&mut client).await?;
        return Err(both_hold(shared.me.node, from));
    }
    tracing::info!(%from, "this node is empty; copying the data of a peer");
    shared.change_state(|state| {
        state.slot_created = false;
        state.join = Join::Copying {
            from,
            begins: None,
            copies: Copies::default(),
        };
    })?;
    // The node's stream begins when the copy is complete. Until then its server keeps no WAL for it.
    synapse_engine_setup::drop_slot(&client, &shared.server.slot).await?;
    Ok(())
}

/// The state that this node reports to a joining node. It is `None` until the node has checked whether it has rows, and
/// while it removes its rows to be copied anew.
pub fn member_status(shared: &Shared) -> Result<Option<MemberStatus>, Error> {
    Ok(match shared.state().join {
        Join::New { born_empty, .. } => shared
            .joining
            .has_looked()
            .then_some(MemberStatus::New { empty: born_empty }),
        Join::Replacing { .. } => None,
        Join::Copying { .. } | Join::TakingSchema | Join::Passing(_) => Some(MemberStatus::Copying),
        Join::Joined { whole_for } => {
            let whole = shared.logs.own()?.begin() <= shared.state().start;
            let whole_for = whole_for
                .filter(|_| whole)
                .and_then(|members| u32::try_from(members).ok());
            Some(MemberStatus::Joined { whole_for })
        }
    })
}
