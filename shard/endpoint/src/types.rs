//! The types of each node, and how a session keeps their numbers when it moves.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use synapse_shard_oids::{Renumbering, Translator, Types};
use synapse_shard_relay::Relay;

use crate::lock;
use crate::node_pools::NodePools;

/// How many moves to one node are remembered.
const MOVES_MAX: usize = 8;

/// What a node has last said of its types. Its sessions need that when the node is gone.
#[derive(Default)]
pub(crate) struct NodeTypes {
    latest: Mutex<Option<Arc<Types>>>,
    /// Thousands of sessions make the same move.
    moves: Mutex<VecDeque<Move>>,
}

struct Move {
    before: u64,
    from: Arc<Types>,
    to: Arc<Types>,
    after: Arc<Renumbering>,
}

impl NodeTypes {
    pub(crate) fn latest(&self) -> Option<Arc<Types>> {
        lock(&self.latest).clone()
    }

    pub(crate) fn set(&self, types: Types) {
        *lock(&self.latest) = Some(Arc::new(types));
    }

    fn after_move(&self, before: &Renumbering, from: Arc<Types>, to: &Arc<Types>) -> Arc<Renumbering> {
        let mut moves = lock(&self.moves);
        moves.retain(|known| Arc::ptr_eq(&known.to, to));
        let is_same = |known: &&Move| known.before == before.digest() && Arc::ptr_eq(&known.from, &from);
        if let Some(known) = moves.iter().find(is_same) {
            return Arc::clone(&known.after);
        }
        let after = Arc::new(before.after_move(&from, to));
        moves.truncate(MOVES_MAX - 1);
        moves.push_front(Move {
            before: before.digest(),
            from,
            to: Arc::clone(to),
            after: Arc::clone(&after),
        });
        after
    }
}

/// The types of the node of a session's last transaction.
#[derive(Default)]
pub(crate) struct SessionTypes(Option<Arc<NodeTypes>>);

impl SessionTypes {
    fn is_on(&self, node_pools: &NodePools) -> bool {
        self.0
            .as_ref()
            .is_some_and(|types| Arc::ptr_eq(types, &node_pools.types))
    }

    /// Whether the session cannot move to this node yet.
    pub(crate) fn lack(&self, relay: &Relay, node_pools: &NodePools) -> bool {
        relay.knows_types() && !self.is_on(node_pools) && node_pools.types.latest().is_none()
    }

    /// Comes before each transaction. A client that knows no numbers takes those of the node, as `pg_dump` must.
    pub(crate) fn follow(&mut self, relay: &mut Relay, node_pools: &NodePools) {
        let stays = self.is_on(node_pools);
        if stays && relay.translator().is_none() || relay.transaction.is_on_replica {
            return;
        }
        let from = self
            .0
            .replace(Arc::clone(&node_pools.types))
            .and_then(|types| types.latest());
        let (Some(from), Some(types), true) = (from, node_pools.types.latest(), relay.knows_types()) else {
            return;
        };
        let before = relay.translator().map(|translator| Arc::clone(&translator.renumbering));
        let renumbering = match before {
            Some(before) if stays => before,
            before => node_pools.types.after_move(&before.unwrap_or_default(), from, &types),
        };
        relay.translate_with((!renumbering.is_empty()).then_some(Translator { renumbering, types }));
    }
}
