//! An `INSERT` whose rows lie in several cells runs once in each. A server first computes the keys that the endpoint cannot read.
//!
//! The client's own statement is only parsed and bound, so it fails and is described as on one server.

mod copy;

use std::collections::{BTreeMap, VecDeque};
use std::iter::repeat;
use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Effect, SessionEffect, Verdict};
use synapse_shard_cut::{Route, Source, Split};
use synapse_shard_map::{Found, Needs, Shard, ShardSet};

use crate::backend::Answer;
use crate::checks::Check;
use crate::handover::NO_CLIENT;
use crate::keys::Arguments;
use crate::names::{Named, Shape};
use crate::requests::{ALL_ROWS, NO_ARGUMENTS, Sent, Stalled};
use crate::state::{Flow, SimpleQuery};
use crate::types::Rows;
use crate::wire::{FromClient, FromServer, Response, formats, numbers, text, values};
use crate::{Binding, Problem};
pub(crate) use copy::Copying;

/// The rows of `RETURNING` wait in memory, because mappers match them with their objects by position.
const RETURNED_BYTES_MAX: usize = 64 << 20;
const OWN: &[u8] = b"synapse_own\0";

/// A statement that is split, from its `Bind` or `Query` on.
#[derive(Clone, Debug)]
pub(crate) struct Splitting {
    verdict: Arc<Verdict>,
    sql: Arc<[u8]>,
    /// The list of its parameters' types as the client has given it, and the server's description.
    types: (Vec<u8>, Shape),
    /// The rest of its `Bind`.
    bound: Vec<u8>,
    stage: Stage,
    /// For each row: its shard, and its key as SQL if a server has computed that.
    keys: Vec<(Option<Shard>, Option<Vec<u8>>)>,
    /// The rows whose keys are being computed.
    computing: VecDeque<usize>,
    last_draw: LastDraw,
    parts: Vec<Part>,
    /// How many of them have been sent, and how many have been answered.
    progress: (usize, usize),
    inserted: u64,
    returned_bytes: usize,
    /// The rows that the client has still to get.
    returned: VecDeque<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Bound,
    Described,
    Computed,
    Divided,
    Answered,
}

/// Where `lastval` finds what one server would answer.
#[derive(Clone, Copy, Debug)]
enum LastDraw {
    /// In the cell of the last row.
    Row,
    /// Where its key was computed.
    Key,
    /// Nowhere: one server would have drawn the key after another column.
    Both,
}

#[derive(Clone, Debug)]
struct Part {
    shards: ShardSet,
    sql: Vec<u8>,
    /// The numbers of its rows in the statement.
    rows: Vec<usize>,
    returned: Vec<Vec<u8>>,
}

impl Splitting {
    pub(crate) fn of_query(verdict: &Arc<Verdict>, sql: &[u8]) -> Box<Self> {
        Box::new(Splitting {
            verdict: Arc::clone(verdict),
            sql: sql.into(),
            types: (vec![0; 2], Shape::default()),
            bound: NO_ARGUMENTS.to_vec(),
            stage: Stage::Bound,
            keys: Vec::new(),
            computing: VecDeque::new(),
            last_draw: LastDraw::Row,
            parts: Vec::new(),
            progress: (0, 0),
            inserted: 0,
            returned_bytes: 0,
            returned: VecDeque::new(),
        })
    }

    pub(crate) fn of_bind(named: &Named, bound: &[u8]) -> Box<Self> {
        let (sql, types) = text(&named.statement.definition);
        let mut it = Splitting::of_query(&named.statement.verdict, sql);
        (it.types.0, it.bound) = (types.to_vec(), bound.to_vec());
        if named.shape.get().is_some() {
            (it.types.1, it.stage) = (Arc::clone(&named.shape), Stage::Described);
        }
        it
    }

    fn route(&self) -> (Arc<Route>, Split) {
        let route = self.verdict.route.clone().expect("only a route is split");
        let split = route.split.clone().expect("only such a route is split");
        (route, split)
    }

    /// A part lacks some parameters, so their types are given.
    fn arguments<'a>(&'a self, sql: &'a [u8]) -> Arguments<'a> {
        let described = self.types.1.get().map(|it| it.parameters.to_vec());
        Arguments {
            types: described.unwrap_or_else(|| numbers(&self.types.0).collect()),
            bound: &self.bound,
            sql,
        }
    }

    /// Takes a row of the query for keys, or an answer to a part.
    fn hear(&mut self, message: Response<'_>, body: &[u8]) {
        match (
            message.tag,
            self.computing.pop_front_if(|_| message.tag == FromServer::DataRow),
        ) {
            (_, Some(row)) => {
                let mut values = values(message.body);
                let (key, shard) = (values.next().flatten(), values.next().flatten());
                let shard = shard.and_then(|it| Some(Shard(str::from_utf8(it).ok()?.parse().ok()?)));
                self.keys[row] = (shard, key.map(<[u8]>::to_vec));
                self.last_draw = match values.next().flatten() {
                    Some(b"row") => LastDraw::Row,
                    Some(b"key") => LastDraw::Key,
                    _ => LastDraw::Both,
                };
            }
            _ if self.stage != Stage::Divided => {}
            (FromServer::DataRow, None) => {
                self.returned_bytes += body.len();
                let rows = &mut self.parts[self.progress.1].returned;
                rows.extend((self.returned_bytes <= RETURNED_BYTES_MAX).then(|| body.to_vec()));
            }
            (FromServer::CommandComplete, None) => {
                self.inserted += message.count();
                self.progress.1 += 1;
            }
            _ => {}
        }
    }

    /// `ON CONFLICT` and triggers can leave rows out. Nothing says which, so the others of that cell may come too early.
    fn put_in_order(&mut self) {
        let numbered = |part: Part| part.rows.into_iter().chain(repeat(usize::MAX)).zip(part.returned);
        let mut all = Vec::from_iter(std::mem::take(&mut self.parts).into_iter().flat_map(numbered));
        all.sort_by_key(|(number, _)| *number);
        self.returned = all.into_iter().map(|(_, row)| row).collect();
    }
}

fn needs(shards: ShardSet) -> Needs {
    Needs { main: false, shards }
}

fn cannot_cut() -> Problem {
    Problem::new(
        "0A000",
        "the statement has rows of several cells, and the endpoint cannot divide it",
    )
    .hint("Send a plain INSERT ... VALUES, or a statement for each shard key.")
}

impl Binding<'_> {
    /// Takes the next step of the statement at the cursor: a `Query`, or an `Execute` for so many rows.
    pub(crate) fn split(&mut self, portal: Option<&[u8]>, limit: usize) -> Sent {
        self.drain()?;
        let Some(mut it) = self.relay.exchange.splitting.take() else {
            return Ok(());
        };
        let is_copy = it.route().1.source == Source::Copy;
        let sent = match it.stage {
            _ if is_copy => self.copy(&it, portal.is_none()),
            Stage::Answered => Ok(()),
            Stage::Bound | Stage::Described | Stage::Computed | Stage::Divided => {
                self.insert_parts(&mut it, portal.is_none())
            }
        };
        match (sent, portal) {
            // After a start over there is no exchange.
            (Err(Stalled), _) if self.relay.exchange.phase == crate::state::Phase::None => return Err(Stalled),
            (Err(Stalled), _) => {
                self.relay.exchange.splitting = Some(it);
                self.backend.is_drained();
                return Err(Stalled);
            }
            (Ok(()), _) if is_copy => return Ok(()),
            (Ok(()), _) => {}
        }
        let (output, count) = (&mut self.relay.output, it.returned.len().min(limit));
        it.returned
            .drain(..count)
            .for_each(|row| output.push(FromServer::DataRow, &row));
        let tag = format!("INSERT 0 {}\0", it.inserted).into_bytes();
        let Some(portal) = portal else {
            (self.relay.exchange.owed, self.relay.exchange.query) = (Some(tag), SimpleQuery::Converted);
            return self.sync();
        };
        match count == limit {
            true => output.push(FromServer::PortalSuspended, &[]),
            false => output.push(FromServer::CommandComplete, &tag),
        }
        if self.relay.exchange.flow != Flow::Held {
            self.release();
        }
        self.relay.routing().span.splits.insert(portal.into(), it);
        Ok(())
    }

    fn insert_parts(&mut self, it: &mut Splitting, is_query: bool) -> Sent {
        if it.stage == Stage::Bound {
            self.send(FromClient::Close, &[b"S", OWN], Answer::Hidden);
            let definition = [&it.sql[..], b"\0", &it.types.0].concat();
            self.send(
                FromClient::Parse,
                &[OWN, &self.relay.for_node(&definition)],
                Answer::Hidden,
            );
            self.ask_for_shape(&OWN[..OWN.len() - 1], &it.types.1, 0);
            it.stage = Stage::Described;
            return Err(Stalled);
        }
        if it.stage == Stage::Described {
            self.read_keys(it)?;
        }
        if it.stage == Stage::Computed {
            let Some(mut parts) = self.divide(it) else {
                return self.refuse_statement(cannot_cut());
            };
            if it.verdict.session_effects.contains(&SessionEffect::Draws) {
                // `currval` is to find what the last row has drawn.
                parts.sort_by_key(|part| part.rows.last() == it.keys.len().checked_sub(1).as_ref());
            }
            (it.parts, it.stage) = (parts, Stage::Divided);
        }
        if let Some(part) = it.parts.get(it.progress.0) {
            self.begin_part(it, part.shards)?;
            let columns = (is_query && it.progress.0 == 0).then_some(Answer::Columns);
            self.run_own(it.arguments(&part.sql), &it.bound, columns)?;
            it.progress.0 += 1;
            return Err(Stalled);
        }
        if it.returned_bytes > RETURNED_BYTES_MAX {
            let problem = Problem::new("54000", "an INSERT into several cells has returned more than 64 MB");
            return self.refuse_statement(problem.hint("Return fewer columns, or insert fewer rows at once."));
        }
        it.put_in_order();
        it.stage = Stage::Answered;
        Ok(())
    }

    /// The server in use computes what the endpoint cannot read.
    fn read_keys(&mut self, it: &mut Splitting) -> Sent {
        let ((route, split), is_utf8) = (it.route(), self.relay.is_utf8());
        let (arguments, mut shards) = (it.arguments(&it.sql), Vec::new());
        let Source::Values(keys) = &split.source else {
            let mut are_read = true;
            arguments.read(&route, route.keys.iter(), is_utf8, &mut shards, |_, is_read| {
                are_read &= is_read
            });
            if !are_read {
                return self.refuse_statement(cannot_cut());
            }
            (it.keys, it.stage) = (
                shards.into_iter().map(|shard| (Some(shard), None)).collect(),
                Stage::Computed,
            );
            return Ok(());
        };
        let mut read = Vec::new();
        arguments.read(&route, keys.iter().flatten(), is_utf8, &mut shards, |found, is_read| {
            read.push(found.pop().filter(|_| is_read));
        });
        let mut read = read.into_iter();
        let keys = Vec::from_iter(keys.iter().map(|key| (key.as_ref().and_then(|_| read.next()?), None)));
        let missing = Vec::from_iter((0..keys.len()).filter(|row| keys[*row].0.is_none()));
        if !missing.is_empty() {
            let Some(sql) = split.rows(&it.sql).map(|rows| rows.keys_of(&missing)) else {
                return self.refuse_statement(cannot_cut());
            };
            self.provide_for(&it.verdict)?;
            self.runs(Effect::Write)?;
            self.leaves(&it.verdict.session_effects);
            self.leaves(&[SessionEffect::MovesSequence]);
            self.relay.routing().has_answered();
            self.run_own(it.arguments(&sql), &with_results_as_text(&it.bound), None)?;
        }
        (it.keys, it.computing, it.stage) = (keys, missing.into(), Stage::Computed);
        self.drain()
    }

    /// The cell in use comes first. It also gets the rows without a key, and refuses them.
    fn divide(&mut self, it: &Splitting) -> Option<Vec<Part>> {
        let (split, all) = (
            it.route().1,
            ShardSet::from_iter(it.keys.iter().filter_map(|(shard, _)| *shard)),
        );
        let (rows, mut cells) = (split.rows(&it.sql), self.cells_of(all));
        cells.resize(cells.len().max(1), ShardSet::EMPTY);
        let part = |(at, shards): (usize, ShardSet)| {
            let has = |row: &usize| it.keys[*row].0.map_or(at == 0, |shard| shards.contains(shard));
            let numbers = Vec::from_iter((0..it.keys.len()).filter(has));
            let sql = match (&split.source, at) {
                (Source::Values(_), _) => {
                    let keyed = Vec::from_iter(numbers.iter().map(|row| (*row, it.keys[*row].1.as_deref())));
                    rows.as_ref()?.only(&keyed)
                }
                (Source::Arrays | Source::Listed(_) | Source::Copy, 0) => {
                    split.filtered(&it.sql, &(all - shards).bits(), true)?
                }
                (Source::Arrays | Source::Listed(_) | Source::Copy, _) => {
                    split.filtered(&it.sql, &shards.bits(), false)?
                }
            };
            Some(Part {
                rows: numbers,
                returned: Vec::new(),
                shards,
                sql: synapse_shard_cut::with_one_clock(sql),
            })
        };
        cells.into_iter().enumerate().map(part).collect()
    }

    /// These shards by their cells, beginning with the one in use. Those that are between two cells count as another.
    fn cells_of(&self, shards: ShardSet) -> Vec<ShardSet> {
        let mut cells = BTreeMap::<(bool, Option<CellName>), ShardSet>::new();
        for shard in shards.iter() {
            let cell = match self.found(ShardSet::from_iter([shard])) {
                Found::Cell(cell) => Some(cell),
                Found::Several(..) | Found::Unknown => None,
            };
            let set = cells.entry((cell != Some(self.backend.cell), cell)).or_default();
            *set = *set | ShardSet::from_iter([shard]);
        }
        cells.into_values().collect()
    }

    fn found(&self, shards: ShardSet) -> Found {
        self.relay
            .map
            .as_ref()
            .map_or(Found::Unknown, |map| map.find(needs(shards)))
    }

    /// Lets a part go on only in its cell, which checks the route.
    fn enter(&mut self, it: &Splitting, shards: ShardSet) -> Sent {
        if shards != ShardSet::EMPTY
            && let Some(problem) = self.place(needs(shards), self.found(shards), Some(&it.verdict))?
        {
            return self.refuse_statement(problem);
        }
        let route = it.route().0;
        self.send_check(Some(&Check::of(route, shards)));
        Ok(())
    }

    fn begin_part(&mut self, it: &Splitting, shards: ShardSet) -> Sent {
        self.enter(it, shards)?;
        self.provide_for(&it.verdict)?;
        self.runs(Effect::Write)?;
        self.note_controls(&it.verdict);
        let is_draw = |effect: &SessionEffect| *effect == SessionEffect::Draws;
        let (draws, rest): (Vec<_>, Vec<_>) = it.verdict.session_effects.iter().cloned().partition(is_draw);
        self.leaves(&rest);
        match it.last_draw {
            LastDraw::Row => self.leaves(&draws),
            LastDraw::Key if self.backend.last_draw == Some((self.relay.id, self.relay.draws)) => {}
            LastDraw::Key => self.backend.last_draw = Some(NO_CLIENT),
            LastDraw::Both => {
                self.leaves(&draws);
                self.backend.last_draw = Some(NO_CLIENT);
            }
        }
        Ok(())
    }

    /// Runs a text of ours with the client's parameters. `columns` takes its description.
    fn run_own(&mut self, statement: Arguments<'_>, bound: &[u8], columns: Option<Answer>) -> Sent {
        let definition = statement.definition();
        let definition = self.relay.for_node(&definition);
        self.relay.exchange.parameters = Some(numbers(text(&definition).1).collect());
        let bound = self.arguments(OWN, None, bound)?;
        self.relay.exchange.parameters = None;
        self.send(FromClient::Close, &[b"S", OWN], Answer::Hidden);
        self.send(FromClient::Parse, &[OWN, &definition], Answer::Hidden);
        self.send(FromClient::Bind, &[OWN, OWN, &bound], Answer::Hidden);
        self.send(
            FromClient::Describe,
            &[b"P", OWN],
            columns.unwrap_or(Answer::Portal(Rows::Data)),
        );
        self.send(FromClient::Execute, &[OWN, ALL_ROWS], Answer::Part);
        self.send(FromClient::Close, &[b"P", OWN], Answer::Hidden);
        self.send(FromClient::Close, &[b"S", OWN], Answer::Hidden);
        Ok(())
    }

    pub(crate) fn hear_part(&mut self, message: Response<'_>) {
        let translated = self.relay.for_client(message);
        if let Some(it) = &mut self.relay.exchange.splitting {
            it.hear(message, translated.as_deref().unwrap_or(message.body));
        }
    }
}

/// The rest of a `Bind` without its formats for results.
fn with_results_as_text(bound: &[u8]) -> Vec<u8> {
    let rest = formats(bound).map_or(&[][..], |(_, rest)| rest);
    let length = 2 + values(rest).map(|it| 4 + it.map_or(0, <[u8]>::len)).sum::<usize>();
    [&bound[..bound.len().min(bound.len() - rest.len() + length)], &[0; 2]].concat()
}
