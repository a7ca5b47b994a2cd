//! An `INSERT` whose rows lie in several cells runs once in each. A server first computes the keys that the router cannot read.
//!
//! The client's own statement is only parsed and bound, so it fails and is described as on one server.

pub(crate) mod copy;
mod fragments;
pub(crate) mod ids;
mod keys;
pub(crate) mod parents;
pub(crate) mod upserts;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Effect, SessionEffect, Verdict};
use synapse_shard_map::{Found, Needs, Shard, ShardSet};
use synapse_shard_relay::wire::{FromServer, Response, formats, numbers, text, values};
use synapse_shard_relay::{
    Arguments, Bound, Columns, NO_ARGUMENTS, Named, Phase, Problem, Relay, Sent, Shape, Stalled, effects, sequences,
};
use synapse_shard_router::Target;
use synapse_shard_sql::{Ids, Moments, Route, RowSource, Split, names_last_value};

use crate::checks::Check;
use crate::claims::OnConflict;
use crate::coordinator::Task;
use crate::decide::{Held, values_of};
use crate::dispatcher::Turn;
use crate::{checks, claims, defaults, distributed, one_cell};
use fragments::{Fragment, Portions};

/// The rows of `RETURNING` wait in memory, because mappers match them with their objects by position.
const RETURNED_BYTES_MAX: usize = 64 << 20;

/// A statement that is split, from its `Bind` or `Query` on.
#[derive(Debug)]
pub(crate) struct Splitting {
    verdict: Arc<Verdict>,
    sql: Arc<[u8]>,
    /// The types of its parameters, as the client has given them.
    declared: Vec<u32>,
    /// The server's description.
    shape: Shape,
    /// The rest of its `Bind`.
    bound: Vec<u8>,
    step: SplitStep,
    /// For each row: its shard, and its key as SQL if a server has computed that.
    keys: Vec<(Option<Shard>, Option<Vec<u8>>)>,
    /// For each row of a child: its foreign key as SQL.
    parents: Vec<Option<String>>,
    /// The rows whose keys are being computed.
    computing: VecDeque<usize>,
    /// The other numbers that one server draws for all cells.
    ids: Vec<Ids>,
    /// That server's cell, and the shards of the other cells that have still to hear of it.
    drawing: Option<(CellName, Vec<ShardSet>)>,
    last_draw: LastDraw,
    portions: Portions,
    fragments: Vec<Fragment>,
    /// The cells that have run [`Split::BEGIN_UPSERT`].
    upserting: Vec<CellName>,
    /// How many fragments have been sent.
    sent: usize,
    /// How many have been answered.
    answered: usize,
    inserted: u64,
    returned_bytes: usize,
    /// The rows that the client has still to get.
    returned: VecDeque<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SplitStep {
    Bound,
    Described,
    Computed,
    /// The rows have their shards.
    Placed,
    /// The rows have their ids.
    Numbered,
    /// The cells will read the same times.
    Timed,
    Divided,
    Answered,
}

/// Where `lastval` finds what one server would answer.
#[derive(Clone, Copy, Debug)]
enum LastDraw {
    /// In the cell of the last row.
    Row,
    /// Where that row's key or id was computed.
    Key,
    /// Nowhere: one server would have drawn the key after another column, or the triggers of a `COPY` may draw in any cell.
    Both,
}

impl Splitting {
    fn of_query(verdict: &Arc<Verdict>, sql: &[u8]) -> Box<Self> {
        let source = (verdict.route.as_ref()).and_then(|route| Some(&route.split.as_ref()?.source));
        let draws_in_copy = source == Some(&RowSource::Copy) && verdict.session_effects.contains(&SessionEffect::Draws);
        Box::new(Splitting {
            verdict: Arc::clone(verdict),
            sql: sql.into(),
            declared: Vec::new(),
            shape: Shape::default(),
            bound: NO_ARGUMENTS.to_vec(),
            step: SplitStep::Bound,
            keys: Vec::new(),
            parents: Vec::new(),
            computing: VecDeque::new(),
            ids: Vec::new(),
            drawing: None,
            last_draw: if draws_in_copy { LastDraw::Both } else { LastDraw::Row },
            portions: Portions::Cells,
            fragments: Vec::new(),
            upserting: Vec::new(),
            sent: 0,
            answered: 0,
            inserted: 0,
            returned_bytes: 0,
            returned: VecDeque::new(),
        })
    }

    pub(crate) fn of_bind(named: &Named, bound: &[u8]) -> Box<Self> {
        let (sql, types) = text(&named.statement.definition);
        let mut splitting = Splitting::of_query(&named.statement.verdict, sql);
        (splitting.declared, splitting.bound) = (numbers(types).collect(), bound.to_vec());
        if named.shape.get().is_some() {
            (splitting.shape, splitting.step) = (Arc::clone(&named.shape), SplitStep::Described);
        }
        splitting
    }

    fn route(&self) -> &Arc<Route> {
        self.verdict
            .route
            .as_ref()
            .expect("only a statement with a route is split")
    }

    fn split(&self) -> &Split {
        self.route()
            .split
            .as_ref()
            .expect("the router splits only what has a way to")
    }

    /// A fragment lacks some parameters, so their types are given.
    fn arguments<'a>(&'a self, sql: &'a [u8]) -> Arguments<'a> {
        Arguments {
            sql,
            types: self.types().to_vec(),
            bound: &self.bound,
        }
    }

    fn types(&self) -> &[u32] {
        self.shape.get().map_or(&self.declared, |shape| &shape.parameters)
    }

    fn moments(&self) -> Option<Moments<'_>> {
        let given = Vec::from_iter(values(formats(&self.bound)?.1));
        Moments::of(&self.sql, self.types(), &given)
    }

    fn shards(&self) -> ShardSet {
        self.keys.iter().filter_map(|(shard, _)| *shard).collect()
    }

    /// Takes a row of a query for keys, ids or times, or an answer to a fragment.
    pub(crate) fn hear(&mut self, message: Response<'_>, relay: &Relay) {
        match (
            message.tag,
            self.computing.pop_front_if(|_| message.tag == FromServer::DataRow),
        ) {
            (_, Some(row)) => {
                let mut values = values(message.body);
                let (key, shard) = (values.next().flatten(), values.next().flatten());
                let shard = shard.and_then(|digits| Some(Shard(str::from_utf8(digits).ok()?.parse().ok()?)));
                self.keys[row] = (shard, key.map(<[u8]>::to_vec));
                self.last_draw = match values.next().flatten() {
                    Some(b"row") => LastDraw::Row,
                    Some(b"key") => LastDraw::Key,
                    _ => LastDraw::Both,
                };
            }
            (FromServer::DataRow, None) if self.step == SplitStep::Numbered => {
                if let Some(ids) = self.ids.iter_mut().find(|ids| ids.values.len() < ids.rows.len()) {
                    ids.values.extend(values(message.body).flatten().map(<[u8]>::to_vec));
                }
            }
            (FromServer::DataRow, None) if self.step == SplitStep::Timed => {
                if let Some(moments) = self.moments()
                    && let [transaction, statement, are_times] = Vec::from_iter(values(message.body).flatten())[..]
                {
                    self.sql = moments.fixed(transaction, statement, are_times).into();
                }
            }
            _ if self.step != SplitStep::Divided => {}
            (FromServer::DataRow, None) => {
                let row = relay.translated(message);
                self.returned_bytes += row.len();
                if self.returned_bytes <= RETURNED_BYTES_MAX {
                    self.fragments[self.answered].returned.push(row);
                }
            }
            (FromServer::CommandComplete, None) => {
                self.fragments[self.answered].count = message.count();
                self.answered += 1;
            }
            _ => {}
        }
    }

    /// Sends the next fragment, or what has to come before it.
    fn insert(&mut self, turn: &mut Turn<'_>) -> Sent {
        if self.step == SplitStep::Bound {
            turn.binding
                .ask_for_description(&self.arguments(&self.sql), &self.shape);
            self.step = SplitStep::Described;
            return Err(Stalled);
        }
        if self.step == SplitStep::Described {
            self.read_keys(turn)?;
        }
        if self.step == SplitStep::Computed {
            self.seek_parents(turn)?;
        }
        if self.step == SplitStep::Placed {
            self.draw_ids(turn)?;
        }
        if self.step == SplitStep::Numbered {
            self.ask_for_times(turn)?;
        }
        if self.step == SplitStep::Timed {
            let mut fragments = match self.divide(turn) {
                Ok(fragments) => fragments,
                Err(problem) => return turn.binding.refuse_statement(problem),
            };
            let reads = |fragment: &Fragment| names_last_value(&fragment.sql);
            if fragments.len() > 1 && keys::reads_and_draws(&self.verdict) && fragments.iter().any(reads) {
                return turn.binding.refuse_statement(keys::reads_in_several_cells());
            } else if self.verdict.session_effects.contains(&SessionEffect::Draws) && self.portions != Portions::Runs {
                // `currval` is to find what the last row has drawn.
                fragments.sort_by_key(|fragment| fragment.rows.last() == self.keys.len().checked_sub(1).as_ref());
            }
            (self.fragments, self.step) = (fragments, SplitStep::Divided);
        }
        if self.upsert().is_some() {
            upserts::settle(self, turn)?;
            upserts::begin_in_cell(self, turn)?;
        }
        if let Some(fragment) = self.fragments.get(self.sent) {
            self.go_to(turn, fragment.shards)?;
            defaults::know(turn, Some(&self.verdict), &self.arguments(&self.sql))?;
            self.begin_fragment(turn, fragment.shards, self.on_conflict(fragment))?;
            let columns = if turn.exchange().is_in_query() && self.sent == 0 {
                Columns::Shown
            } else {
                Columns::Hidden
            };
            let spelled = defaults::spelled(turn, &self.route().defaults, &fragment.sql);
            let sql = spelled.as_ref().unwrap_or(&fragment.sql);
            turn.binding.run_instead(&self.arguments(sql), columns);
            // There can be a fragment for each row, and each is a step of the statement itself.
            (self.sent, turn.exchange().detours) = (self.sent + 1, 0);
            return Err(Stalled);
        }
        if turn.distributed().claiming.is_due() {
            return Err(turn.pause(Task::Claims));
        } else if self.returned_bytes > RETURNED_BYTES_MAX {
            let problem = Problem::new("54000", "an INSERT into several cells has returned more than 64 MB");
            return turn
                .binding
                .refuse_statement(problem.hint("Return fewer columns, or insert fewer rows at once."));
        }
        self.inserted = self.fragments.iter().map(|fragment| fragment.count).sum();
        self.returned = fragments::returned(std::mem::take(&mut self.fragments));
        self.step = SplitStep::Answered;
        Ok(())
    }

    /// The server in use computes what the router cannot read.
    fn read_keys(&mut self, turn: &mut Turn<'_>) -> Sent {
        ids::go_where_sequences_are(turn, &self.verdict)?;
        let given = values_of(turn.binding.relay, &self.arguments(&self.sql));
        let parents = self.split().child.as_ref().map(|child| self.read_parents(turn, child));
        let shards = match (&parents, &self.split().source) {
            (Some(parents), _) => parents.as_ref().map(|parents| vec![None; parents.len()]),
            (None, RowSource::Values(rows)) => Some(given.shards_of_rows(self.route(), rows)),
            (None, _) => given
                .shards(self.route())
                .map(|all| all.into_iter().map(Some).collect()),
        };
        let Some(shards) = shards else {
            return turn.binding.refuse_statement(cannot_divide());
        };
        let parents = parents.flatten().unwrap_or_default();
        let is_missing = |row: &usize| shards[*row].is_none() && parents.get(*row).is_none_or(Option::is_none);
        let missing = Vec::from_iter((0..shards.len()).filter(is_missing));
        if !missing.is_empty() {
            let Some(rows) = self.split().rows(&self.sql) else {
                return turn.binding.refuse_statement(cannot_divide());
            };
            keys::compute(turn, &self.verdict, &rows, &missing, &self.arguments(&self.sql))?;
        }
        self.keys = shards.into_iter().map(|shard| (shard, None)).collect();
        (self.parents, self.computing, self.step) = (parents, missing.into(), SplitStep::Computed);
        turn.binding.drain()
    }

    /// The server in use gives its times, if the cells would each put in their own.
    fn ask_for_times(&mut self, turn: &mut Turn<'_>) -> Sent {
        self.step = SplitStep::Timed;
        let is_elsewhere = |shards: &ShardSet| cell_of(turn, *shards) != Some(turn.cell());
        if by_cells(turn, self.shards()).iter().any(is_elsewhere)
            && let Some([sql, types]) = self.moments().map(|moments| moments.question())
        {
            let question = Bound::of("SELECT * FROM synapse.moments($1, $2)", &[&sql, &types]);
            turn.binding.run_instead(&question.arguments(), Columns::Hidden);
        }
        turn.binding.drain()
    }

    /// Lets a fragment go on only in its cell, which checks the route.
    fn enter(&self, turn: &mut Turn<'_>, shards: ShardSet) -> Sent {
        self.go_to(turn, shards)?;
        checks::send(turn, &Check::of(Arc::clone(self.route()), shards));
        Ok(())
    }

    fn go_to(&self, turn: &mut Turn<'_>, shards: ShardSet) -> Sent {
        if shards == ShardSet::EMPTY {
            return Ok(());
        }
        let target = cell_of(turn, shards).map_or(Target::Unknown, Target::Cell);
        match one_cell::place(turn, target, Needs { main: false, shards }, Some(&self.verdict)) {
            Ok(()) => Ok(()),
            Err(Held::Stalled(Stalled)) => Err(Stalled),
            Err(Held::Refused(problem)) => turn.binding.refuse_statement(problem),
        }
    }

    fn begin_fragment(&self, turn: &mut Turn<'_>, shards: ShardSet, on_conflict: Option<OnConflict>) -> Sent {
        self.go_to(turn, shards)?;
        // It may wait for all answers and begin again, so the check is sent after it.
        effects::provide_for(&mut turn.binding, &self.verdict)?;
        self.enter(turn, shards)?;
        claims::begin(turn, &self.verdict, on_conflict);
        synapse_shard_relay::commit::runs(&mut turn.binding, Effect::Write)?;
        distributed::note_statement(turn, &self.verdict);
        let (binding, is_draw) = (&mut turn.binding, |effect: &SessionEffect| {
            *effect == SessionEffect::Draws
        });
        let (draws, rest): (Vec<_>, Vec<_>) = self.verdict.session_effects.iter().cloned().partition(is_draw);
        effects::leaves(binding, &rest);
        match self.last_draw {
            LastDraw::Row => effects::leaves(binding, &draws),
            LastDraw::Key if sequences::has_last_draw(binding) => {}
            LastDraw::Key => sequences::disown(binding),
            LastDraw::Both => {
                effects::leaves(binding, &draws);
                sequences::disown(binding);
            }
        }
        Ok(())
    }
}

/// Begins to split the `Query` at the cursor.
pub(crate) fn query(turn: &mut Turn<'_>, verdict: &Arc<Verdict>, sql: &[u8]) -> Sent {
    turn.binding.relay.names.drop_unnamed();
    turn.state.progress.splitting = Some(Splitting::of_query(verdict, sql));
    step(turn, None, None)
}

/// Takes the next step of the statement at the cursor: a `Query`, or an `Execute` of a portal for so many rows.
pub(crate) fn step(turn: &mut Turn<'_>, portal: Option<&[u8]>, limit: Option<u64>) -> Sent {
    turn.binding.drain()?;
    let Some(mut splitting) = turn.state.progress.splitting.take() else {
        return Ok(());
    };
    let is_copy = splitting.split().source == RowSource::Copy;
    let sent = match splitting.step {
        _ if is_copy => copy::step(turn, &mut splitting),
        SplitStep::Answered => Ok(()),
        SplitStep::Bound
        | SplitStep::Described
        | SplitStep::Computed
        | SplitStep::Placed
        | SplitStep::Numbered
        | SplitStep::Timed
        | SplitStep::Divided => splitting.insert(turn),
    };
    // After a start over there is no exchange.
    if sent.is_err() && turn.exchange().phase != Phase::None {
        turn.state.progress.splitting = Some(splitting);
        return turn.binding.drain().and(sent);
    } else if sent.is_err() || is_copy {
        return sent;
    }
    let limit = limit
        .filter(|_| portal.is_some())
        .and_then(|rows| usize::try_from(rows).ok());
    let count = splitting.returned.len().min(limit.unwrap_or(usize::MAX));
    for row in splitting.returned.drain(..count) {
        turn.binding.relay.show(FromServer::DataRow, &row);
    }
    let tag = format!("INSERT 0 {}", splitting.inserted);
    let Some(portal) = portal else {
        turn.exchange().owed = Some((tag + "\0").into_bytes());
        return turn.binding.end_query();
    };
    turn.binding.end_execute((Some(count) != limit).then_some(&tag));
    turn.distributed().splits.insert(portal.into(), splitting);
    Ok(())
}

/// The cell that serves all these shards.
fn cell_of(turn: &Turn<'_>, shards: ShardSet) -> Option<CellName> {
    match turn.state.find(Needs { main: false, shards }) {
        Found::Cell(cell) => Some(cell),
        Found::Several(..) | Found::Unknown => None,
    }
}

/// These shards by their cells, beginning with the one in use. Those that are between two cells count as another.
fn by_cells(turn: &Turn<'_>, shards: ShardSet) -> Vec<ShardSet> {
    let mut cells = BTreeMap::<(bool, Option<CellName>), ShardSet>::new();
    for shard in shards.iter().map(|shard| ShardSet::from_iter([shard])) {
        let cell = cell_of(turn, shard);
        let set = cells.entry((cell != Some(turn.cell()), cell)).or_default();
        *set = *set | shard;
    }
    cells.into_values().collect()
}

fn cannot_divide() -> Problem {
    Problem::new(
        "0A000",
        "the statement has rows of several cells, and the endpoint cannot divide it",
    )
    .hint("Send a plain INSERT ... VALUES, or a statement for each shard key.")
}
