//! A switchover: the writer gives its lease to another node, after that node has applied all its commits.

use std::collections::BTreeMap;
use std::time::Duration;

use humantime::format_duration;
use serde::{Deserialize, Serialize};
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_replication::Monotonic;

use crate::messages::Call;
use crate::time::{after, between, timeout};
use crate::{Candidate, DISK_TIMEOUT, Error, Fence, Fitness, Host, Reply, Request, Unfinished, lease, witness};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// New transactions wait so long for the open ones, at each try to return the lease.
const RETURN_PATIENCE: Duration = Duration::from_secs(1);
/// How many prepared transactions a message names.
const NAMED_MAX: usize = 5;

/// A planned move of the writer.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Move {
    /// The next writer; `None` for the best one.
    pub to: Option<NodeId>,
    /// How long open transactions may take. New ones wait meanwhile.
    pub patience: Duration,
    /// Whether it goes on when transactions are still open after that.
    pub force: bool,
}

impl Move {
    /// The writer has to go. Transactions that are open after five seconds are retried on its successor.
    pub const AWAY: Move = Move {
        to: None,
        patience: Duration::from_secs(5),
        force: true,
    };
}

/// Runs for ever on each node that may write. A writer whose writes fail or wait gives way to a node that is fit.
pub async fn give_way(host: &impl Host) {
    loop {
        host.sleep(host.settings().tick()).await;
        let fence = host.memory().lock().fence.clone();
        let (Some(fence), Fitness::Impaired(why)) = (fence, host.fitness()) else {
            continue;
        };
        if successor(host, None).await.is_ok() {
            tracing::warn!(why, "this node gives up the writer lease");
            if let Err(error) = hand_over(host, Move::AWAY).await {
                tracing::warn!(%error, "cannot hand over; the other nodes choose the next writer");
                fence.shut();
            }
        }
        host.sleep(host.settings().failover_after).await;
    }
}

/// Runs for ever on each node that may write. The law **the writer returns**: it does not stay while a node with a higher
/// priority has been fit for `return-after`.
pub async fn give_back(host: &impl Host) {
    let (settings, mut fit_since) = (host.settings(), BTreeMap::new());
    let Some(return_after) = settings.return_after else {
        return std::future::pending().await;
    };
    loop {
        host.sleep(settings.failover_after).await;
        let mut nodes = BTreeMap::new();
        if host.memory().lock().fence.is_some() {
            let call = Call(Request::Candidate, settings.failover_after, Reply::candidate);
            nodes = call.to_all(host, |_| false).await;
        }
        let now = host.now();
        nodes.retain(|_, it| it.unfit.is_none() && it.priority > settings.priority);
        fit_since.retain(|node, _| nodes.contains_key(node));
        nodes.retain(|node, _| between(*fit_since.entry(*node).or_insert(now), now) >= return_after);
        let Some(to) = lease::best(host, &nodes) else { continue };
        tracing::info!(%to, "this node returns the writer lease to one with a higher priority");
        // Nothing is wrong with this node, so no client loses a transaction for it.
        let wanted = Move {
            to: Some(to),
            patience: RETURN_PATIENCE,
            force: false,
        };
        if let Err(error) = hand_over(host, wanted).await {
            tracing::warn!(%to, %error, "cannot return the writer lease; trying again after return-after");
        }
        fit_since.clear();
    }
}

/// Runs on the writer. Returns the node that writes now.
///
/// # Errors
/// Why not, for an operator. This node then stays the writer, unless the move was forced.
pub async fn hand_over(host: &impl Host, wanted: Move) -> Result<NodeId, Error> {
    let (me, _handover) = (host.me().node, host.memory().handover.lock().await);
    let lease = witness::lease(host);
    let (epoch, fence) = {
        let memory = host.memory().lock();
        (memory.epoch(), memory.fence.clone().ok_or(Error::NotWriting(me))?)
    };
    if wanted.to == Some(me) {
        return Ok(me);
    }
    let to = successor(host, wanted.to).await?;
    // Most of its lag goes while clients still write.
    bring_up(host, to).await?;
    if !wanted.force {
        require_nothing_lacking(host, to).await?;
    }
    let given = async {
        let is_quiet = close(host, &fence, wanted).await?;
        bring_up(host, to).await?;
        host.memory().lock().handed_over = is_quiet.then_some(epoch);
        give_unlogged(host, to, epoch, &fence, wanted).await?;
        lease::give(host, lease.as_ref(), to).await
    };
    if let Err(why) = given.await {
        host.memory().lock().handed_over = None;
        fence.set_closing(false);
        host.announce();
        return Err(why);
    }
    fence.shut();
    let writes = async {
        let call = Call(Request::Candidate, DISK_TIMEOUT, Reply::candidate);
        while !call.to(host, to).await.is_ok_and(|it| it.writes) {
            host.sleep(POLL_INTERVAL).await;
        }
        to.node
    };
    let writer = timeout(host, 2 * DISK_TIMEOUT, writes).await;
    writer.ok_or(Error::NotWritingYet(to.node))
}

/// The law **nothing exists on one server alone**.
async fn require_nothing_lacking(host: &impl Host, to: Origin) -> Result<(), Error> {
    let lacking = timeout(host, 2 * DISK_TIMEOUT, host.lacking_on(to)).await;
    match &lacking.ok_or(Error::NoAnswer(host.me().node))??[..] {
        [] => Ok(()),
        things => Err(Error::WouldLack(things.join("; "))),
    }
}

/// Lets the open transactions end, and no new one begin. Returns whether it is certain that no provisional commit follows.
async fn close<H: Host>(host: &H, fence: &H::Fence, wanted: Move) -> Result<bool, Error> {
    let (node, waited, deadline) = (host.me().node, wanted.patience, after(host.now(), wanted.patience));
    loop {
        // `COMMIT PREPARED` begins a transaction of the endpoint, so the fence stays open for it.
        until_unprepared(host, wanted, deadline).await?;
        fence.set_closing(true);
        host.announce();
        timeout(host, between(host.now(), deadline), fence.until_empty()).await;
        let count = fence.connections();
        if count > 0 && !wanted.force {
            return Err(Error::StillOpen { node, waited, count });
        }
        if count > 0 {
            fence.shut();
        }
        let left = unfinished(host).await?;
        if !left.prepared.is_empty() {
            if !wanted.force || host.now() < deadline {
                fence.set_closing(false);
                host.announce();
                continue;
            }
            tracing::warn!(
                names = names(&left.prepared),
                "prepared transactions stay on this node; hint: finish them on its own server"
            );
        }
        return Ok(count == 0 && !left.is_committing);
    }
}

/// The law **a switchover keeps unlogged rows**. To them one that is forced past an obstacle is a crash.
async fn give_unlogged<H: Host>(host: &H, to: Origin, epoch: u64, fence: &H::Fence, wanted: Move) -> Result<(), Error> {
    let waited = wanted.patience.max(DISK_TIMEOUT);
    let given = timeout(host, waited, host.give_unlogged(to, epoch, fence)).await;
    let why = match given {
        Some(Ok(())) => return Ok(()),
        Some(Err(why)) => why.to_string(),
        None => format!("that takes longer than {}", format_duration(waited)),
    };
    if !wanted.force {
        return Err(Error::UnloggedStay { to: to.node, why });
    }
    tracing::warn!(to = %to.node, why, "the next writer begins with empty unlogged tables");
    Ok(())
}

async fn until_unprepared(host: &impl Host, wanted: Move, deadline: Monotonic) -> Result<(), Error> {
    loop {
        let (prepared, is_late) = (unfinished(host).await?.prepared, host.now() >= deadline);
        if prepared.is_empty() || is_late && wanted.force {
            return Ok(());
        }
        if is_late {
            return Err(Error::StillPrepared {
                node: host.me().node,
                waited: wanted.patience,
                names: names(&prepared),
            });
        }
        host.sleep(POLL_INTERVAL).await;
    }
}

async fn unfinished(host: &impl Host) -> Result<Unfinished, Error> {
    let answer = timeout(host, DISK_TIMEOUT, host.unfinished()).await;
    answer.ok_or(Error::NoAnswer(host.me().node))?
}

/// The first few names of prepared transactions, for a message.
#[must_use]
pub fn names(prepared: &[String]) -> String {
    let named = prepared.iter().take(NAMED_MAX).map(|name| format!("{name:?}"));
    let more = (prepared.len() > NAMED_MAX).then(|| "and more".to_owned());
    named.chain(more).collect::<Vec<_>>().join(", ")
}

async fn successor(host: &impl Host, wanted: Option<NodeId>) -> Result<Origin, Error> {
    let enough = |nodes: &BTreeMap<NodeId, Candidate>| wanted.is_some_and(|to| nodes.contains_key(&to));
    let limit = host.settings().failover_after.min(DISK_TIMEOUT);
    let call = Call(Request::Candidate, limit, Reply::candidate);
    let mut nodes = call.to_all(host, enough).await;
    let node = wanted.or_else(|| lease::best(host, &nodes)).ok_or(Error::NoSuccessor)?;
    let origin = host.members().origins().find(|origin| origin.node == node);
    match (origin, nodes.remove(&node)) {
        (_, Some(Candidate { unfit: Some(why), .. })) => Err(Error::Unfit { node, why }),
        (Some(origin), Some(_)) => Ok(origin),
        (None, _) | (_, None) => Err(Error::NoAnswer(node)),
    }
}

/// Waits until a node has applied all that has committed here.
async fn bring_up(host: &impl Host, node: Origin) -> Result<(), Error> {
    let position = timeout(host, DISK_TIMEOUT, host.position()).await;
    let position = position.ok_or(Error::CaptureBehind(host.me().node))??;
    let call = Call(Request::CatchUp(position), 2 * DISK_TIMEOUT, Reply::done);
    call.to(host, node).await
}
