//! Makes a node a member. It counts as one before it takes its copy: until then the others may forget what it lacks.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, Profile, Refusal, Reply as Agreed, State};
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_metadata::{Error, Metadata, go_on_with};
use synapse_engine_replication::MemberChange;

use crate::membership::{LOG_TIMEOUT, Membership, own_address};
use crate::messages::{Entrant, Question, Reply};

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
                };
                let question = if cell.is_main() {
                    Question::Enter(entrant)
                } else {
                    Question::EnterCell(cell, entrant)
                };
                match self.ask(peer, &question, 4 * LOG_TIMEOUT).await {
                    Ok(Reply::Entered) => return Some("waits for the metadata log".to_owned()),
                    Ok(Reply::NotNow(reason)) | Err(reason) => why = Some(format!("{}: {reason}", peer.node)),
                    Ok(reply) => why = Some(format!("{} gave an unexpected answer: {reply:?}", peer.node)),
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
        if self.removed.borrow().is_some() {
            return Reply::NotNow("it was removed from the cluster itself".to_owned());
        }
        let Some(log) = self.open_log() else {
            return Reply::NotNow("its metadata log is not open yet".to_owned());
        };
        let Some(state) = self.state() else {
            return Reply::NotNow("the members are not agreed yet".to_owned());
        };
        let reached = self
            .shared
            .members()
            .get(node.node)
            .and_then(|member| member.address.clone());
        let Some(address) = entrant.address.or(reached) else {
            return Reply::NotNow(format!(
                "the address of {} is not known; hint: set [cluster] advertise in its configuration",
                node.node
            ));
        };
        let profile = Profile {
            address,
            commands: entrant.commands,
        };
        let steps = match entry(&state, &self.post.linked(), (node, cell), profile) {
            Ok(steps) => steps,
            Err(why) => return Reply::NotNow(why),
        };
        match log.propose(steps, LOG_TIMEOUT).await {
            Ok(replies) => match replies.into_iter().find_map(refused) {
                Some(why) => Reply::NotNow(why),
                None => Reply::Entered,
            },
            Err(Error::NoMajority { why, .. }) => {
                // The others have all that was agreed, as long as they are at least half of the members.
                let count = state.origins().count();
                if 2 * (count - 1) < count {
                    return Reply::NotNow(format!("no majority agrees: {why}"));
                }
                match self.go_on_without(&log, &state, &[node.node].into()).await {
                    Ok(()) => Reply::NotNow("the members continue without its earlier incarnation".to_owned()),
                    Err(reason) => Reply::NotNow(format!("no majority agrees: {why}; {reason}")),
                }
            }
            Err(error) => Reply::NotNow(error.to_string()),
        }
    }

    /// Has the other members go on without voters that are lost for good. All others must answer.
    pub(crate) async fn go_on_without(
        self: &Arc<Self>,
        log: &Arc<Metadata>,
        state: &State,
        lost: &BTreeSet<NodeId>,
    ) -> Result<(), String> {
        let rest: BTreeSet<Origin> = state.origins().filter(|member| !lost.contains(&member.node)).collect();
        let furthest = log
            .furthest(&rest, LOG_TIMEOUT)
            .await
            .map_err(|error| error.to_string())?;
        if furthest != self.shared.me {
            return Err(format!(
                "only {} can go on without them, so ask that node",
                furthest.node
            ));
        }
        tracing::warn!(
            ?lost,
            "voters of the metadata log have failed permanently; the others continue without them"
        );
        let _opening = self.opening.lock().await;
        self.log.send_replace(None);
        log.close().await;
        let gone_on = go_on_with(&self.dir(), self.shared.me, &rest).await;
        self.reopen().await.map_err(|error| error.to_string())?;
        gone_on.map_err(|error| error.to_string())
    }
}

/// The steps that make a node a member. `linked` are the nodes that have a link now. The error says why it cannot be one.
fn entry(
    state: &State,
    linked: &[Origin],
    (node, cell): (Origin, CellName),
    profile: Profile,
) -> Result<Vec<Command>, String> {
    let name = node.node;
    if let Some(other) = state.cell_of(name).filter(|other| *other != cell) {
        return Err(format!(
            "{name} is a member of cell {other}; hint: set [node] cell = \"{other}\", or remove that member first"
        ));
    }
    // The log would refuse it too, but a member that knows no cells cannot even read the command.
    let has_cells = state.cells().count() > 1;
    if (has_cells || !cell.is_main()) && state.commands().min(profile.commands) < Command::CELLS {
        return Err(Refusal::CellsUnknown.to_string());
    }
    let earlier = state
        .members(cell)
        .origins()
        .find(|member| member.node == name && *member != node);
    if let Some(earlier) = earlier {
        if linked.contains(&earlier) {
            return Err(format!(
                "another node {name} is linked; hint: give each node its own name, or stop the other one"
            ));
        }
        if node < earlier {
            return Err(format!(
                "the clock of {name} was behind when it began, so it counts as older than before; hint: correct the clock, and start the daemon with an empty data directory"
            ));
        }
    }
    let remove = earlier.map(|earlier| Command::Member(MemberChange::Remove(earlier)));
    let join = Command::join(node, cell);
    let describe = Command::Describe { node: name, profile };
    Ok(remove.into_iter().chain([join, describe]).collect())
}

fn refused(agreed: Agreed) -> Option<String> {
    if let Agreed::Refused(refusal) = agreed {
        Some(refusal.to_string())
    } else {
        None
    }
}

#[cfg(test)]
mod tests;
