//! Brings each statement to the cell that has its rows.
//!
//! A transaction that has begun in the wrong cell, or whose shards move, is rolled back and repeated, under the law **same answers**.
//! One that needs a further cell gets a branch there (`span`).

use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Effect, SessionEffect, Verdict};
use synapse_shard_cut::{Obstacle, Route};
use synapse_shard_map::{Found, Map, Needs, Shard, ShardSet, Version};
use synapse_shard_oids::FIRST_USER_OID;

use crate::backend::{Answer, InternalQuery};
use crate::checks::Check;
use crate::keys::Arguments;
use crate::misrouted::moved;
use crate::requests::{Sent, Stalled};
use crate::span::{Isolation, Reads, Span, needs_home};
use crate::state::Status;
use crate::unroutable::{cannot_leave, several, with_key_word};
use crate::wire::FromClient;
use crate::{Binding, Problem, Relay, Step};

pub(crate) const EVERYTHING: Needs = Needs {
    main: true,
    shards: ShardSet::ALL,
};

/// What is known of a transaction's cells. All but its span and the shards that it has entered and locked outlasts a repeat.
#[derive(Debug, Default)]
pub(crate) struct Routing {
    /// What it needs of its first cell.
    pub(crate) needs: Needs,
    /// What its last statement with a table has needed.
    wanted: Needs,
    pub(crate) entered: ShardSet,
    pub(crate) locked: ShardSet,
    /// The locks of parts that `synapse.check_snapshot` has waited for.
    pub(crate) awaited: Vec<(CellName, u16)>,
    pub(crate) span: Span,
    /// As far as that is known.
    pub(crate) isolation: Isolation,
    /// Whether it has begun again in the cell of a statement that changes the session.
    has_moved_home: bool,
    /// Whether it has begun again for the snapshot or the pool of a further cell.
    pub(crate) has_given_way: bool,
    pub(crate) stage: Stage,
    pub(crate) refusal: Refusal,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Stage {
    /// No statement has needed a certain cell.
    #[default]
    Open,
    /// The client has its answer to `BEGIN`, which no server has seen.
    Deferred,
    /// The same as `Open`, but a statement has given an answer that may differ in a repeat.
    Answered,
    /// It has left the cell in which it had begun before it needed any.
    Redirected,
    /// A statement has run in its cell.
    Placed,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Refusal {
    #[default]
    None,
    /// Its cell has just refused it, and has not been asked for its placement since.
    New,
    /// It waits for the end of a switch.
    Known,
    /// No move explains it. The client gets the next one.
    Lasting,
}

impl Routing {
    pub(crate) fn for_repeat(mut self: Box<Self>) -> Box<Self> {
        (self.entered, self.locked, self.span) = Default::default();
        self
    }

    /// A server has computed something that would differ in a repeat.
    pub(crate) fn has_answered(&mut self) {
        if self.stage != Stage::Placed {
            self.stage = Stage::Answered;
        }
    }

    /// That of its last statement with a table, if that had one shard.
    pub(crate) fn last_shard(&self) -> Option<Shard> {
        let shards = self.wanted.shards;
        (shards.count() == 1).then(|| shards.iter().next()).flatten()
    }

    /// Those that its statements in the present cell have named.
    pub(crate) fn shards(&self) -> ShardSet {
        self.needs.shards | self.wanted.shards | self.entered
    }

    /// What leads to the cell of its last statement.
    fn needs_of_last(&self, cell: CellName) -> Needs {
        match self.span.home {
            Some(home) if home != cell => self.wanted,
            Some(_) | None => self.needs,
        }
    }

    fn is_switching(&self, map: &Map) -> bool {
        map.is_switching(self.needs) || map.is_switching(self.wanted)
    }

    /// Whether it is repeated because it has one snapshot, and has taken that before it came to its cells.
    pub(crate) fn has_met_cell_late(&self) -> bool {
        self.isolation == Isolation::RepeatableRead && (self.has_given_way || self.stage == Stage::Redirected)
    }

    /// The error of a repeat that has given other answers, if no retry would do better.
    pub(crate) fn divergence(&self) -> Option<Problem> {
        (self.stage == Stage::Redirected || self.has_moved_home).then(|| {
            Problem::new(
                "0A000",
                "the transaction has begun in another cell than that of its shard key",
            )
            .detail("It was repeated there, and gave other results than the client has seen.")
            .hint("Begin it with a statement that has the shard key.")
        })
    }
}

impl Relay {
    /// From now on it routes by this map.
    pub fn follow_map(&mut self, map: Arc<Map>) {
        self.map = Some(map);
    }

    /// The cell for its next turn, which is `any` if all would do. `None` until the map has changed.
    pub fn cell(&mut self, any: CellName) -> Option<CellName> {
        let (Some(map), Some(routing)) = (&self.map, &mut self.transaction.routing) else {
            return Some(any);
        };
        match map.find(routing.needs) {
            _ if routing.refusal == Refusal::Known && routing.is_switching(map) => None,
            _ if map.find(routing.wanted) == Found::Unknown => None,
            Found::Cell(_) if routing.needs.is_empty() => Some(any),
            Found::Cell(cell) => Some(cell),
            // A move has parted its keys. The repeat finds their cells one by one.
            Found::Several(..) => {
                routing.needs = Needs::default();
                Some(any)
            }
            Found::Unknown => None,
        }
    }

    /// The shard that its last transaction counts for.
    pub fn take_used_shard(&mut self) -> Option<Shard> {
        self.used_shard.take()
    }

    /// The version of a cell's placement in its map.
    #[must_use]
    pub fn placement_version(&self, cell: CellName) -> Option<Version> {
        self.map.as_ref()?.version(cell)
    }

    /// Whether its last turn has ended because the cell has refused the route. [`Relay::retry_route`] comes next.
    #[must_use]
    pub fn is_misrouted(&self) -> bool {
        let routing = self.transaction.routing.as_ref();
        routing.is_some_and(|it| it.refusal == Refusal::New)
    }

    /// The map has the placement that this cell has now. `before` is its version when the refused turn began.
    pub fn retry_route(&mut self, cell: CellName, before: Option<Version>) {
        let (Some(map), Some(routing)) = (&self.map, &mut self.transaction.routing) else {
            return;
        };
        let is_explained = map.version(cell) != before || routing.is_switching(map);
        routing.refusal = if is_explained { Refusal::Known } else { Refusal::Lasting };
    }

    /// `currval` has its value where the transaction under way runs.
    pub(crate) fn note_draw(&mut self, cell: CellName) {
        if let Some(routing) = &self.transaction.routing {
            **self.drawn_with.get_or_insert_default() = routing.needs_of_last(cell);
        }
    }

    pub(crate) fn routing(&mut self) -> &mut Routing {
        self.transaction.routing.get_or_insert_default()
    }

    pub(crate) fn is_utf8(&self) -> bool {
        matches!(self.told.get("client_encoding"), Some(b"UTF8" | b"SQL_ASCII"))
    }

    pub(crate) fn is_dump(&self) -> bool {
        matches!(self.told.get("application_name"), Some(b"pg_dump"))
    }

    /// Whether its transaction may well read all cells, but has not said so.
    #[must_use]
    pub fn guesses_reads(&self) -> bool {
        let routing = self.transaction.routing.as_ref();
        routing.is_some_and(|it| it.span.reads == Reads::Guessed)
    }

    /// A repeat for which no failure is to blame.
    pub(crate) fn begin_again(&mut self) {
        self.rewind();
        self.transaction.repeats -= 1;
    }
}

impl Binding<'_> {
    /// The same as [`Binding::route`], for the statement of a `Bind`.
    pub(crate) fn route_bind(&mut self, name: &[u8], bound: &[u8]) -> Result<Option<Check>, Stalled> {
        if self.relay.map.is_some() {
            self.know_key_types(name)?;
        }
        match self
            .relay
            .map
            .as_ref()
            .and_then(|_| self.relay.names.get(name))
            .cloned()
        {
            Some(named) => self.route(&named.statement.verdict, &Arguments::of_bind(&named, bound)),
            // `PREPARE` has made it, or nothing has.
            None if self.relay.map.is_some() && self.is_bound() => {
                self.route_by(Arc::new(Route::unparsed()), &Arguments::default(), None)
            }
            None => Ok(None),
        }
    }

    /// A function call of the protocol names its function by a number, which each server gives by itself. Drivers use it for
    /// large objects.
    pub(crate) fn route_call(&mut self, function: u32) -> Sent {
        if self.relay.map.is_none() {
            return Ok(());
        }
        let route = Route {
            main: Some("a function call of the protocol".to_owned()),
            obstacle: (function >= FIRST_USER_OID).then(|| Obstacle::Code(format!("the function {function}"))),
            ..Route::default()
        };
        self.route_by(Arc::new(route), &Arguments::default(), None).map(drop)
    }

    /// Lets a statement go on only in its cell. Returns what that cell has to check.
    pub(crate) fn route(&mut self, verdict: &Verdict, arguments: &Arguments<'_>) -> Result<Option<Check>, Stalled> {
        match self.usable_route(verdict)? {
            Some(route) => self.route_by(route, arguments, Some(verdict)),
            None => Ok(None),
        }
    }

    /// Holds a statement back while the catalogue cannot explain its names.
    pub(crate) fn usable_route(&mut self, verdict: &Verdict) -> Result<Option<Arc<Route>>, Stalled> {
        let Some(map) = &self.relay.map else {
            return Ok(None);
        };
        let is_usable =
            |route: &Arc<Route>| !route.is_outdated || map.find(EVERYTHING) == Found::Cell(self.backend.cell);
        if let Some(route) = verdict.route.clone().filter(is_usable) {
            return Ok(Some(route));
        }
        self.drain()?;
        self.relay.step = Some(Step::Catalog);
        Err(Stalled)
    }

    fn route_by(
        &mut self,
        route: Arc<Route>,
        arguments: &Arguments<'_>,
        verdict: Option<&Verdict>,
    ) -> Result<Option<Check>, Stalled> {
        if route.needs_block && self.is_outside_block()? {
            self.refuse(Problem::new(
                "25P01",
                "DECLARE CURSOR can only be used in transaction blocks",
            ));
            return self.drain().map(|()| None);
        }
        self.know_path(&route)?;
        self.prepare_reads(&route)?;
        let (needs, obstacle) = arguments.needs(&route, self.relay.is_utf8());
        let needs = needs | self.relay.path.needs(&route);
        self.await_broadcast(needs)?;
        let problem = match self.relay.map.as_ref().map(|map| map.find(needs)) {
            // While one cell has all shards, no key has to be known.
            Some(Found::Several(..)) if route.indivisible.is_some() => {
                let why = route.indivisible.as_ref();
                why.map(|it| Problem::new("0A000", it.what()).hint(&it.hint()))
            }
            Some(Found::Several(..)) if route.split.is_some() => {
                return Ok(Some(Check {
                    is_split: true,
                    ..Check::of(route, ShardSet::EMPTY)
                }));
            }
            Some(Found::Several(..)) if route.crossing.is_some() && verdict.is_some() => {
                return Ok(Some(Check {
                    is_across: true,
                    ..Check::of(route, ShardSet::EMPTY)
                }));
            }
            Some(Found::Several(one, other)) if obstacle == Some(&Obstacle::Unparsed) => {
                Some(with_key_word(several(&route, obstacle, [one, other]), arguments.sql))
            }
            Some(Found::Several(one, other)) => Some(several(&route, obstacle, [one, other])),
            Some(found) if !needs.is_empty() => self.place(needs, found, verdict)?,
            Some(_) | None => verdict.map_or(Ok(None), |it| self.place_without_needs(it))?,
        };
        let problem = match problem.map_or_else(|| self.begin_broadcast(&route, needs, verdict), Err) {
            Ok(broadcast) => {
                self.run_in_other_cells(&route, arguments.sql, verdict)?;
                return Ok(Some(Check {
                    broadcast,
                    ..Check::of(route, needs.shards)
                }));
            }
            Err(problem) => problem,
        };
        self.drain()?;
        if matches!(obstacle, Some(Obstacle::Unparsed | Obstacle::Unreadable)) {
            self.let_server_read(arguments);
        }
        self.refuse(problem);
        self.drain().map(|()| None)
    }

    /// A server could not tell: a check or a further cell gives the statement a block.
    fn is_outside_block(&mut self) -> Result<bool, Stalled> {
        self.drain()?;
        Ok(self.relay.exchange.block == Status::Idle && self.relay.exchange.last.is_none())
    }

    fn place_without_needs(&mut self, verdict: &Verdict) -> Result<Option<Problem>, Stalled> {
        let Some(home) = self.relay.home() else {
            let routing = self.relay.routing();
            if routing.stage == Stage::Open && matches!(verdict.effect, Effect::Read | Effect::Write | Effect::Utility)
            {
                routing.stage = Stage::Answered;
            }
            return Ok(None);
        };
        let drawn_with = self.relay.drawn_with.as_deref().filter(|_| reads_last_value(verdict));
        let cell = match self.relay.map.as_ref().zip(drawn_with).map(|(map, it)| map.find(*it)) {
            Some(Found::Cell(cell)) if !needs_home(verdict) => cell,
            Some(_) | None => self.cell_without_needs(verdict, home),
        };
        self.join(cell, Some(verdict))
    }

    /// `found` is the cell of the statement alone.
    pub(crate) fn place(
        &mut self,
        needs: Needs,
        found: Found,
        verdict: Option<&Verdict>,
    ) -> Result<Option<Problem>, Stalled> {
        let (here, home, can_start_over) = (self.backend.cell, self.relay.home(), self.can_start_over());
        let all = self.relay.routing().needs | needs;
        let together = self.relay.map.as_ref().map_or(found, |map| map.find(all));
        let routing = self.relay.routing();
        let is_isolated = routing.isolation != Isolation::ReadCommitted;
        let is_alone = home.is_none() || is_isolated && routing.span.is_alone();
        routing.wanted = needs;
        let cell = match (found, together) {
            (_, Found::Cell(cell)) if cell == here && home.is_none() => here,
            (_, Found::Cell(cell))
                if cell != here && is_alone && can_start_over && (routing.stage != Stage::Answered || is_isolated) =>
            {
                return self.start_over_for(all);
            }
            (Found::Cell(cell), _) => cell,
            (Found::Unknown | Found::Several(..), _) if can_start_over => {
                let first = if is_alone { all } else { routing.needs };
                return self.start_over_for(first);
            }
            (Found::Unknown | Found::Several(..), _) => return Ok(Some(moved())),
        };
        let is_home = cell == home.unwrap_or(here);
        if !is_home && verdict.is_some_and(needs_home) {
            if !can_start_over || routing.has_moved_home {
                return Ok(Some(cannot_leave(cell, home.unwrap_or(here))));
            }
            self.drain()?;
            self.relay.routing().has_moved_home = true;
            return self.start_over_for(needs);
        }
        let problem = self.join(cell, verdict)?;
        let routing = self.relay.routing();
        if problem.is_none() {
            (routing.needs, routing.stage) = (if is_home { all } else { routing.needs }, Stage::Placed);
        }
        Ok(problem)
    }

    /// The transaction begins again in the cell that has these.
    fn start_over_for(&mut self, needs: Needs) -> Result<Option<Problem>, Stalled> {
        self.drain()?;
        let (is_in_block, routing) = (self.relay.exchange.block != Status::Idle, self.relay.routing());
        routing.needs = needs;
        if matches!(routing.stage, Stage::Open | Stage::Answered) {
            routing.stage = Stage::Redirected;
        }
        let rollback = if is_in_block { "ROLLBACK" } else { "BEGIN; ROLLBACK" };
        self.backend.internal_query(InternalQuery::Leave, rollback);
        self.leave_cell();
        Err(Stalled)
    }

    /// A text or a value that the endpoint cannot read is mostly wrong. The server then says how, before the refusal. Nothing runs.
    fn let_server_read(&mut self, arguments: &Arguments<'_>) {
        let sql = arguments.sql.trim_ascii_end();
        if sql.strip_suffix(b";").unwrap_or(sql).contains(&b';') {
            return;
        }
        self.backend.has_unnamed = false;
        let definition = arguments.definition();
        self.send(
            FromClient::Parse,
            &[b"\0", &self.relay.for_node(&definition)],
            Answer::Hidden,
        );
        if !arguments.bound.is_empty() {
            self.send(FromClient::Bind, &[b"\0\0", arguments.bound], Answer::Hidden);
        }
    }
}

pub(crate) fn reads_last_value(verdict: &Verdict) -> bool {
    let has = |it| verdict.session_effects.contains(it);
    has(&SessionEffect::LastValue) && !has(&SessionEffect::Draws)
}
