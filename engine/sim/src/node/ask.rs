//! Asks other nodes for values that no journal here holds, of rows that are restored as a whole.

use synapse_engine_change::Value;
use synapse_engine_identity::{ColumnId, NodeId, RowId, TxnId};
use synapse_engine_plan::MissingValues;
use synapse_engine_plan::search::{KeyChanges, Next, Question, Reply, Search, seen_by};

use super::job::{Job, Stage, text};
use super::tell::{self, Stand};
use crate::catalog::{datum, row_id, table_of};
use crate::network::Message;
use crate::postgres::Row;
use crate::world::{Event, World};

/// A row that a node was asked for.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    row: RowId,
    columns: Vec<ColumnId>,
    search: Search,
}

/// A row, or the answer that has none.
pub(crate) type Told = Result<Row, Reply>;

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
            let members = self.present().map(|(_, n)| n.origin);
            let members = members.filter(|origin| self.nodes[node].members.contains(*origin));
            let nodes: Vec<NodeId> = members.map(|origin| origin.node).collect();
            let Some(daemon) = self.daemon(node) else { return };
            let search = Search::new(&mut daemon.kernel, &nodes, row, moved);
            self.ask_next(node, &mut job, Asked { row, columns, search });
        }
        self.go_on(node, job);
    }

    fn go_on(&mut self, node: usize, job: Job) {
        let (all, is_unanswered) = (job.asked.is_empty(), job.is_unanswered);
        let Some(daemon) = self.daemon(node) else { return };
        daemon.job = Some(job);
        if is_unanswered {
            daemon.merge_max = 1;
            self.report.add("questions unanswered", 1);
            self.roll_back(node);
        } else if all {
            self.write_resolved(node);
        }
    }

    fn ask_next(&mut self, node: usize, job: &mut Job, mut wanted: Asked) {
        let (peer, question) = match wanted.search.next() {
            Next::Ask(peer, question) => (peer, question),
            Next::Unanswered => return job.is_unanswered = true,
            end @ (Next::Gone | Next::Lost) => {
                let place = (table_of(wanted.row.table), job.key(wanted.row));
                self.lost.extend((end == Next::Lost).then_some(place));
                job.told.insert(wanted.row, None);
                return self.report.add("rows gone meanwhile", 1);
            }
        };
        let peer = self.present().find(|(_, n)| n.origin.node == peer).map(|(at, _)| at);
        let put = self.put(node, job, &wanted, question);
        let (peer, mut question) = match (peer, put) {
            (Some(peer), Ok(question)) => (peer, question),
            (_, Err(Ok(row))) => return drop(job.told.insert(wanted.row, Some(row))),
            (_, reply) => {
                wanted
                    .search
                    .reply(reply.err().and_then(Result::err).unwrap_or(Reply::Silent));
                return self.ask_next(node, job, wanted);
            }
        };
        let Some(daemon) = self.daemon(node) else { return };
        let ask = daemon.next_ask;
        (question.id, daemon.next_ask) = (ask, ask + 1);
        job.asked.insert(ask, wanted);
        self.trace(node, || format!("asks n{}: {question:?}", peer + 1));
        let run = self.nodes[node].run;
        match peer == node {
            true => self.schedule.after(100, Event::Question { node, run, question }),
            false => self.send(node, peer, Message::Ask(question)),
        }
        let patience = self.rng.between(1_000_000, 5_000_000) / if self.options.joined { 10 } else { 1 };
        self.schedule.after(patience, Event::Unanswered { node, run, ask });
    }

    /// What is sent for a question. The error is the answer, where that is known without asking.
    fn put(&self, node: usize, job: &Job, wanted: &Asked, about: Question) -> Result<tell::Question, Told> {
        let kernel = &self.nodes[node].daemon.as_ref().ok_or(Err(Reply::Silent))?.kernel;
        let mut question = tell::Question {
            peer: node,
            id: 0,
            table: table_of(wanted.row.table),
            key: job.key(wanted.row),
            columns: wanted.columns.clone(),
            seen: self.frontier(node),
            about,
            state: Stand::Unread,
        };
        question.seen.advance(job.origin, job.last);
        question.seen.advance(kernel.me(), kernel.stamper().state().captured);
        let Question::RowBefore(moved) = about else {
            return Ok(question);
        };
        let first = job.stamps.first().filter(|first| first.txn == moved);
        question.seen = seen_by(kernel, first.ok_or(Err(Reply::Silent))?);
        let key_changes = self.key_changes(node, job, moved);
        let before = key_changes.before(wanted.row).ok_or(Err(Reply::No))?;
        question.key = datum(before.key[0]).flatten().expect("a key is not null");
        question.columns = before.untouched(&wanted.columns);
        match question.columns.is_empty() {
            true => Err(Ok(self.after(node, job, (wanted, moved), &Row::new()))),
            false => Ok(question),
        }
    }

    fn key_changes<'j>(&self, node: usize, job: &'j Job, moved: TxnId) -> KeyChanges<'j> {
        let mut key_changes = KeyChanges::default();
        let blocks = job.blocks.iter().filter(|block| block.stamp(0).txn == moved);
        for change in blocks.flat_map(|block| block.changes_of(0)) {
            let taken = key_changes.take(self.catalog(node), change);
            taken.expect("all nodes have the same tables");
        }
        key_changes
    }

    /// A row after a key change that has `found` it.
    fn after(&self, node: usize, job: &Job, (wanted, moved): (&Asked, TxnId), found: &Row) -> Row {
        let key_changes = self.key_changes(node, job, moved);
        let before = key_changes.before(wanted.row).expect("it was asked for");
        let untouched = before.untouched(&wanted.columns).into_iter();
        let found = untouched.map(|id| text(found[usize::from(id.0)])).collect();
        let mut row = vec![None; table_of(wanted.row.table).columns().len()];
        for (id, text) in wanted.columns.iter().zip(before.after(&wanted.columns, found)) {
            row[usize::from(id.0)] = text.and_then(|text| datum(Value::Text(&text))?);
        }
        row
    }

    /// Handles an answer, or the lack of one.
    pub(crate) fn told(&mut self, node: usize, id: u64, told: Told) {
        let is_awaited = |job: &mut Job| job.stage == Stage::Asking && job.asked.contains_key(&id);
        let Some(mut job) = self.daemon(node).and_then(|daemon| daemon.job.take_if(is_awaited)) else {
            return;
        };
        let mut wanted = job.asked.remove(&id).expect("it is awaited");
        match (told, wanted.search.next()) {
            (Ok(found), Next::Ask(_, Question::RowBefore(moved))) => {
                self.report.add("rows found under their old key", 1);
                let row = self.after(node, &job, (&wanted, moved), &found);
                job.told.insert(wanted.row, Some(row));
            }
            (Ok(row), _) => drop(job.told.insert(wanted.row, Some(row))),
            (Err(reply), _) => {
                wanted.search.reply(reply);
                self.ask_next(node, &mut job, wanted);
            }
        }
        self.go_on(node, job);
    }

    /// The values of a row that does not exist here, from the writes that won it. They are for a peer whose journal has
    /// forgotten these writes. Counters are missing, because no single write contains their value.
    pub(super) fn as_written(&mut self, node: usize, of: &tell::Question) -> Option<Row> {
        let (table, columns, row) = (of.table, &of.columns, row_id(of.table, of.key));
        let registers = self.daemon(node)?.kernel.registers_mut();
        if !registers.may_return(row) {
            return None;
        }
        let (winners, rules) = (registers.winners(row), registers.rules(row));
        let mut found = vec![None; table.columns().len()];
        for column in columns.iter().filter(|column| !rules.counters.contains(**column)) {
            let at = usize::from(column.0);
            let winner = winners.iter().find(|(_, carried)| carried.contains(*column));
            let (txn, _) = winner.filter(|(txn, _)| of.seen.covers(*txn))?;
            let value: Value<'_> = self.written(node, *txn, row).value(at)?;
            found[at] = datum(value)?;
        }
        Some(found)
    }
}
