//! Asks other nodes for values that no journal here holds, of rows that are restored as a whole.

use std::collections::VecDeque;

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, RowId, TxnId};
use synapse_engine_plan::MissingValues;

use super::job::{Job, Stage};
use crate::catalog::{datum, row_id, table_of};
use crate::network::Message;
use crate::postgres::{Row, Table};
use crate::world::{Event, World};

/// A row that a peer was asked for.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    row: RowId,
    columns: Vec<ColumnId>,
    /// The peers to ask next if this one does not have the row.
    others: VecDeque<usize>,
    /// Whether the peer is the node whose write makes the row exist. Without its answer the values remain unknown.
    decisive: bool,
    /// The key change that has brought the row. Every peer has to answer then, and counts only if it has applied that.
    moved: Option<TxnId>,
    /// Whether a peer has not answered.
    is_open: bool,
}

impl World {
    /// Asks for rows. The job waits for all answers.
    pub(super) fn ask(&mut self, node: usize, missing: Vec<MissingValues>) {
        let Some(mut job) = self.daemon(node).and_then(|daemon| daemon.job.take()) else {
            return;
        };
        job.stage = Stage::Asking;
        self.report.add("values asked for", missing.len());
        for MissingValues { row, authors, unknown } in missing {
            let forgotten = authors.into_iter().flat_map(|(_, columns)| columns);
            let columns = unknown.into_iter().chain(forgotten).collect();
            let moved = job.left_behind.get(&row).map(|stamp| stamp.txn);
            let (first, others) = self.may_have(node, row, moved.is_some());
            let question = Asked {
                row,
                columns,
                others,
                decisive: first.is_some(),
                moved,
                is_open: false,
            };
            self.ask_next(node, &mut job, question, first);
        }
        let all = job.asked.is_empty();
        if let Some(daemon) = self.daemon(node) {
            daemon.job = Some(job);
        }
        if all {
            self.write_resolved(node);
        }
    }

    /// The peer to ask first, and the peers to ask after it.
    fn may_have(&mut self, node: usize, row: RowId, is_moved: bool) -> (Option<usize>, VecDeque<usize>) {
        let Some(holders) = self.daemon(node).map(|daemon| daemon.kernel.holders(row)) else {
            return (None, VecDeque::new());
        };
        let first = holders.first.map(|origin| self.index_of(origin));
        let members = &self.nodes[node].members;
        let others = self
            .present()
            .filter(|(_, n)| members.contains(n.origin))
            .map(|(at, _)| at);
        let others = others.filter(|peer| (holders.others || is_moved) && *peer != node && Some(*peer) != first);
        (first, others.collect())
    }

    fn ask_next(&mut self, node: usize, job: &mut Job, mut wanted: Asked, peer: Option<usize>) {
        let Some(peer) = peer.or_else(|| wanted.others.pop_front()) else {
            job.told.insert(wanted.row, None);
            job.is_unanswered |= wanted.is_open;
            self.report.add("rows gone meanwhile", 1);
            return;
        };
        let mut seen = self.frontier(node);
        seen.advance(job.origin, job.last);
        let me = self.nodes[node].origin;
        let Some(daemon) = self.daemon(node) else { return };
        seen.advance(me, daemon.kernel.stamper().state().captured);
        let id = daemon.next_ask;
        daemon.next_ask += 1;
        let (table, key, columns) = (table_of(wanted.row.table), job.key(wanted.row), wanted.columns.clone());
        let moved = wanted.moved.filter(|_| !wanted.decisive);
        job.asked.insert(id, wanted);
        self.trace(node, || format!("asks n{} for {table:?} {key}: {id}", peer + 1));
        let message = Message::Ask {
            id,
            table,
            key,
            columns,
            seen,
            moved,
        };
        self.send(node, peer, message);
        let run = self.nodes[node].run;
        let patience = self.rng.between(1_000_000, 5_000_000) / if self.options.joined { 10 } else { 1 };
        self.schedule.after(patience, Event::Unanswered { node, run, ask: id });
    }

    /// Handles the answer of a peer.
    pub(super) fn told(&mut self, node: usize, id: u64, row: Option<Row>) {
        let Some(mut job) = self.daemon(node).and_then(|daemon| daemon.job.take()) else {
            return;
        };
        let wanted = job.asked.remove(&id).filter(|_| job.stage == Stage::Asking);
        let answered = wanted.is_some();
        match (wanted, row) {
            (Some(wanted), Some(row)) => drop(job.told.insert(wanted.row, Some(row))),
            (Some(wanted), None) => {
                let next = Asked {
                    decisive: false,
                    ..wanted
                };
                self.ask_next(node, &mut job, next, None);
            }
            (None, _) => {}
        }
        let (all, is_unanswered) = (answered && job.asked.is_empty(), job.is_unanswered);
        if let Some(daemon) = self.daemon(node) {
            daemon.job = Some(job);
        }
        if all && is_unanswered {
            self.roll_back(node);
        } else if all {
            self.write_resolved(node);
        }
    }

    /// Handles a peer that has not answered in time. If it was the decisive one, the job is rolled back and tried
    /// again.
    pub(crate) fn unanswered(&mut self, node: usize, ask: u64) {
        let Some(daemon) = self.daemon(node) else { return };
        let asking = daemon.job.as_mut().filter(|job| job.stage == Stage::Asking);
        let mut wanted = asking.and_then(|job| job.asked.get_mut(&ask));
        wanted
            .iter_mut()
            .for_each(|wanted| wanted.is_open = wanted.moved.is_some());
        match wanted.map(|wanted| wanted.decisive) {
            None => {}
            Some(false) => self.told(node, ask, None),
            Some(true) => {
                daemon.merge_max = 1;
                self.report.add("questions unanswered", 1);
                self.roll_back(node);
            }
        }
    }

    /// The values of a row that does not exist here, from the writes that won it. They are for a peer whose journal has
    /// forgotten these writes. Counters are missing, because no single write contains their value.
    pub(super) fn as_written(&mut self, node: usize, table: Table, key: u64, columns: &[ColumnId]) -> Option<Row> {
        let row = row_id(table, key);
        let registers = self.daemon(node)?.kernel.registers_mut();
        if !registers.may_return(row) {
            return None;
        }
        let (winners, rules) = (registers.winners(row), registers.rules(row));
        let mut found = vec![None; table.columns().len()];
        for column in columns.iter().filter(|column| !rules.counters.contains(**column)) {
            let at = usize::from(column.0);
            let (txn, _) = winners.iter().find(|(_, carried)| carried.contains(*column))?;
            let value: Value<'_> = self.written(node, *txn, row).value(at)?;
            found[at] = datum(value)?;
        }
        Some(found)
    }
}
