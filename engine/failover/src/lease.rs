//! Takes the writer lease, and holds it.

use std::collections::BTreeMap;

use synapse_engine_cluster::succession::{half, majority};
use synapse_engine_cluster::{Command, Lease, LeaseName};
use synapse_engine_identity::{NodeId, Origin};
use synapse_engine_replication::Monotonic;

use crate::inherit::inherit;
use crate::messages::Call;
use crate::time::{POLL_INTERVAL, after, between, first, timeout};
use crate::witness::{self, misses_writer};
use crate::{Candidate, DISK_TIMEOUT, Error, Fence, Fitness, GIVE_UP, Host, Reply, Request, patience};

/// Runs for ever on each node that may write.
pub async fn follow(host: &impl Host) {
    first(patience::watch(host), take_turns(host)).await;
}

async fn take_turns(host: &impl Host) {
    let (mut heard, mut resigned) = (host.now(), 0);
    loop {
        let changed = host.until_agreed();
        let lease = witness::lease(host);
        let (known, fitness) = (host.memory().lock().epoch(), host.fitness());
        match &lease {
            Some(lease)
                if lease.holder == Some(host.me())
                    && lease.epoch == known
                    && lease.epoch > resigned
                    && !matches!(fitness, Fitness::Unable(_)) =>
            {
                // Within a term no id of a transaction is given out twice, so a restart needs a new one.
                if host.own_term().is_some_and(|term| term.epoch == lease.epoch) {
                    take(host, Some(lease)).await;
                    host.sleep(POLL_INTERVAL).await;
                    continue;
                }
                hold(host, lease.epoch).await;
                // A switchover chooses the successor itself.
                drop(host.memory().handover.lock().await);
                // The others must not wait for the lease to run out. A later renewal could cross this message, so none follows.
                resigned = lease.epoch;
                let limit = (host.settings().failover_after / 10).min(DISK_TIMEOUT / 5);
                Call(Request::Resign, limit, Reply::done).to_all(host, |_| false).await;
                // A better node gets its time, before this one asks again.
                heard = host.now();
            }
            _ if !misses_writer(host) => heard = host.now(),
            _ if matches!(fitness, Fitness::Fit | Fitness::Impaired(_)) => {
                campaign(host, lease.as_ref(), heard).await;
            }
            _ => {}
        }
        timeout(host, POLL_INTERVAL, changed).await;
    }
}

/// Takes the lease if a majority misses the writer too. One broken link moves nothing.
async fn campaign(host: &impl Host, lease: Option<&Lease>, heard: Monotonic) {
    let (members, valid) = (host.members(), host.settings().failover_after);
    let (holder, needed) = (lease.and_then(|lease| lease.holder), majority(members.count()));
    // A node that does not miss the writer yet may do so in a moment, so nobody waits for a holder that is not needed.
    let enough = |answers: &BTreeMap<NodeId, Candidate>| {
        let mut others = members.origins().filter(|it| Some(*it) != holder);
        others.all(|it| answers.contains_key(&it.node)) && answers.len() >= needed
    };
    let call = Call(Request::Candidate, valid / 3, Reply::candidate);
    let answers = call.to_all(host, enough).await;
    let is_next = match best(host, &answers) {
        // The best one may not reach a majority itself.
        Some(best) => best == host.me().node || between(heard, host.now()) > valid,
        None => true,
    };
    if is_next && answers.values().filter(|it| it.misses_writer).count() >= needed {
        take(host, lease).await;
    }
}

async fn take(host: &impl Host, seen: Option<&Lease>) {
    if let Err(why) = give(host, seen, host.me()).await {
        tracing::debug!(%why, "this node has not got the writer lease");
    }
}

/// Among equals the leader of the metadata log comes last: if it fails as the writer, a failover has to wait for an election.
pub(crate) fn best(host: &impl Host, nodes: &BTreeMap<NodeId, Candidate>) -> Option<NodeId> {
    let leader = host.leader();
    let fit = nodes.iter().filter(|(_, it)| it.unfit.is_none() && !it.writes);
    let best = fit.min_by_key(|(node, it)| (std::cmp::Reverse(it.priority), Some(**node) == leader));
    best.map(|(node, _)| *node)
}

pub(crate) async fn give(host: &impl Host, seen: Option<&Lease>, to: Origin) -> Result<(), Error> {
    host.agree(Command::TakeLease {
        lease: LeaseName::writer(host.cell()),
        by: to,
        seen: seen.map(|lease| (lease.epoch, lease.renewals)),
        valid_ms: u32::try_from(host.settings().failover_after.as_millis()).unwrap_or(u32::MAX),
    })
    .await
}

/// The law **writes resume**, if a lock or a backlog holds up this node's applier. Gives the lease to a fit node that has
/// applied all that this one holds.
async fn pass_on(host: &impl Host, epoch: u64) -> Option<NodeId> {
    let (limit, members) = (host.settings().failover_after, host.members());
    let lease = witness::lease(host).filter(|lease| lease.epoch == epoch)?;
    let call = Call(Request::Candidate, limit / 3, Reply::candidate);
    let mut nodes = call.to_all(host, |_| false).await;
    let call = Call(Request::CatchUp(host.holds()), limit, Reply::done);
    while let Some(node) = best(host, &nodes) {
        nodes.remove(&node);
        let to = members.origins().find(|origin| origin.node == node)?;
        if call.to(host, to).await.is_ok() {
            return give(host, Some(&lease), to).await.ok().map(|()| node);
        }
    }
    None
}

/// Is the writer for as long as it can.
async fn hold(host: &impl Host, epoch: u64) {
    let fence = host.new_fence();
    fence.hold_until(host.now());
    let why = first(renew(host, epoch, &fence), write(host, epoch, &fence)).await;
    fence.shut();
    let mut memory = host.memory().lock();
    (memory.fence, memory.delayed) = (None, None);
    host.announce();
    let why = if memory.epoch() > epoch {
        "another node has the lease"
    } else {
        &why
    };
    tracing::info!(epoch, why, "this node is no longer the writer");
}

/// Returns why it has ended.
async fn renew<H: Host>(host: &H, epoch: u64, fence: &H::Fence) -> String {
    let (valid, tick, mut renewed) = (host.settings().failover_after, host.settings().tick(), host.now());
    let (mut tried, mut is_late) = (renewed, false);
    loop {
        let (asked, needed) = (host.now(), half(host.members().count()));
        if let Fitness::Unable(why) = host.fitness() {
            return why;
        }
        // Its own pause is no refusal, so it has asked at least once since.
        if host.memory().lock().epoch() > epoch || between(renewed, tried) > valid * GIVE_UP {
            return "it could not renew the lease".to_owned();
        }
        // Each peer has to hear it, also where this node alone would be enough.
        let enough = |granted: &BTreeMap<NodeId, ()>| granted.len() >= needed.max(2);
        let limit = if needed > 1 { valid / 2 } else { tick };
        let call = Call(Request::Renew { epoch, valid }, limit, Reply::done);
        let is_silent = host.is_silent();
        tried = asked;
        if !is_silent && call.to_all(host, enough).await.len() >= needed {
            fence.hold_until(after(asked, valid * 2 / 3));
            (renewed, is_late) = (asked, false);
        } else if between(renewed, host.now()) > valid / 2 && !std::mem::replace(&mut is_late, true) {
            let why = match is_silent {
                true => "its server does not answer",
                false => "too few members answer",
            };
            tracing::info!(epoch, why, "this node cannot renew the writer lease");
        }
        host.sleep(between(host.now(), after(asked, tick))).await;
    }
}

/// Returns why it has ended.
async fn write<H: Host>(host: &H, epoch: u64, fence: &H::Fence) -> String {
    let (began, mut has_warned) = (host.now(), false);
    let inherited = loop {
        let why = match inherit(host, epoch).await {
            Ok(inherited) => break inherited,
            Err(why) => why,
        };
        if between(began, host.now()) > DISK_TIMEOUT {
            if host.fitness() != Fitness::Fit {
                return why.to_string();
            }
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(epoch, %why, "this node has the writer lease, and cannot write yet; retrying");
            }
        }
        let is_behind = why == Error::NotApplied;
        host.memory().lock().delayed = Some(why);
        if is_behind && let Some(node) = pass_on(host, epoch).await {
            return format!("{node} has applied what this node could not");
        }
        host.sleep(POLL_INTERVAL).await;
    };
    let applied = host.applied();
    {
        let mut memory = host.memory().lock();
        // A crash of the server may have rolled back what was applied.
        if memory.epoch() != epoch || !host.has_run_since(fence) || !applied.covers_all(&inherited) {
            return "its server was lost".to_owned();
        }
        (memory.fence, memory.inherited, memory.delayed) = (Some(fence.clone()), applied, None);
    }
    host.announce();
    let caught_up_ms = between(began, host.now()).as_millis();
    tracing::info!(epoch, caught_up_ms, "this node is the writer");
    // The others cannot apply what follows without it, and would ask for it only seconds later.
    let tell = async {
        let call = Call(Request::CatchUp(inherited), DISK_TIMEOUT, Reply::done);
        call.to_all(host, |_| false).await;
        std::future::pending::<()>().await;
    };
    first(fence.until_shut(), tell).await;
    host.fitness().why().unwrap_or_else(|| "it has handed over".to_owned())
}
