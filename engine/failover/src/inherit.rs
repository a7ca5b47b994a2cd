//! What the holder of the lease does before its first write.

use std::collections::BTreeMap;

use synapse_engine_cluster::reconfiguration::meets_old_quorums;
use synapse_engine_cluster::succession::{half, inheritance, majority};
use synapse_engine_cluster::terms::Term;
use synapse_engine_cluster::{Command, LeaseName};
use synapse_engine_identity::{NodeId, TxnId, VersionVector};
use synapse_engine_replication::Members;
use synapse_wal_types::Lsn;

use crate::messages::Call;
use crate::time::timeout;
use crate::{DISK_TIMEOUT, Error, Host, Reply, Request, Sealed};

type Seals = BTreeMap<NodeId, Sealed>;

/// Seals a majority, ends the last term, and applies all that the majority holds, also of a writer that was removed. Returns the
/// members' part of that.
pub(crate) async fn inherit(host: &impl Host, epoch: u64) -> Result<VersionVector, Error> {
    let (members, agreed) = (host.members(), host.agreed().ok_or(Error::LogClosed)?);
    let last_term = agreed.terms(host.cell()).last().copied();
    let open = last_term.filter(|last| last.end.is_none() && last.epoch < epoch);
    let judge = |seals: &Seals| {
        let wanted = judge(seals, members.count(), open)?;
        require_old_quorums(seals, &members, open).map(|()| wanted)
    };
    let seal = |limit| Call(Request::Seal(epoch), limit, Reply::sealed);
    let is_majority = |seals: &Seals| seals.len() >= majority(members.count());
    let mut seals = seal(DISK_TIMEOUT).to_all(host, is_majority).await;
    if judge(&seals).is_err() {
        // A grant still runs, and its holder may answer sooner than it ends. Or the first to answer were not the right ones.
        let again = seal(host.settings().failover_after / 5);
        seals.extend(again.to_all(host, |seals| judge(seals).is_ok()).await);
    }
    let mut wanted = judge(&seals)?;
    let is_sealed_peer = |node| node != host.me().node && seals.contains_key(&node);
    let peers = members.origins().filter(|peer| is_sealed_peer(peer.node)).collect();
    host.take_over(peers).await;
    for (node, sealed) in &seals {
        host.fetch(*node, &sealed.seal.holds).await?;
    }
    wanted.join(&host.holds());
    // Before the term begins: after a crash in between, the last writer would be this node.
    if let Some(last) = last_term.filter(|last| last.writer.node != host.me().node) {
        host.discard_outdated(last.epoch).await?;
    }
    // A member of the first release knows no terms.
    let has_terms = agreed.commands() >= Command::TERMS || last_term.is_some();
    if has_terms {
        begin_term(host, epoch, open, &wanted).await?;
    }
    let applied = timeout(host, DISK_TIMEOUT, host.until_applied(&wanted)).await;
    applied.ok_or(Error::NotApplied)?;
    let latest = seals.into_values().map(|it| it.reservation).max_by_key(|it| it.version);
    host.keep_reservation(latest.unwrap_or_default()).await?;
    host.take_sequences(epoch).await?;
    if has_terms {
        host.mark_commits(epoch).await?;
    }
    Ok(wanted.iter().filter(|(origin, _)| members.contains(*origin)).collect())
}

/// What a successor has to apply, if these seals let it end the open term.
fn judge(seals: &Seals, members: usize, open: Option<Term>) -> Result<VersionVector, Error> {
    let promises = seals.iter().map(|(node, it)| (*node, it.seal.clone())).collect();
    let wanted = inheritance(&promises, members).ok_or(Error::NotSealed)?;
    match open {
        Some(term) if !may_end(term, seals, members) => Err(Error::TooFewIntact(term.writer.node)),
        Some(_) | None => Ok(wanted),
    }
}

/// The last writer has every commit that it acknowledged. If it is not sealed, the seals must meet the old quorums too.
fn require_old_quorums(seals: &Seals, members: &Members, open: Option<Term>) -> Result<(), Error> {
    let sealed: Vec<NodeId> = seals.keys().copied().collect();
    match open.map(|term| term.writer) {
        Some(writer) if members.contains(writer) && sealed.contains(&writer.node) => Ok(()),
        Some(_) if !meets_old_quorums(members, &sealed) => Err(Error::MembersChange),
        Some(_) | None => Ok(()),
    }
}

/// The law **writes resume**. An undo takes its rows from a node without void commits, so each majority must have such a node.
/// Therefore a term ends only if that voids nothing, or if half of the members have nothing to undo.
fn may_end(term: Term, seals: &Seals, members: usize) -> bool {
    let has_told_all = |it: &Sealed| it.own_term.is_none_or(|own| own.epoch != term.epoch || !own.marks);
    let intact = seals.values().filter(|it| it.own_term.is_none());
    seals.get(&term.writer.node).is_some_and(has_told_all) || intact.count() >= half(members)
}

/// Ends the open term where this node's inheritance ends. The journal has all of `inherited`.
async fn begin_term(host: &impl Host, epoch: u64, open: Option<Term>, inherited: &VersionVector) -> Result<(), Error> {
    let mut end = Lsn::ZERO;
    if let Some(Term { writer: origin, .. }) = open {
        let (lsn, needed) = (inherited.get(origin), half(host.members().count()));
        let keep = Call(Request::Keep(TxnId { origin, lsn }), DISK_TIMEOUT, Reply::done);
        if keep.to_all(host, |kept| kept.len() >= needed).await.len() < needed {
            return Err(Error::NotKept(origin.node));
        }
        end = lsn.max(host.pruned(origin)?);
    }
    host.agree(Command::BeginTerm {
        lease: LeaseName::writer(host.cell()),
        epoch,
        inherited: end,
    })
    .await?;
    timeout(host, DISK_TIMEOUT, host.until_undone())
        .await
        .ok_or(Error::Undoing)
}

#[cfg(test)]
mod tests;
