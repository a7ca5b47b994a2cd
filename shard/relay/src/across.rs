//! A statement that needs several cells. The endpoint has it cut, and its parts answered ([`Task::Across`]).
//!
//! Then either one statement takes the place of the client's, in the client's own portal. Or each cell has a portal, whose rows the
//! endpoint passes on. In that case the client's statement is only bound, so that it is described as on one server.

use std::sync::Arc;

use synapse_shard_classify::{Cache, Effect, SessionEffect, Verdict};
use synapse_shard_cut::{Crossing, Route};
use synapse_shard_map::{Found, Map, Needs, ShardSet};
use synapse_shard_oids::may_differ;

use crate::aside::Room;
use crate::backend::Answer;
use crate::bound::Bound;
use crate::checks::Check;
use crate::handover::NO_CLIENT;
use crate::keys::Arguments;
use crate::misrouted::{WRONG_CELL, row_of_another_cell};
use crate::output::HELD_BYTES_MAX;
use crate::requests::{ALL_ROWS, NO_ARGUMENTS, Sent, Stalled};
use crate::routing::EVERYTHING;
use crate::span::{Reads, needs_home};
use crate::split::Splitting;
use crate::state::{Flow, SimpleQuery, Status};
use crate::types::Rows;
use crate::wire::{FromClient, FromServer, Request, Response, numbers, put};
use crate::{Binding, Problem, Relay, Step, Task};

const OWN: &[u8] = b"synapse_own\0";
/// What comes before and after a query of many gathered rows is planned.
pub const PLAN_FOR_ROWS: [&str; 2] = [
    "SELECT synapse.plan_for_rows(true)",
    "SELECT synapse.plan_for_rows(false)",
];

/// What the client has sent.
#[derive(Clone, Debug)]
pub struct Across {
    /// Its statement.
    pub bound: Bound,
    /// What that does.
    pub verdict: Arc<Verdict>,
    /// `None` for a `Query`.
    pub portal: Option<Box<[u8]>>,
}

/// How far the message at the cursor has come.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    Wanted(Across),
    /// An `Execute` of this portal, for so many rows.
    Fetching(Box<[u8]>, Option<u64>),
    Done(Outcome),
}

/// What the endpoint has made of the message at the cursor.
#[derive(Clone, Debug)]
pub enum Outcome {
    /// This runs in its place.
    Rest(Arc<Rest>),
    /// The cells have their portals.
    Spread,
    /// The client has its rows, and gets this command tag. Without one there are more.
    Answered(Option<String>),
}

/// The statement that takes the place of the client's.
#[derive(Debug)]
pub struct Rest {
    /// With the rows of the parts.
    pub bound: Bound,
    /// Their memory.
    pub room: Arc<Room>,
    /// For a query that names no table any more: the verdict on the client's, and a name because of which it needs `main`. Any
    /// other statement is judged and routed as the client's would be.
    pub read: Option<(Arc<Verdict>, Option<String>)>,
    /// Whether it is planned between the two calls of [`PLAN_FOR_ROWS`].
    pub has_many_rows: bool,
}

impl Relay {
    /// The statement of [`Task::Across`].
    #[must_use]
    pub fn across(&self) -> Option<&Across> {
        match self.exchange.across.as_deref()? {
            Stage::Wanted(it) => Some(it),
            Stage::Fetching(..) | Stage::Done(_) => None,
        }
    }

    /// The portal of [`Task::Fetch`], and how many rows the client wants.
    #[must_use]
    pub fn fetching(&self) -> Option<(&[u8], Option<u64>)> {
        match self.exchange.across.as_deref()? {
            Stage::Fetching(portal, limit) => Some((portal, *limit)),
            Stage::Wanted(_) | Stage::Done(_) => None,
        }
    }

    /// One of these tasks is done.
    pub fn across_ended(&mut self, outcome: Outcome) {
        self.exchange.across = Some(Box::new(Stage::Done(outcome)));
    }

    /// Whether the transaction is only a `COPY TO` of several cells, and has no snapshot yet.
    pub(crate) fn is_lone_copy(&self) -> bool {
        let route = self.across().and_then(|it| it.verdict.route.as_ref());
        route.is_some_and(|it| it.crossing == Some(Crossing::Copy))
            && self.exchange.last.is_none()
            && Request::all(&self.input[..self.cursor]).count() <= 1
    }

    /// The placements by which it routes.
    #[must_use]
    pub fn map(&self) -> Option<&Map> {
        self.map.as_deref()
    }

    /// Whether the client's texts are those of the endpoint.
    #[must_use]
    pub fn reads_utf8(&self) -> bool {
        self.is_utf8()
    }

    /// Equal for sessions that read a text alike.
    #[must_use]
    pub fn way_of_reading(&self) -> u64 {
        self.meaning()
    }

    /// The shards that a piece of a statement needs.
    #[must_use]
    pub fn shards(&self, route: &Route, statement: &Bound) -> ShardSet {
        statement.arguments().needs(route, self.is_utf8()).0.shards
    }

    /// The types in a `ParameterDescription`, by the numbers that the client knows from now on.
    pub fn hear_parameters(&mut self, description: Response<'_>) -> Vec<u32> {
        self.numbers.are_known |= numbers(description.body).any(may_differ);
        numbers(self.for_client(description).as_deref().unwrap_or(description.body)).collect()
    }

    /// A `RowDescription` says how the next rows of a cell are translated.
    pub fn hear_columns(&mut self, description: Response<'_>) {
        self.exchange.again |= self.is_split() && description.has_user_type();
        self.expect_rows(description, Rows::Data);
    }

    /// The body of a cell's message, with the numbers of types that the client knows.
    pub fn translated(&mut self, message: Response<'_>) -> Vec<u8> {
        self.numbers.are_known |= message.tag == FromServer::RowDescription && message.has_user_type();
        self.for_client(message).unwrap_or_else(|| message.body.to_vec())
    }

    /// Gives the client a message.
    pub fn show(&mut self, tag: FromServer, body: &[u8]) {
        self.output.push(tag, body);
        if self.output.held() >= HELD_BYTES_MAX {
            self.output.release();
        }
    }

    /// How many statements have run in one of several cells since the last call.
    pub fn take_routed(&mut self) -> u64 {
        std::mem::take(&mut self.routed)
    }
}

impl Across {
    /// Whether the statement or its code changes the session, so that only the home can run it.
    #[must_use]
    pub fn needs_home(&self) -> bool {
        needs_home(&self.verdict)
    }
}

impl Binding<'_> {
    /// Puts a statement into a portal of a branch that the relay does not use. A [`Backend::ask`](crate::Backend::ask) follows.
    pub fn bind_aside(&mut self, portal: &[u8], statement: &Bound) {
        self.parse_aside(statement);
        let rest = self.for_own(statement);
        put(&mut self.backend.outgoing, FromClient::Close, &[b"P", portal, b"\0"]);
        put(
            &mut self.backend.outgoing,
            FromClient::Bind,
            &[portal, b"\0", OWN, &rest],
        );
    }

    /// Asks for the parameters and columns of a statement.
    pub fn describe_aside(&mut self, statement: &Bound) {
        self.parse_aside(statement);
        put(&mut self.backend.outgoing, FromClient::Describe, &[b"S", OWN]);
    }

    /// Asks for the columns of a portal, and for its next rows or all.
    pub fn execute_aside(&mut self, portal: &[u8], limit: Option<u64>) {
        let rows = limit.map_or(0, |it| i32::try_from(it).unwrap_or(0)).to_be_bytes();
        put(&mut self.backend.outgoing, FromClient::Describe, &[b"P", portal, b"\0"]);
        put(&mut self.backend.outgoing, FromClient::Execute, &[portal, b"\0", &rows]);
        if limit.is_none() {
            put(&mut self.backend.outgoing, FromClient::Close, &[b"P", portal, b"\0"]);
        }
    }

    /// Binds a statement, and asks for all its rows.
    pub fn run_aside(&mut self, statement: &Bound) {
        self.bind_aside(&OWN[..OWN.len() - 1], statement);
        self.execute_aside(&OWN[..OWN.len() - 1], None);
    }

    fn parse_aside(&mut self, statement: &Bound) {
        let definition = statement.arguments().definition();
        put(&mut self.backend.outgoing, FromClient::Close, &[b"S", OWN]);
        put(
            &mut self.backend.outgoing,
            FromClient::Parse,
            &[OWN, &self.relay.for_node(&definition)],
        );
    }

    /// The rest of its `Bind`, with the node's numbers.
    fn for_own<'b>(&mut self, statement: &'b Bound) -> std::borrow::Cow<'b, [u8]> {
        let types = Arguments {
            sql: b"",
            ..statement.arguments()
        }
        .definition();
        self.relay.exchange.parameters = Some(numbers(&self.relay.for_node(&types)[1..]).collect());
        let rest = self.arguments(OWN, None, &statement.rest);
        self.relay.exchange.parameters = None;
        rest.unwrap_or_else(|Stalled| unreachable!("the types are known"))
    }

    /// A parked branch runs a piece of a statement, which writes or locks there if it `changes`.
    pub fn runs_piece(&mut self, verdict: &Verdict, changes: bool) {
        let is_left = |it: &&SessionEffect| changes || **it != SessionEffect::Draws;
        self.leaves(&Vec::from_iter(verdict.session_effects.iter().filter(is_left).cloned()));
        if changes {
            self.relay.has_written_in(self.backend.cell);
        }
        // One server would have drawn for another row last.
        if changes && verdict.session_effects.contains(&SessionEffect::Draws) {
            self.backend.last_draw = Some(NO_CLIENT);
        }
    }

    /// One of the tasks has failed.
    pub fn across_failed(&mut self, problem: Problem) {
        self.relay.exchange.across = None;
        let is_misplaced = problem.code.as_bytes() == WRONG_CELL;
        self.cannot_switch(if is_misplaced {
            row_of_another_cell(&problem)
        } else {
            problem
        });
    }

    /// A lock takes no snapshot, so this waits for the next query. `pg_dump` reads `pg_class` before it locks. Vacuum changes
    /// that in place, so a repeat from there would give other answers.
    pub(crate) fn prepare_reads(&mut self, route: &Route) -> Sent {
        let (reads, is_query) = (self.relay.routing().span.reads, route.crossing.is_some());
        let is_expected = self.relay.reads_expected > 0
            && self.relay.exchange.block == Status::InBlock
            && self.relay.home().is_none();
        let next = match reads {
            Reads::Unknown | Reads::Guessed if route.announces_reads => {
                self.relay.routing().span.reads = Reads::Announced;
                return Ok(());
            }
            Reads::Unknown if is_query && (is_expected || self.relay.is_dump()) => Reads::Guessed,
            Reads::Announced if is_query => Reads::Prepared,
            Reads::Unknown | Reads::Guessed | Reads::Announced | Reads::Prepared => return Ok(()),
        };
        self.drain()?;
        self.relay.routing().span.reads = next;
        self.relay.reads_expected -= u16::from(is_expected);
        let found = self.relay.map().map(|it| it.find(EVERYTHING));
        if self.relay.exchange.block == Status::InBlock && matches!(found, Some(Found::Several(..))) {
            self.relay.step = Some(Step::Span(Task::Snapshots));
            return Err(Stalled);
        }
        Ok(())
    }

    /// Has the endpoint take the statement at the cursor over. Returns only in a transaction that has failed.
    pub(crate) fn begin_across(
        &mut self,
        verdict: &Arc<Verdict>,
        arguments: Arguments<'_>,
        portal: Option<&[u8]>,
    ) -> Sent {
        self.drain()?;
        if self.relay.exchange.block == Status::Failed {
            return Ok(());
        }
        self.await_broadcast(Needs {
            main: false,
            shards: ShardSet::ALL,
        })?;
        let rest = if portal.is_some() {
            arguments.bound
        } else {
            NO_ARGUMENTS
        };
        self.relay.exchange.across = Some(Box::new(Stage::Wanted(Across {
            bound: Bound {
                sql: arguments.sql.to_vec(),
                types: arguments.types,
                rest: rest.to_vec(),
            },
            verdict: Arc::clone(verdict),
            portal: portal.map(Box::from),
        })));
        self.relay.step = Some(Step::Span(Task::Across));
        Err(Stalled)
    }

    pub(crate) fn outcome(&self) -> Option<Outcome> {
        match self.relay.exchange.across.as_deref()? {
            Stage::Done(outcome) => Some(outcome.clone()),
            Stage::Wanted(_) | Stage::Fetching(..) => None,
        }
    }

    /// Ends a `Query`.
    pub(crate) fn query_across(&mut self, outcome: Outcome, cache: &mut Cache) -> Sent {
        match outcome {
            Outcome::Rest(rest) => {
                let (verdict, check) = self.route_rest(&rest, cache)?;
                if check.as_ref().is_some_and(|it| it.is_split) && !verdict.has_parameters {
                    let splitting = Splitting::of_query(&verdict, &rest.bound.sql);
                    (self.relay.exchange.across, self.relay.exchange.splitting) = (None, Some(splitting));
                    return self.split(None, usize::MAX);
                }
                self.bind_rest(b"", &rest, &verdict, check.as_ref())?;
                self.runs(verdict.effect)?;
                self.leaves(&verdict.session_effects);
                self.note_controls(&verdict);
                self.relay.exchange.rows = Rows::of(&verdict.session_effects);
                self.send(FromClient::Describe, &[b"P\0"], Answer::Columns);
                self.send(FromClient::Execute, &[b"\0", ALL_ROWS], Answer::Rows);
            }
            Outcome::Spread | Outcome::Answered(None) => unreachable!("a Query gets all its rows"),
            Outcome::Answered(Some(tag)) => {
                self.runs(Effect::Read)?;
                (self.relay.exchange.across, self.relay.exchange.owed) = (None, Some((tag + "\0").into_bytes()));
            }
        }
        self.relay.names.set(b"", None);
        self.relay.exchange.query = SimpleQuery::Converted;
        self.sync()
    }

    /// Ends a `Bind` whose statement has been replaced. Returns the verdict on that portal.
    pub(crate) fn bind_across(
        &mut self,
        portal: &[u8],
        rest: &Rest,
        cache: &mut Cache,
    ) -> Result<Arc<Verdict>, Stalled> {
        let (verdict, check) = self.route_rest(rest, cache)?;
        self.bind_rest(portal, rest, &verdict, check.as_ref())?;
        self.relay.exchange.framing.binds(check.as_ref());
        Ok(verdict)
    }

    fn route_rest(&mut self, rest: &Rest, cache: &mut Cache) -> Result<(Arc<Verdict>, Option<Check>), Stalled> {
        let verdict = match rest.read.clone() {
            Some((mut verdict, main)) => {
                Arc::make_mut(&mut verdict).route = Some(Arc::new(Route {
                    main,
                    ..Route::default()
                }));
                verdict
            }
            None => cache.verdict(&rest.bound.sql, self.relay.lexing),
        };
        let check = self.route(&verdict, &rest.bound.arguments())?;
        Ok((verdict, check))
    }

    fn bind_rest(&mut self, portal: &[u8], rest: &Rest, verdict: &Verdict, check: Option<&Check>) -> Sent {
        if check.is_some_and(|it| it.is_split || it.is_across) {
            self.drain()?;
            let problem = Problem::new(
                "0A000",
                "the INSERT has a subquery or a LIMIT, and its rows lie in several cells or have no plain key",
            );
            self.refuse(problem.hint("Send a statement for each shard key, or use INSERT ... SELECT."));
            return self.drain();
        }
        self.provide_for(verdict)?;
        self.skim(&verdict.session_effects, &rest.bound.sql);
        self.send_check(check);
        let around = PLAN_FOR_ROWS.map(|it| Some(it).filter(|_| rest.has_many_rows));
        around[0].inspect(|it| self.insert(it, Answer::Hidden));
        let is_query = self.relay.exchange.query == SimpleQuery::Begun;
        let (definition, arguments) = (rest.bound.arguments().definition(), self.for_own(&rest.bound));
        self.send(FromClient::Close, &[b"S", OWN], Answer::Hidden);
        self.send(
            FromClient::Parse,
            &[OWN, &self.relay.for_node(&definition)],
            Answer::Hidden,
        );
        let answer = if is_query { Answer::Hidden } else { Answer::Passed };
        self.send(FromClient::Bind, &[portal, b"\0", OWN, &arguments], answer);
        around[1].inspect(|it| self.insert(it, Answer::Hidden));
        (self.relay.exchange.across, self.relay.exchange.room) = (None, Some(Arc::clone(&rest.room)));
        Ok(())
    }

    /// An `Execute` of a portal that the cells have.
    pub(crate) fn fetch(&mut self, portal: &[u8], limit: Option<u64>) -> Sent {
        self.drain()?;
        let Some(Outcome::Answered(tag)) = self.outcome() else {
            self.relay.exchange.across = Some(Box::new(Stage::Fetching(portal.into(), limit)));
            self.relay.step = Some(Step::Span(Task::Fetch));
            return Err(Stalled);
        };
        self.runs(Effect::Read)?;
        self.relay.exchange.across = None;
        match tag {
            Some(tag) => self
                .relay
                .output
                .push(FromServer::CommandComplete, (tag + "\0").as_bytes()),
            None => self.relay.output.push(FromServer::PortalSuspended, &[]),
        }
        if self.relay.exchange.flow != Flow::Held {
            self.release();
        }
        Ok(())
    }

    /// A statement of one cell is sent.
    pub(crate) fn count_route(&mut self, check: Option<&Check>) {
        let Some(check) = check.filter(|it| !it.is_across) else {
            return;
        };
        self.relay.routed += 1;
        if check.route.is_explain {
            let route = Problem::new("00000", format!("Route: one cell, {}", self.backend.cell));
            self.relay.output.push(FromServer::Notice, &route.body("NOTICE"));
        }
    }
}
