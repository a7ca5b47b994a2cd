//! Makes a node a member. It counts as one before it takes its copy: until then the others may forget what it lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, Location, Profile, Refusal, Reply as Agreed, State};
use synapse_engine_identity::{CellName, NodeId, Origin, Region};
use synapse_engine_metadata::{Error, Metadata, go_on_with};
use synapse_engine_replication::MemberChange;

use crate::membership::{LOG_TIMEOUT, Membership, own_address};
use crate::messages::{Entrant, Question, Reply};
use crate::removing::NotChanged;
use crate::vacating;

/// Why a node is not made a member now. That node gets the text, and asks again.
#[derive(Debug, thiserror::Error)]
enum NotEntered {
    #[error("it was removed from the cluster itself")]
    Removed,
    #[error("its metadata log is not open yet")]
    LogClosed,
    #[error("the members are not agreed yet")]
    NotAgreed,
    #[error("the address of {0} is not known; hint: set [cluster] advertise in its configuration")]
    NoAddress(NodeId),
    #[error("{0} is a member of cell {1}; hint: set [node] cell = \"{1}\", or remove that member first")]
    OtherCell(NodeId, CellName),
    #[error("another node {0} is linked; hint: give each node its own name, or stop the other one")]
    NameInUse(NodeId),
    #[error(
        "the clock of {0} was behind when it began, so it counts as older than before; hint: correct the clock, and start the daemon with an empty data directory"
    )]
    ClockBehind(NodeId),
    #[error("cell {0} waits for the node that restores it; hint: add this node afterwards")]
    Vacant(CellName),
    #[error(
        "{0} was the only node of cell {1}, which would end without it; hint: start it with its own data directory. If that is lost: synapsectl cell restore {1}"
    )]
    OnlyNode(NodeId, CellName),
    #[error(
        "cell {1} has shards whose home is {2}, and {0} is not there; hint: set [node] region if its machine is, or else add it to another cell"
    )]
    NotAtHome(NodeId, CellName, Region),
    #[error("shards have homes, which the version of {0} would not keep; hint: upgrade it")]
    WithoutHomes(NodeId),
    #[error("no majority agrees: {0}")]
    NoMajority(String),
    #[error("the members continue without its earlier incarnation")]
    EarlierGivenUp,
    #[error(transparent)]
    Refused(#[from] Refusal),
    #[error(transparent)]
    Log(#[from] Error),
}

impl Membership {
    /// Makes this node a member, if the cluster has a metadata log. Returns what it waits for, or `None` when it may take
    /// its copy. It may be called again and again. All configured peers must be linked.
    pub fn enter(&self) -> BoxFuture<'_, Option<String>> {
        Box::pin(async move {
            let (me, cell) = (self.shared.me, self.shared.cell());
            if let Some(state) = self.state().filter(|state| state.members(cell).contains(me)) {
                let awaited = state.members(cell).uncounted_by(me.node);
                let awaited: Vec<String> = awaited.map(|n| n.to_string()).collect();
                return (!awaited.is_empty()).then(|| {
                    let names = awaited.join(" and ");
                    format!(
                        "waits until {names} retains the changes that this node needs; hint: remove a permanently \
                         failed node first"
                    )
                });
            }
            // Only `main` begins without a metadata log.
            let no_log = "no linked node has a metadata log; hint: name a running member in [cluster] join";
            let mut why = (!cell.is_main()).then(|| no_log.to_owned());
            for peer in self.post.linked() {
                let Some(standing) = self.ask_standing(peer).await else {
                    return Some(format!("waits for {} to answer", peer.node));
                };
                if !standing.begun {
                    continue;
                }
                let entrant = Entrant {
                    address: own_address(&self.shared.config),
                    commands: Command::VERSION,
                    region: self.shared.config.node.region.clone(),
                };
                let question = if cell.is_main() {
                    Question::Enter(entrant)
                } else {
                    Question::EnterCell(cell, entrant)
                };
                match self.ask(peer, &question, 4 * LOG_TIMEOUT).await {
                    Ok(Reply::Entered) => return Some("waits for the metadata log".to_owned()),
                    Ok(Reply::NotNow(reason)) => why = Some(format!("{}: {reason}", peer.node)),
                    Ok(reply) => why = Some(format!("{} gave an unexpected answer: {reply:?}", peer.node)),
                    Err(error) => why = Some(format!("{}: {error}", peer.node)),
                }
            }
            why.map(|why| format!("cannot become a member yet: {why}"))
        })
    }

    /// Whether a linked node knows a metadata log. Then that says who the members are.
    pub fn is_begun_elsewhere(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            for peer in self.post.linked() {
                if self.ask_standing(peer).await.is_some_and(|standing| standing.founded) {
                    return true;
                }
            }
            false
        })
    }

    /// Makes another node a member. Its certificate names it, so its earlier incarnations are lost.
    pub(crate) async fn admit(self: &Arc<Self>, node: Origin, cell: CellName, entrant: Entrant) -> Reply {
        match self.try_admit(node, cell, entrant).await {
            Ok(()) => Reply::Entered,
            Err(error) => Reply::NotNow(error.to_string()),
        }
    }

    async fn try_admit(self: &Arc<Self>, node: Origin, cell: CellName, entrant: Entrant) -> Result<(), NotEntered> {
        if self.removed.borrow().is_some() {
            return Err(NotEntered::Removed);
        }
        let log = self.open_log().ok_or(NotEntered::LogClosed)?;
        let state = self.state().ok_or(NotEntered::NotAgreed)?;
        let members = self.shared.members();
        let reached = members.get(node.node).and_then(|member| member.address.clone());
        let profile = Profile {
            address: entrant.address.or(reached).ok_or(NotEntered::NoAddress(node.node))?,
            commands: entrant.commands,
        };
        let steps = entry(&state, &self.post.linked(), (node, cell), profile)?;
        let steps = keeping_homes(&state, steps, (node, cell), entrant.region)?;
        match log.propose(steps, LOG_TIMEOUT).await {
            Ok(replies) => {
                let refusal = replies.into_iter().find_map(Agreed::refusal);
                refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
            }
            Err(Error::NoMajority { why, .. }) => {
                // The others have all that was agreed, as long as they are at least half of the members.
                let count = state.origins().count();
                if 2 * (count - 1) < count {
                    return Err(NotEntered::NoMajority(why));
                }
                match self.go_on_without(&log, &state, &[node.node].into()).await {
                    Ok(()) => Err(NotEntered::EarlierGivenUp),
                    Err(reason) => Err(NotEntered::NoMajority(format!("{why}; {reason}"))),
                }
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Has the other members go on without voters that are lost for good. All others must answer.
    pub(crate) async fn go_on_without(
        self: &Arc<Self>,
        log: &Arc<Metadata>,
        state: &State,
        lost: &BTreeSet<NodeId>,
    ) -> Result<(), NotChanged> {
        let rest: BTreeSet<Origin> = state.origins().filter(|member| !lost.contains(&member.node)).collect();
        let furthest = log.furthest(&rest, LOG_TIMEOUT).await?;
        if furthest != self.shared.me {
            return Err(NotChanged::NotNow(format!(
                "only {} can go on without them, so ask that node",
                furthest.node
            )));
        }
        tracing::warn!(
            ?lost,
            "voters of the metadata log have failed permanently; the others continue without them"
        );
        let _opening = self.opening.lock().await;
        self.log.send_replace(None);
        log.close().await;
        let gone_on = go_on_with(&self.dir(), self.shared.me, &rest).await;
        let reopened = self.reopen().await;
        reopened.map_err(|error| NotChanged::NotNow(error.to_string()))?;
        Ok(gone_on?)
    }
}

/// The steps that make a node a member. `linked` are the nodes that have a link now.
fn entry(
    state: &State,
    linked: &[Origin],
    (node, cell): (Origin, CellName),
    profile: Profile,
) -> Result<Vec<Command>, NotEntered> {
    let name = node.node;
    if let Some(other) = state.cell_of(name).filter(|other| *other != cell) {
        return Err(NotEntered::OtherCell(name, other));
    }
    // The log would refuse it too, but a member that knows no cells cannot even read the command.
    let has_cells = state.cells().count() > 1;
    if (has_cells || !cell.is_main()) && state.commands().min(profile.commands) < Command::CELLS {
        return Err(Refusal::CellsUnknown.into());
    }
    let describe = Command::Describe {
        node: name,
        profile: profile.clone(),
    };
    if let Some(steps) = vacating::entry(state, node, cell) {
        return Ok(steps.into_iter().chain([describe]).collect());
    } else if vacating::is_vacant(state, cell) {
        return Err(NotEntered::Vacant(cell));
    }
    let earlier = state
        .members(cell)
        .origins()
        .find(|member| member.node == name && *member != node);
    if let Some(earlier) = earlier {
        if linked.contains(&earlier) {
            return Err(NotEntered::NameInUse(name));
        }
        if node < earlier {
            return Err(NotEntered::ClockBehind(name));
        }
        if !cell.is_main() && state.members(cell).count() == 1 {
            return Err(NotEntered::OnlyNode(name, cell));
        }
    }
    let remove = earlier.map(|earlier| Command::Member(MemberChange::Remove(earlier)));
    let (mut join, mut tried) = (Command::join(node, cell), state.clone());
    let replies = Vec::from_iter(remove.iter().chain([&join]).map(|command| tried.apply(command)));
    let is_full = replies.contains(&Agreed::Refused(Refusal::NoPlace(state.places())));
    // Only a cluster that needs the command gets it, because version 0.2.0 cannot read its log afterwards.
    if is_full && state.commands().min(profile.commands) >= Command::WITHOUT_RANGE {
        let beyond = Command::JoinWithoutRange { node, cell };
        if tried.apply(&beyond) == Agreed::Changed {
            join = beyond;
        }
    }
    Ok(remove.into_iter().chain([join, describe]).collect())
}

/// Refuses the steps if they would break a home. Otherwise they also locate the node, so that its cell stays in its region.
fn keeping_homes(
    state: &State,
    mut steps: Vec<Command>,
    (node, cell): (Origin, CellName),
    region: Option<Region>,
) -> Result<Vec<Command>, NotEntered> {
    if state.residency().homes().is_empty() {
        return Ok(steps);
    }
    let mut after = state.clone();
    steps.iter().for_each(|step| drop(after.apply(step)));
    if after.profile(node.node).is_some_and(|it| it.commands < Command::HOMES) {
        return Err(NotEntered::WithoutHomes(node.node));
    }
    // A node that restores a cell has the rows already. `status` says if they are not at home.
    let broken = state.residency().home_broken_by(cell, region.as_ref());
    if let Some(home) = broken.filter(|_| !vacating::is_vacant(state, cell)) {
        return Err(NotEntered::NotAtHome(node.node, cell, home));
    }
    // The member itself says whether it may write.
    let location = region.map(|region| Location { region, writer: None });
    steps.extend(after.relocate(node.node, location.as_ref()));
    Ok(steps)
}

#[cfg(test)]
mod tests;
