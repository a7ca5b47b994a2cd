//! What the other members wait to hear from this node. It says each thing once it is true, and still knows it after a
//! crash.

use synapse_engine_cluster::reconfiguration::Carryover;
use synapse_engine_cluster::{Command, Location, Profile, State};
use synapse_engine_context::config::endpoint::Writes;
use synapse_engine_context::peer::Peer;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::lock;
use synapse_engine_identity::Origin;
use synapse_engine_replication::{Duty, MemberChange};

use crate::membership::own_address;

/// How this node describes itself, if the others know something else: its program or its address has changed.
fn description(shared: &Shared, state: &State) -> Option<Command> {
    let node = shared.me.node;
    let known = state
        .profile(node)
        .filter(|_| state.members(shared.cell()).contains(shared.me))?;
    let profile = Profile {
        address: own_address(&shared.config).unwrap_or_else(|| known.address.clone()),
        commands: Command::VERSION,
    };
    (profile != *known).then_some(Command::Describe { node, profile })
}

/// Where this node is, if the others know something else.
fn location(shared: &Shared, state: &State) -> Vec<Command> {
    if !state.members(shared.cell()).contains(shared.me) {
        return Vec::new();
    }
    let endpoint = shared.config.endpoint.as_ref();
    let as_writer = endpoint.filter(|it| it.writes == Writes::One && it.priority > 0);
    let location = shared.config.node.region.clone().map(|region| Location {
        region,
        writer: as_writer.map(|it| it.quorum_size.map_or(0, |size| size.get().into())),
    });
    state.relocate(shared.me.node, location.as_ref())
}

/// Only a node with an endpoint acknowledges commits for a quorum. What is pruned, all have applied.
fn has_carried_over(shared: &Shared, state: &State, carryover: &mut Carryover) -> bool {
    let log = shared.logs.journal.existing(shared.me);
    let log = log.filter(|log| shared.config.endpoint.is_some() && log.end() > log.begin());
    let stored = |peer: Origin| {
        let peers = shared.peers();
        let beat = peers.get(&peer.node).and_then(|peer| peer.beat.as_ref());
        beat.map(|(beat, _)| beat.durable.get(shared.me)).unwrap_or_default()
    };
    log.is_none_or(|log| carryover.is_done(state.members(shared.cell()), shared.me, log.end(), stored))
}

/// What can be said now.
pub(crate) fn due(shared: &Shared, state: &State, carryover: &mut Carryover) -> Vec<Command> {
    let (by, members) = (shared.me.node, state.members(shared.cell()));
    let said = members.duties(by).filter_map(|duty| match duty {
        Duty::Count(_) | Duty::Complete { .. } if !has_carried_over(shared, state, carryover) => None,
        // The kernel knows the members of the state already.
        Duty::Count(joiner) => Some(MemberChange::Count { joiner, by }),
        Duty::Hold { removed, asked } => {
            // While the link is up, transactions of the removed node may still come over it.
            let still_comes = |peer: &Peer| peer.link.is_some() && peer.linked == Some(removed);
            if shared.peers().get(&removed.node).is_some_and(still_comes) {
                return None;
            }
            let log = shared.logs.journal.log(removed).ok()?;
            let up_to = log.end();
            (log.durable() == up_to).then_some(MemberChange::Hold {
                removed,
                asked,
                by,
                up_to,
            })
        }
        Duty::Complete { asked } => {
            let applied = shared
                .stream
                .kernel()
                .is_some_and(|kernel| lock(&kernel).stability().is_complete());
            let held = |removed| {
                let log = shared.logs.journal.log(removed).ok();
                log.map(|log| log.durable()) >= members.cut(removed)
            };
            (applied && members.removed().all(held)).then_some(MemberChange::Complete { asked, by })
        }
    });
    let said = said.map(Command::Member).chain(description(shared, state));
    said.chain(location(shared, state)).collect()
}
