//! `COPY FROM` runs in all cells at once. Each gets all the data, and its `WHERE` keeps its own rows.
//!
//! So the servers read the formats, and an error names the client's line. The relay passes the data to the branch in use, and the
//! endpoint gives the others the same messages.

use synapse_engine_identity::CellName;
use synapse_shard_map::{Found, Shard, ShardSet};

use super::{Splitting, cannot_cut};
use crate::backend::Answer;
use crate::misrouted::{WRONG_CELL, moved, row_of_another_cell};
use crate::requests::{ALL_ROWS, NO_ARGUMENTS, Sent, Stalled};
use crate::wire::{FromClient, FromServer, Request, Response, put};
use crate::{Binding, Problem, Relay, Step, Task};

/// The other branches get the data in pieces of this size.
const PIECE_BYTES: usize = 128 << 10;

#[derive(Clone, Debug, Default)]
pub(crate) struct Copying {
    /// The text for the branch in use.
    own: Vec<u8>,
    /// Those for the others, until the endpoint takes them.
    others: Vec<(CellName, String)>,
    /// What each branch takes.
    shards: Vec<(CellName, ShardSet)>,
    /// The messages that the others lack.
    messages: Vec<u8>,
    /// Whether the last one is among them, or has gone.
    has_ended: bool,
    /// How many rows the others have taken.
    rows: u64,
    is_query: bool,
}

impl Relay {
    /// What each other branch has to begin.
    pub fn take_copies(&mut self) -> Vec<(CellName, String)> {
        let copying = self.exchange.copying.as_mut();
        copying.map(|it| std::mem::take(&mut it.others)).unwrap_or_default()
    }

    /// Their next messages, and whether these are the last.
    pub fn take_copied(&mut self) -> (Vec<u8>, bool) {
        let copying = self.exchange.copying.as_mut();
        copying
            .map(|it| (std::mem::take(&mut it.messages), it.has_ended))
            .unwrap_or_default()
    }

    /// One of them has ended with so many rows.
    pub fn note_copied(&mut self, rows: u64) {
        self.exchange.copying.iter_mut().for_each(|it| it.rows += rows);
    }

    /// Returns whether this is the command tag of a `COPY` in the branch in use. If so, the client gets the one for all branches.
    /// A `Query` that is a transaction has it only after its commit.
    pub(crate) fn has_copied(&mut self, tag: Response<'_>) -> bool {
        let Some(copying) = self.exchange.copying.take_if(|it| it.has_ended) else {
            return false;
        };
        let tag = format!("COPY {}\0", copying.rows + tag.count()).into_bytes();
        match copying.is_query && self.exchange.is_implicit {
            true => self.exchange.owed = Some(tag),
            false => self.output.push(FromServer::CommandComplete, &tag),
        }
        true
    }

    /// What it means that a cell has refused a row. No move explains a shard that the cell was not to take.
    pub(crate) fn refused_row(&self, refusal: &Problem) -> Problem {
        let shard_of = |message: &str| {
            let (cell, shard) = message.strip_prefix("cell ")?.split_once(" does not write shard ")?;
            Some((cell.parse::<CellName>().ok()?, Shard(shard.parse().ok()?)))
        };
        let Some((cell, shard)) = shard_of(&refusal.message) else {
            return moved();
        };
        let mut copied = self.exchange.copying.iter().flat_map(|it| &it.shards);
        let routed = match copied.find(|(it, _)| *it == cell) {
            Some((_, shards)) => *shards,
            None => self
                .transaction
                .routing
                .as_ref()
                .map_or(ShardSet::ALL, |it| it.shards()),
        };
        match routed.contains(shard) {
            true => moved(),
            false => row_of_another_cell(refusal),
        }
    }
}

impl Binding<'_> {
    pub(super) fn copy(&mut self, it: &Splitting, is_query: bool) -> Sent {
        let Some(copying) = &mut self.relay.exchange.copying else {
            return self.begin_copies(it);
        };
        copying.is_query = is_query;
        let sql = copying.own.clone();
        self.runs(it.verdict.effect)?;
        self.backend.has_unnamed = false;
        if is_query {
            self.close_exchange(FromClient::Query, &[&sql, b"\0"]);
            return Ok(());
        }
        // No message of ours may follow it, so it cannot have a name that has to be closed.
        self.send(FromClient::Parse, &[b"\0", &sql, &[0; 3]], Answer::Hidden);
        self.send(FromClient::Bind, &[b"\0\0", NO_ARGUMENTS], Answer::Hidden);
        self.send(FromClient::Execute, &[b"\0", ALL_ROWS], Answer::Passed);
        Ok(())
    }

    /// Each attempt goes by the latest map, until every cell has entered its shards.
    fn begin_copies(&mut self, it: &Splitting) -> Sent {
        let (cells, split) = (self.cells_of(ShardSet::ALL), it.route().1);
        let mut entered = Vec::new();
        for shards in &cells {
            let cell = match self.found(*shards) {
                Found::Cell(cell) if self.has_entered(cell, *shards) => cell,
                Found::Cell(_) | Found::Several(..) | Found::Unknown => {
                    return self.begin_part(it, *shards).and(Err(Stalled));
                }
            };
            entered.push((cell, *shards));
        }
        if entered[0].0 != self.backend.cell {
            return self.enter(it, cells[0]).and(Err(Stalled));
        }
        let text = |(cell, shards): &(CellName, ShardSet)| {
            let sql = split.filtered(&it.sql, &shards.bits(), false)?;
            Some((*cell, String::from_utf8(sql).ok()?))
        };
        let own = split.filtered(&it.sql, &(ShardSet::ALL - cells[0]).bits(), true);
        let Some((own, others)) = own.zip(entered[1..].iter().map(text).collect::<Option<Vec<_>>>()) else {
            return self.refuse_statement(cannot_cut());
        };
        others
            .iter()
            .for_each(|(cell, _)| self.relay.routing().span.writes_in(*cell));
        self.begin_part(it, cells[0])?;
        self.relay.exchange.copying = Some(Box::new(Copying {
            own,
            others,
            shards: entered,
            ..Copying::default()
        }));
        self.relay.step = Some(Step::Span(Task::BeginCopies));
        Err(Stalled)
    }

    /// Notes a message of a `COPY` for the other branches. They take the last one first, so that their errors fail this one.
    pub(crate) fn mirror(&mut self, message: Request<'_>) -> Sent {
        let Some(copying) = self.relay.exchange.copying.as_mut().filter(|it| !it.has_ended) else {
            return Ok(());
        };
        match message.tag {
            FromClient::CopyData if copying.messages.len() < PIECE_BYTES => {
                put(&mut copying.messages, message.tag, &[message.body]);
                return Ok(());
            }
            FromClient::CopyData => {}
            FromClient::CopyDone => {
                put(&mut copying.messages, message.tag, &[]);
                copying.has_ended = true;
            }
            _ => {
                self.relay.exchange.copying = None;
                return Ok(());
            }
        }
        self.relay.step = Some(Step::Span(Task::Copy));
        Err(Stalled)
    }

    /// The `COPY` of another branch has failed.
    pub fn copy_fails(&mut self, problem: Problem) {
        put(
            &mut self.backend.outgoing,
            FromClient::CopyFail,
            &[b"another cell has refused a row\0"],
        );
        let problem = match problem.code.as_bytes() == WRONG_CELL {
            true => self.relay.refused_row(&problem),
            false => problem,
        };
        self.relay.exchange.copying = None;
        self.is_cancelled_for(problem);
    }
}
