//! Proves the source of a resync: a node of the same cell that answers, and can give a copy. Nothing is deleted before that.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use synapse_engine_context::error::AskError;
use synapse_engine_context::messages::{Answer, MemberStatus, Request, UNKNOWN_REQUEST};
use synapse_engine_context::state::Join;
use synapse_engine_identity::{CellName, NodeId};
use synapse_engine_links::peer_rpc::ask_over;
use synapse_engine_transport::{OutgoingLink, Receiver};
use synapse_wal_retry::{Failures, Schedule, retry};

use crate::daemon::Daemon;
use crate::run::link_endpoint;

/// How long the source may take to answer, and to finish its start.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Why a node cannot be the source.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unproven {
    #[error("{0} is in cell {1}, which has other rows")]
    OtherCell(NodeId, CellName),
    #[error("{0} has not finished joining, so it has no rows to give")]
    NotJoined(NodeId),
    #[error(transparent)]
    Ask(#[from] AskError),
}

pub(crate) async fn prove(daemon: &Daemon, from: NodeId) -> Result<(), Unproven> {
    let failures = Failures::to("prove the source of a resync").if_lasting();
    let schedule = Schedule::every(RETRY_DELAY).within(ANSWER_TIMEOUT);
    let may_pass = |why: &Unproven| matches!(why, Unproven::Ask(_) | Unproven::NotJoined(_));
    retry(failures, schedule, may_pass, || attempt(daemon, from)).await
}

async fn attempt(daemon: &Daemon, from: NodeId) -> Result<(), Unproven> {
    let cell = daemon.membership.state().and_then(|agreed| agreed.cell_of(from));
    cell.map_or(Ok(()), |cell| require_own_cell(daemon, from, cell))?;
    let proof = async {
        let linked = daemon.shared.peers().get(&from).and_then(|peer| peer.link.clone());
        if let Some(link) = linked {
            return ask(daemon, from, &link).await;
        }
        let mut link = dial(daemon, from).await?;
        require_own_cell(daemon, from, link.peer.cell)?;
        let ended = async { while link.events.recv().await.is_ok() {} };
        tokio::select! {
            answer = ask(daemon, from, &link.receiver) => answer,
            () = ended => Err(AskError::unreachable(from, "it has ended the link").into()),
        }
    };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, proof).await;
    answer.unwrap_or_else(|_| Err(AskError::unreachable(from, "it does not answer").into()))
}

fn require_own_cell(daemon: &Daemon, from: NodeId, cell: CellName) -> Result<(), Unproven> {
    match cell == daemon.shared.cell() {
        true => Ok(()),
        false => Err(Unproven::OtherCell(from, cell)),
    }
}

async fn ask(daemon: &Daemon, from: NodeId, link: &Receiver) -> Result<(), Unproven> {
    match ask_over(link, from, &Request::CanGiveCopy).await?.next().await {
        Ok(_) => {}
        Err(AskError::Failed { why, .. }) if why.starts_with(UNKNOWN_REQUEST) => {}
        Err(error) => return Err(error.into()),
    }
    let Some(Answer::MemberStatus(status)) = ask_over(link, from, &Request::MemberStatus).await?.next().await? else {
        return Err(AskError::unexpected_answer(from).into());
    };
    match status {
        Some(MemberStatus::Joined { .. }) => Ok(()),
        // Of two new nodes with rows, neither begins until the other gives way.
        Some(MemberStatus::New { empty: false }) if matches!(daemon.shared.state().join, Join::New { .. }) => Ok(()),
        Some(MemberStatus::New { .. } | MemberStatus::Copying) | None => Err(Unproven::NotJoined(from)),
    }
}

/// A daemon that refuses its server has no links, and knows addresses without their nodes.
async fn dial(daemon: &Daemon, from: NodeId) -> Result<OutgoingLink, Unproven> {
    let (shared, members) = (&daemon.shared, daemon.shared.members());
    let endpoint = link_endpoint(daemon, 0).map_err(|error| AskError::unreachable(from, error))?;
    let kept = daemon.keys.issued().peers();
    let kept = kept.map_err(|error| AskError::unreachable(from, error))?;
    let mut addresses = BTreeSet::from_iter(kept.into_iter().chain(shared.config.cluster.join.iter().cloned()));
    addresses.retain(|address| members.at(address).is_none_or(|node| node == from));
    addresses.retain(|address| shared.other_cells.borrow().values().all(|other| other != address));
    let mut dialled = FuturesUnordered::from_iter(addresses.into_iter().map(|address| endpoint.dial(address)));
    let mut why = "no address in [cluster] join leads to it".to_owned();
    while let Some(link) = dialled.next().await {
        match link {
            Ok(link) if link.peer.node == from => return Ok(link),
            Ok(_) => {}
            Err(error) => why = error.to_string(),
        }
    }
    Err(AskError::unreachable(from, why).into())
}
