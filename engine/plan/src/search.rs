//! The search on other nodes for values of a row that no journal here holds: who is asked what, and in which order.
//!
//! The node whose write makes the row exist is asked first. If a key change of that node has brought the row, the search
//! does not depend on it: the node may be dead, or a void commit may have removed the row there. Then the values are
//! taken from a node that still has the row under its old key, or already under its new one.

mod key_changes;

use std::collections::VecDeque;

use synapse_engine_identity::{NodeId, RowId, Stamp, TxnId, VersionVector};
use synapse_engine_replication::{Kernel, Overflow};

use crate::Span;
pub use key_changes::{Before, KeyChanges};

/// A question to one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question {
    /// For the values of the row.
    Row,
    /// The same, but the answer counts only if the node has applied this key change. Before that the key is another row's.
    RowAfter(TxnId),
    /// For the values under the old key, as this key change found them.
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
    /// As [`Next::Gone`], or the row is lost: a concurrent write has replaced it under its old key, and the node that changed
    /// the key is removed, or has replaced it in a void commit.
    Lost,
    /// A node that may have the only copy has not answered. The batch is tried again.
    Unanswered,
}

/// What a key change had seen, its own node's transactions included. `None` while the batch has earlier transactions: a
/// smaller batch commits these first.
pub fn seen_by<O: Overflow>(kernel: &Kernel<O>, moved: &Stamp, batch: Span) -> Option<VersionVector> {
    let earlier = (batch.origin, kernel.frontier().get(batch.origin));
    (moved.txn.lsn == batch.first).then(|| moved.context.iter().chain([earlier]).collect())
}

/// The search for one row.
#[derive(Clone, Debug)]
pub struct Search {
    /// The first one is being asked.
    questions: VecDeque<(NodeId, Question)>,
    /// The node whose write makes the row exist.
    first: Option<NodeId>,
    /// The questions for the row under its old key, until they are needed. The first is to this node.
    before: Vec<(NodeId, Question)>,
    /// What follows if no node has values.
    end: Next,
}

impl Search {
    /// Begins a search among `nodes`, which include this one. `moved` is the last key change of the batch that has brought
    /// the row without all of its values.
    pub fn new<O: Overflow>(kernel: &mut Kernel<O>, nodes: &[NodeId], row: RowId, moved: Option<TxnId>) -> Search {
        let (me, holders) = (kernel.me(), kernel.holders(row));
        let first = holders.first.map(|origin| origin.node);
        let lives_by = kernel.registers_mut().decisive(row);
        // A re-check comes too late for the old key.
        let is_pending = |moved: &TxnId| moved.origin != me && !kernel.frontier().covers(*moved);
        let came = moved
            .filter(is_pending)
            .filter(|moved| lives_by.is_some_and(|by| by.origin == moved.origin && by.lsn >= moved.lsn));
        let peers = nodes.iter().copied();
        let peers = peers.filter(|node| *node != me.node && Some(*node) != first);
        let question = moved.map(Question::RowAfter);
        let others = question.or(holders.others.then_some(Question::Row));
        let ask = |question: Option<Question>| move |node| Some((node, question?));
        let here_first = [me.node].into_iter().chain(peers.clone());
        let mut search = Search {
            questions: peers.filter_map(ask(others)).collect(),
            first,
            before: here_first.filter_map(ask(came.map(Question::RowBefore))).collect(),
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
        let (is_first, came) = (Some(node) == self.first, !self.before.is_empty());
        match (question, reply) {
            (Question::Row, Reply::No) if is_first && came => {
                self.questions.push_front((node, Question::InDoubt));
                // The row may have moved on there. This node keeps its values, because the next key change needs them.
                self.questions.push_front(self.before[0]);
            }
            (_, Reply::No) => {}
            (_, Reply::Yes) => self.do_without_first(),
            // Only a change of policy leaves a row with other nodes, and no link waits for that.
            (Question::Row, Reply::Silent) if !is_first => {}
            (_, Reply::Silent) => {
                self.end = Next::Unanswered;
                match (is_first, came) {
                    (true, true) => self.do_without_first(),
                    (true, false) => self.questions.clear(),
                    (false, _) => {}
                }
            }
        }
    }

    /// The old key is asked for before the new one, because a node may apply the key change between the two questions.
    fn do_without_first(&mut self) {
        if self.end == Next::Gone && !self.before.is_empty() {
            self.end = Next::Lost;
        }
        self.questions = self.before.drain(..).chain(self.questions.drain(..)).collect();
    }
}

#[cfg(test)]
mod tests;
