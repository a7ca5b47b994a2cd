//! Answers a peer that asks for values of a row: the row's content here, once no crash can undo it.

use std::collections::BTreeSet;
use std::rc::Rc;

use synapse_engine_change::Block;
use synapse_engine_identity::{ColumnId, RowId, VersionVector};
use synapse_engine_plan::search::{self, Reply};
use synapse_engine_plan::{Removal, replaces, take_away};
use synapse_wal_types::{Lsn, Xid};

use super::ask::Told;
use crate::catalog::row_id;
use crate::network::Message;
use crate::postgres::{Row, Table};
use crate::world::{Event, World};

/// One in this many answers is soon followed by a crash of the server. Other crashes may come at any time.
const CRASHES_ONE_IN: u64 = 3;

/// A question of a peer that is being answered.
#[derive(Clone, Debug)]
pub(crate) struct Question {
    pub(crate) peer: usize,
    pub(crate) id: u64,
    pub(crate) table: Table,
    pub(crate) key: u64,
    pub(crate) columns: Vec<ColumnId>,
    /// What the peer has seen. It asks for the row of that state, not for a later row with the same key.
    pub(crate) seen: VersionVector,
    pub(crate) about: search::Question,
    pub(crate) state: Stand,
}

/// The state of an answer.
#[derive(Clone, Debug)]
pub(crate) enum Stand {
    Unread,
    /// These transactions have committed but are not visible yet. One of them may have brought the row to its key,
    /// because peers ask only about updates that capture here has read.
    AwaitsLate(Vec<Xid>),
    /// The answer. It may be sent when the WAL is flushed and captured up to this position. The version vector is what
    /// was applied when the row was read.
    Read(Option<Row>, Lsn, VersionVector),
}

impl World {
    /// Processes a peer's question, and answers it or schedules the next attempt.
    pub(crate) fn tell(&mut self, node: usize, mut question: Question) {
        if let Some(reply) = self.reply_at_once(node, &question) {
            return self.answer(node, &question, Err(reply));
        }
        let run = self.nodes[node].run;
        let is_open = !self.nodes[node].has_term_ended()
            && self.is_in_doubt(node, row_id(question.table, question.key), &question.columns);
        // A row as an update has found it has only values that another node has applied.
        let is_old = matches!(question.about, search::Question::RowBefore(_));
        let (applied, may_answer) = (self.frontier(node), is_old || self.nodes[node].may_answer() && !is_open);
        let n = &mut self.nodes[node];
        let Some(daemon) = n.daemon.as_ref() else { return };
        let in_progress = n.server.xacts.in_progress(None);
        let row = n.server.row(question.table, question.key);
        let captured = daemon.kernel.stamper().state().captured;
        let is_read = |end: Lsn| {
            let mut commits = n.server.wal.commits().iter().rev();
            commits
                .find(|commit| commit.end <= end)
                .is_none_or(|last| last.end <= captured)
        };
        let read = |row| Stand::Read(row, n.server.wal.inserted(), applied);
        question.state = match question.state {
            Stand::Unread => match daemon.kernel.late(&in_progress) {
                late if !late.is_empty() => Stand::AwaitsLate(late),
                _ => read(row),
            },
            Stand::AwaitsLate(late) if in_progress.iter().any(|t| late.contains(&t.xid)) => Stand::AwaitsLate(late),
            Stand::AwaitsLate(_) => read(row),
            read @ Stand::Read(..) => read,
        };
        match &question.state {
            Stand::Read(row, end, applied) if *end <= n.server.wal.flushed() && is_read(*end) && may_answer => {
                let (row, mut applied) = (row.clone(), applied.clone());
                applied.advance(self.nodes[node].origin, *end);
                let told = match is_old {
                    true => self.old_row(node, &question, row, &applied),
                    false => self.present_row(node, &question, row, &applied).ok_or(Reply::No),
                };
                if self.rng.one_in(CRASHES_ONE_IN) && question.peer != node {
                    let life = self.nodes[node].life;
                    let delay = self.rng.latency(300);
                    self.schedule.after(delay, Event::Crash { node, life });
                }
                self.answer(node, &question, told);
            }
            Stand::Unread | Stand::AwaitsLate(_) | Stand::Read(..) => {
                n.server.flush_wanted = true;
                n.process.is_awaited |= !may_answer || matches!(question.state, Stand::AwaitsLate(_));
                self.after_server(node);
                let delay = self.rng.latency(300);
                self.schedule.after(delay, Event::Question { node, run, question });
            }
        }
    }

    fn answer(&mut self, node: usize, question: &Question, told: Told) {
        let Question {
            peer, id, table, key, ..
        } = *question;
        self.nodes[node].told.extend(told.iter().flatten().skip(1).flatten());
        self.trace(node, || format!("tells n{} of {table:?} {key}: {told:?}", peer + 1));
        match peer == node {
            true => self.told(node, id, told),
            false => self.send(node, peer, Message::Told { id, told }),
        }
    }

    /// The answer, if no row has to be read for it.
    fn reply_at_once(&self, node: usize, question: &Question) -> Option<Reply> {
        let n = &self.nodes[node];
        let applied = n.daemon.as_ref()?.kernel.stamper().applied();
        match (question.about, &question.state) {
            (search::Question::InDoubt, _) => Some(if n.is_in_doubt() { Reply::Yes } else { Reply::No }),
            (search::Question::RowBefore(moved), Stand::Unread) if applied.covers(moved) => Some(Reply::No),
            (search::Question::RowBefore(_), Stand::Unread) => {
                (!self.has_settled(node, &question.seen)).then_some(Reply::Silent)
            }
            _ => None,
        }
    }

    fn present_row(&mut self, node: usize, of: &Question, row: Option<Row>, applied: &VersionVector) -> Option<Row> {
        let (table, key) = (of.table, of.key);
        let row = row.filter(|_| !self.is_another(node, (table, key), Removal::Any, applied, &of.seen));
        let row = row.or_else(|| self.as_written(node, of));
        let is_early = matches!(of.about, search::Question::RowAfter(moved) if !applied.covers(moved));
        row.filter(|_| !is_early && !self.is_in_doubt(node, row_id(table, key), &of.columns))
    }

    /// As `engine/node/src/answer/before.rs`.
    fn old_row(&mut self, node: usize, of: &Question, row: Option<Row>, applied: &VersionVector) -> Told {
        let (row, id) = (row.ok_or(Reply::No)?, row_id(of.table, of.key));
        let known = self.daemon(node).ok_or(Reply::Silent)?.kernel.registers_mut().known(id);
        let n = &mut self.nodes[node];
        if known
            .iter()
            .any(|txn| txn.origin == n.origin && txn.lsn > n.disk.end(n.origin))
        {
            n.process.is_awaited = true;
            return Err(Reply::Silent);
        }
        let unseen = self.journalled(node, &of.seen, applied);
        let mut changes = unseen.iter().flat_map(|block| block.changes_of(0));
        match changes.any(|change| replaces(self.catalog(node), &change, id, &of.columns)) {
            true => Err(Reply::No),
            false => Ok(row),
        }
    }

    /// Whether a commit that may be void has replaced a row, or its values in these columns.
    fn is_in_doubt(&self, node: usize, row: RowId, columns: &[ColumnId]) -> bool {
        let n = &self.nodes[node];
        let [after, all] = [n.standing(), Lsn::MAX].map(|lsn| VersionVector::from_iter([(n.origin, lsn)]));
        let replaces = |block: &Rc<Block>| {
            block
                .changes_of(0)
                .any(|change| replaces(self.catalog(node), &change, row, columns))
        };
        n.is_in_doubt()
            && self
                .journalled(node, &after, &all)
                .iter()
                .filter(|block| block.transactions[0].term.is_some())
                .any(replaces)
    }

    /// Whether a transaction that is `applied` here and that the peer has not `seen` deleted a row with this key.
    pub(crate) fn is_another(
        &self,
        node: usize,
        (table, key): (Table, u64),
        by: Removal,
        applied: &VersionVector,
        seen: &VersionVector,
    ) -> bool {
        let (mut rows, mut gone) = (BTreeSet::from([row_id(table, key)]), BTreeSet::new());
        for block in self.journalled(node, seen, applied) {
            block
                .changes_of(0)
                .for_each(|change| take_away(self.catalog(node), &change, by, &mut rows, &mut gone));
        }
        !gone.is_empty()
    }
}

#[cfg(test)]
mod tests;
