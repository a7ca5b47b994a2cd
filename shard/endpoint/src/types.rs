//! The types of each node, and how a session keeps their numbers when it moves.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use synapse_shard_types::{Renumbering, Translator, Types};

use crate::door::Door;
use crate::lock;
use crate::session::Session;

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
        moves.retain(|it| Arc::ptr_eq(&it.to, to));
        let is_same = |it: &&Move| it.before == before.digest() && Arc::ptr_eq(&it.from, &from);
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

impl Session {
    fn is_on(&self, door: &Door) -> bool {
        self.types.as_ref().is_some_and(|it| Arc::ptr_eq(it, &door.types))
    }

    /// Whether it cannot move to this node yet.
    pub(crate) fn lacks_types(&self, door: &Door) -> bool {
        self.relay.knows_types() && !self.is_on(door) && door.types.latest().is_none()
    }

    /// Comes before each transaction. A client that knows no numbers takes those of the node, as `pg_dump` must.
    pub(crate) fn follow_types(&mut self, door: &Door) {
        let stays = self.is_on(door);
        if stays && self.relay.translator().is_none() || self.relay.is_split() {
            return;
        }
        let from = self.types.replace(Arc::clone(&door.types)).and_then(|it| it.latest());
        let (Some(from), Some(types), true) = (from, door.types.latest(), self.relay.knows_types()) else {
            return;
        };
        let before = self.relay.translator().map(|it| Arc::clone(&it.renumbering));
        let renumbering = match before {
            Some(before) if stays => before,
            before => door.types.after_move(&before.unwrap_or_default(), from, &types),
        };
        self.relay
            .translate_with((!renumbering.is_empty()).then_some(Translator { renumbering, types }));
    }
}
