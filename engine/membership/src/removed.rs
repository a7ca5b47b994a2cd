//! Keeps removed nodes out. If they were a majority, they can return together and elect a leader among themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_cluster::State;
use synapse_engine_context::idle::next_tick;
use synapse_engine_identity::Origin;
use synapse_engine_metadata::Metadata;
use tokio::time::Instant;

use crate::founding::removal;
use crate::membership::Membership;
use crate::messages::Removal;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// While this node knows a leader, a peer's word that it is a member counts for so long.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);

impl Membership {
    /// Asks each peer whether this node was removed: when it is linked, and from time to time.
    pub(crate) async fn watch_removal(&self) {
        let mut confirmed = BTreeMap::<Origin, Instant>::new();
        loop {
            next_tick(POLL_INTERVAL).await;
            let (mut peers, state) = (self.post.linked(), self.state());
            let valid = CONFIRMED_FOR / if self.leader().is_some() { 1 } else { 5 };
            confirmed.retain(|peer, at| peers.contains(peer) && at.elapsed() < valid);
            // If two parts of a cluster have removed each other, both go on.
            let has_say = |peer: Origin| state.as_ref().is_none_or(|state| state.removed_from(peer).is_none());
            peers.retain(|peer| has_say(*peer) && !confirmed.contains_key(peer));
            let answers = join_all(peers.into_iter().map(|peer| self.ask_standing(peer))).await;
            let answers: Vec<_> = answers.into_iter().flatten().collect();
            let confirm = answers.iter().filter(|it| it.founded && it.removed.is_none());
            confirmed.extend(confirm.map(|it| (it.origin, Instant::now())));
            if let Some(removal) = removal(&answers) {
                self.removed.send_replace(Some(removal));
            }
        }
    }

    /// Whether a node has no part in the log any more. One that is being removed is a voter for a moment longer.
    pub(crate) fn has_left(&self, log: &Metadata, node: Origin) -> bool {
        let was_removed = self.shared.members().was_removed(node) || log.watch().borrow().removed_from(node).is_some();
        was_removed && !log.progress().voters.contains(&node)
    }

    /// How a node was removed, if it was. One that was given up copies the node that tells it so: only its own cell does.
    pub(crate) fn removal_of(&self, state: &State, node: Origin) -> Option<Removal> {
        let (cell, given_up) = (state.removed_from(node)?, state.was_given_up(node));
        (!given_up || cell == self.shared.cell()).then(|| Removal {
            given_up,
            cut: state.members(cell).cut(node),
            by: self.shared.me.node,
        })
    }
}
