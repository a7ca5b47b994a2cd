//! The search on other nodes for values of a row that no journal here holds: who is asked what, and in which order.
//!
//! The node whose write makes the row exist is asked first. But it may be dead, or a void commit may have removed the values
//! there. Then they are taken from a node that has the row as that write found it, or that has applied the write.

mod key_changes;

use std::collections::VecDeque;

use synapse_engine_identity::{NodeId, RowId, Stamp, TxnId, VersionVector};
use synapse_engine_replication::{Kernel, Overflow};

pub use key_changes::{Before, KeyChanges};

/// A question to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// For the values of the row.
    Row,
    /// The same, but the answer counts only if the node has applied this write. Before that the key may be another row's.
    RowAfter(TxnId),
    /// For the values as this write found them. After a key change they are under the old key.
    RowBefore(TxnId),
    /// Whether the node may still show rows of void commits.
    InDoubt,
}

/// An answer without values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The node does not have them, or is not in doubt.
    No,
    /// It is in doubt.
    Yes,
    /// It could not answer.
    Silent,
}

/// What follows. The caller ends the search when it gets values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// This node is asked.
    Ask(NodeId, Question),
    /// Whoever deleted the row had seen the write because of which it exists here. That delete is on its way.
    Gone,
    /// As [`Next::Gone`], or the row is lost: concurrent writes have replaced the values, and the first node is removed, or
    /// has replaced them in a void commit.
    Lost,
    /// A node that may have the only copy has not answered. The batch is tried again.
    Unanswered,
}

/// What the first transaction of a batch had seen, its own node's transactions included. Nodes are asked for what a write
/// has found only if it is the first: a smaller batch commits the earlier ones.
pub fn seen_by<O: Overflow>(kernel: &Kernel<O>, first: &Stamp) -> VersionVector {
    let earlier = (first.txn.origin, kernel.frontier().get(first.txn.origin));
    first.context.iter().chain([earlier]).collect()
}

/// The search for one row.
#[derive(Clone, Debug)]
pub struct Search {
    /// The first one is being asked.
    questions: VecDeque<(NodeId, Question)>,
    /// The node whose write makes the row exist.
    first: Option<NodeId>,
    /// The questions that are asked if that node cannot tell. They begin with this node.
    instead: Vec<(NodeId, Question)>,
    /// Whether a key change of that node has brought the row.
    is_moved: bool,
    /// What follows if no node has values.
    end: Next,
}

impl Search {
    /// Begins a search among `nodes`, which include this one. `moved` is the last key change of the batch that has brought
    /// the row without all of its values.
    pub fn new<O: Overflow>(kernel: &mut Kernel<O>, nodes: &[NodeId], row: RowId, moved: Option<TxnId>) -> Search {
        let (me, holders) = (kernel.me(), kernel.holders(row));
        let first = holders.first.map(|origin| origin.node);
        // A re-check comes too late for what a write has found.
        let lives_by = kernel.registers_mut().decisive(row);
        let lives_by = lives_by.filter(|by| by.origin != me && !kernel.frontier().covers(*by));
        let came = moved.filter(|moved| lives_by.is_some_and(|by| by.origin == moved.origin && by.lsn >= moved.lsn));
        let peers = nodes.iter().copied();
        let peers = peers.filter(|node| *node != me.node && Some(*node) != first);
        let ask = |question: Option<Question>| move |node| Some((node, question?));
        let others = moved.map(Question::RowAfter);
        let others = others.or(holders.others.then_some(Question::Row));
        let before = [me.node].into_iter().chain(peers.clone());
        let before = before.filter_map(ask(came.or(lives_by).map(Question::RowBefore)));
        let after = lives_by.filter(|_| came.is_none()).map(Question::RowAfter);
        let mut search = Search {
            first,
            // In this order, because a node may apply the write between the two questions.
            instead: before.chain(peers.clone().filter_map(ask(after))).collect(),
            questions: peers.filter_map(ask(others)).collect(),
            is_moved: came.is_some(),
            end: Next::Gone,
        };
        match first {
            Some(node) => search.questions.push_front((node, Question::Row)),
            None => search.do_without_first(),
        }
        search
    }

    /// What to do now.
    #[must_use]
    pub fn next(&self) -> Next {
        let ask = |(node, question): &(NodeId, Question)| Next::Ask(*node, *question);
        self.questions.front().map_or(self.end, ask)
    }

    /// Takes the answer to the last question.
    pub fn reply(&mut self, reply: Reply) {
        let Some((node, question)) = self.questions.pop_front() else {
            return;
        };
        let (is_first, has_others) = (Some(node) == self.first, !self.instead.is_empty());
        match (question, reply) {
            (Question::Row, Reply::No) if is_first && has_others => {
                self.questions.push_front((node, Question::InDoubt));
                // The row may have moved on there. This node keeps its values, because the next key change needs them.
                if self.is_moved {
                    self.questions.push_front(self.instead[0]);
                }
            }
            (_, Reply::No) => {}
            (_, Reply::Yes) => self.do_without_first(),
            // Only a change of policy leaves a row with other nodes, and no link waits for that.
            (Question::Row, Reply::Silent) if !is_first => {}
            (_, Reply::Silent) => {
                self.end = Next::Unanswered;
                match (is_first, has_others) {
                    (true, true) => self.do_without_first(),
                    (true, false) => self.questions.clear(),
                    (false, _) => {}
                }
            }
        }
    }

    fn do_without_first(&mut self) {
        if self.end == Next::Gone && !self.instead.is_empty() {
            self.end = Next::Lost;
        }
        self.questions = self.instead.drain(..).chain(self.questions.drain(..)).collect();
    }
}

#[cfg(test)]
mod tests;
