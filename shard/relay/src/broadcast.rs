//! Statements that change all cells: the schema, roles and reference tables. They run in `main`, in a transaction that only the
//! endpoint commits. The other cells follow before the client has its answer, and before a statement needs one of them.

use std::ops::Range;
use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{Cache, Effect, SessionEffect, Verdict};
use synapse_shard_cut::{Broadcast, Route};
use synapse_shard_map::{Found, Needs, ShardSet};

use crate::backend::Answer;
use crate::checks::Check;
use crate::requests::{Sent, Stalled};
use crate::state::{Flow, Phase, SimpleQuery, Status};
use crate::wire::{FromClient, FromServer, Request, STATEMENT, text};
use crate::{Binding, Problem, Relay, Step, Task};

/// The lock of `synapse.begin_broadcast`.
pub const LOCK_BROADCASTS: &str = "SELECT pg_catalog.pg_advisory_xact_lock(1400456200, 8) \
    WHERE pg_catalog.cardinality(synapse.other_cells()) OPERATOR(pg_catalog.>) 0";

/// Whether a statement changes all cells, and a server locks its tables as soon as it parses it.
#[must_use]
pub fn locks_when_parsed(verdict: &Verdict) -> bool {
    let route = verdict.route.as_ref();
    route.is_some_and(|it| it.broadcast > Broadcast::Code && it.crossing.is_some())
}

/// What a transaction has done to all cells.
#[derive(Debug, Default)]
pub(crate) struct Broadcasting {
    most: Broadcast,
    due: Due,
}

/// Whether `main` may have changes that the other cells lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Due {
    #[default]
    No,
    /// A rollback has undone them there.
    Undone,
    /// Its server also counts the scans of sharded tables.
    Watched,
}

/// What an exchange has to do about them.
#[derive(Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Framing {
    /// The `BEGIN` that was cut from the text at the cursor, until it is sent.
    begin: Option<String>,
    is_cut: bool,
    /// Whether a `COMMIT` was cut from it.
    pub(crate) commits: bool,
    pub(crate) tag: Tag,
    /// What the other cells have to run before `main`, until the endpoint takes it.
    elsewhere: EachCell,
    has_run_elsewhere: bool,
    /// Whether [`LOCK_BROADCASTS`] has to come before a `Parse` for the message at the cursor.
    locks: bool,
}

/// The work of [`Task::EachCell`].
#[derive(Clone, Debug, Default)]
pub struct EachCell {
    /// The last one is the client's.
    pub queries: Vec<String>,
    /// Whether that is `REINDEX`.
    pub reindexes: bool,
}

/// The command tag of such a statement waits for the other cells, so that their error can take its place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Tag {
    #[default]
    None,
    /// The next one, which answers a `Query`.
    OfQuery,
    /// That of the next `Execute`.
    Bound,
    /// That `Execute` was sent.
    Awaited,
}

impl Framing {
    pub(crate) fn binds(&mut self, check: Option<&Check>) {
        if check.is_some_and(|it| it.broadcast > Broadcast::Code) {
            self.tag = Tag::Bound;
        }
    }

    pub(crate) fn executes(&mut self) -> Answer {
        if self.tag != Tag::Bound {
            return Answer::Passed;
        }
        self.tag = Tag::Awaited;
        Answer::Rows
    }
}

impl Broadcasting {
    pub(crate) fn undone(&mut self) {
        if self.most > Broadcast::None {
            self.due = Due::Undone;
        }
    }

    /// The call that has to come before a statement.
    pub(crate) fn begin(&mut self, what: Broadcast, route: &Route) -> Option<&'static str> {
        if what == Broadcast::None || route.checks.is_empty() {
            return None;
        }
        self.most = self.most.max(what);
        let is_new = std::mem::replace(&mut self.due, Due::Watched) != Due::Watched || route.releases;
        is_new.then_some(match what {
            Broadcast::Rows | Broadcast::Schema => "synapse.begin_broadcast(true)",
            Broadcast::None | Broadcast::Code | Broadcast::Block => "synapse.begin_broadcast(false)",
        })
    }

    /// Whether the catalogue may be wrong about the names that the transaction uses.
    pub(crate) fn has_changed_schema(&self) -> bool {
        self.most >= Broadcast::Block
    }
}

impl Relay {
    /// Whether its transaction may have changed all cells.
    #[must_use]
    pub fn broadcasts(&self) -> bool {
        let routing = self.transaction.routing.as_ref();
        routing.is_some_and(|it| it.span.broadcasting.most > Broadcast::None)
    }

    /// Whether `main` is known to have changes that the other cells lack.
    pub fn is_broadcast_due(&mut self) -> bool {
        self.routing().span.broadcasting.due != Due::No
    }

    /// The query for the next changes of `main`: a batch, the cells that have to follow it, and whether there are more.
    pub fn take_broadcast(&mut self, is_last: bool) -> String {
        let before = match std::mem::take(&mut self.routing().span.broadcasting.due) {
            Due::Undone => "SET LOCAL synapse.ddl_scans = ''; ",
            // Deferred triggers may change all cells too.
            Due::No if is_last => "SET CONSTRAINTS ALL IMMEDIATE; ",
            Due::No | Due::Watched => "",
        };
        format!("{before}SELECT * FROM synapse.take_broadcast({is_last})")
    }

    /// This parked branch has followed, or is that of `main`.
    pub fn has_written_in(&mut self, cell: CellName) {
        self.routing().span.writes_in(cell);
    }

    /// What the other cells have to run.
    pub fn take_for_each_cell(&mut self) -> EachCell {
        std::mem::take(&mut self.exchange.framing.elsewhere)
    }
}

impl Binding<'_> {
    /// The text of a `Query` without its `BEGIN` and `COMMIT`. Errors keep their positions.
    pub(crate) fn cut_body(&mut self, sql: &[u8], body: Range<usize>) -> Vec<u8> {
        let (framing, begin) = (
            &mut self.relay.exchange.framing,
            String::from_utf8_lossy(&sql[..body.start]),
        );
        let blanks = vec![b' '; begin.chars().count()];
        if !std::mem::replace(&mut framing.is_cut, true) {
            (framing.begin, framing.commits) = ((body.start > 0).then(|| begin.into_owned()), body.end < sql.len());
        }
        [&blanks, &sql[body]].concat()
    }

    /// The law **our locks come first**. Such a statement is parsed in `main`, and after [`Binding::lock_before_parse`]. One that
    /// is only prepared, outside of a transaction, has let go of its tables before anything waits.
    pub(crate) fn before_parse(&mut self, message: Request<'_>, following: &[u8], cache: &mut Cache) -> Sent {
        self.relay.exchange.framing.locks = false;
        let relay = &mut *self.relay;
        let (first, rest) = text(message.body);
        let mut named = |name: &[u8]| {
            let named = relay.names.get(name)?;
            cache.refresh(&mut named.statement, relay.lexing);
            Some(Arc::clone(&named.statement))
        };
        let statement = match (message.tag, first) {
            (FromClient::Bind, _) => named(text(rest).0),
            (FromClient::Describe, [STATEMENT, name @ ..]) => named(name),
            (FromClient::Parse, _) => Some(cache.statement(rest, relay.lexing)),
            _ => None,
        };
        let is_outdated = |it: &Verdict| it.route.iter().any(|it| it.is_outdated && it.crossing.is_some());
        let Some(statement) = statement.filter(|it| locks_when_parsed(&it.verdict) || is_outdated(&it.verdict)) else {
            return Ok(());
        };
        let mut tags = std::iter::once(message).chain(Request::all(following)).map(|it| it.tag);
        let next = tags.find(|it| matches!(it, FromClient::Sync | FromClient::Bind | FromClient::Query));
        let block = relay.exchange.block;
        let is_only_prepared = block == Status::Idle && next == Some(FromClient::Sync);
        if block == Status::Failed || is_only_prepared || relay.exchange.across.is_some() || self.backend.is_reader() {
            return Ok(());
        } else if is_outdated(&statement.verdict) {
            return self.usable_route(&statement.verdict).map(drop);
        }
        // If it cannot go there, its `Bind` says why.
        if !self.backend.cell.is_main() {
            let needs = Needs {
                main: true,
                shards: ShardSet::EMPTY,
            };
            self.place(needs, Found::Cell(CellName::MAIN), Some(&statement.verdict))?;
        }
        self.relay.exchange.framing.locks = self.backend.cell.is_main();
        Ok(())
    }

    /// A statement is about to be parsed for the message at the cursor.
    pub(crate) fn lock_before_parse(&mut self) {
        if std::mem::take(&mut self.relay.exchange.framing.locks) {
            self.insert(LOCK_BROADCASTS, Answer::Hidden);
        }
    }

    /// Holds a statement back that may see another cell, until all have followed.
    pub(crate) fn await_broadcast(&mut self, needs: Needs) -> Sent {
        let is_keyed = needs.shards != ShardSet::EMPTY && !(needs.main && needs.shards == ShardSet::ALL);
        if self.relay.is_broadcast_due() && (is_keyed || !self.backend.cell.is_main()) {
            self.drain()?;
            if self.relay.exchange.block != Status::Failed {
                self.relay.step = Some(Step::Span(Task::Broadcast));
                return Err(Stalled);
            }
        }
        Ok(())
    }

    /// The other cells follow an `Execute` before the pipeline goes on. At its end they do so anyway.
    pub(crate) fn follow_before(&mut self, next: FromClient) -> Sent {
        let ends = matches!(next, FromClient::Sync | FromClient::Terminate);
        if ends || self.relay.exchange.flow == Flow::Copying {
            return Ok(());
        }
        self.drain()?;
        self.relay.exchange.framing.tag = Tag::None;
        if self.relay.exchange.owed.is_none() {
            return Ok(());
        }
        self.relay.step = Some(Step::Span(Task::Broadcast));
        Err(Stalled)
    }

    /// Takes the step that comes before the end of an exchange in a transaction block. Returns whether there is one.
    pub(crate) fn broadcasts_before_ready(&mut self) -> bool {
        let exchange = &mut self.relay.exchange;
        if std::mem::take(&mut exchange.framing.commits) {
            exchange.owed = Some(b"COMMIT\0".to_vec());
            self.end_span(true);
            return true;
        }
        let is_due = !exchange.is_implicit && self.relay.span().is_some_and(|it| it.broadcasting.due != Due::No);
        if is_due {
            self.relay.step = Some(Step::Span(Task::Broadcast));
        }
        is_due
    }

    /// The other cells have followed, or one has refused.
    pub fn broadcast_ended(&mut self, refusal: Option<Problem>) {
        match (refusal, self.relay.exchange.phase == Phase::Closed) {
            (Some(problem), false) => self.cannot_switch(problem),
            (None, false) => {
                if let Some(tag) = self.relay.exchange.owed.take() {
                    self.relay.output.push(FromServer::CommandComplete, &tag);
                }
            }
            (refusal, true) => {
                refusal.into_iter().for_each(|it| self.refuse(it));
                self.close_exchange(FromClient::Sync, &[]);
            }
        }
    }

    /// A statement has found its cell. Returns what it may change in all, or why it cannot.
    pub(crate) fn begin_broadcast(
        &mut self,
        route: &Route,
        needs: Needs,
        verdict: Option<&Verdict>,
    ) -> Result<Broadcast, Problem> {
        let is_unseen = needs.shards == ShardSet::EMPTY && self.relay.routing().span.broadcasting.has_changed_schema();
        let what = route
            .broadcast
            .max(if is_unseen { Broadcast::Code } else { Broadcast::None });
        let is_whole = verdict.is_some_and(|it| it.effect != Effect::Unknown);
        if what > Broadcast::Code && !is_whole {
            return Err(
                Problem::new("0A000", "the text changes all cells, and ends a transaction on its way").hint(
                    "Let it be one transaction, with BEGIN as its first statement and a plain COMMIT as its last.",
                ),
            );
        } else if what == Broadcast::None || !is_whole || !self.backend.cell.is_main() {
            return Ok(Broadcast::None);
        }
        let exchange = &mut self.relay.exchange;
        if route.is_lone && exchange.query == SimpleQuery::Begun && !exchange.framing.is_cut {
            exchange.framing.tag = Tag::OfQuery;
        }
        if let Some(begin) = exchange.framing.begin.take() {
            (exchange.block, exchange.is_implicit) = (Status::InBlock, false);
            self.insert(&begin, Answer::Hidden);
            self.relay.output.push(FromServer::CommandComplete, b"BEGIN\0");
        } else if exchange.block == Status::Idle {
            (exchange.block, exchange.is_implicit) = (Status::InBlock, true);
            self.insert("BEGIN", Answer::Hidden);
        }
        if self.relay.home().is_none() {
            self.park();
        }
        Ok(what)
    }

    /// The other cells come first. So what `main` has is complete, and the client can repeat a statement that has failed.
    pub(crate) fn run_in_other_cells(&mut self, route: &Route, sql: &[u8], verdict: Option<&Verdict>) -> Sent {
        if !route.each_cell || self.relay.exchange.framing.has_run_elsewhere || self.backend.is_reader() {
            return Ok(());
        }
        self.drain()?;
        let is_maintenance = verdict.is_some_and(|it| it.session_effects.contains(&SessionEffect::Maintenance));
        let exchange = &mut self.relay.exchange;
        exchange.framing.has_run_elsewhere = true;
        match str::from_utf8(sql) {
            Ok(sql) if route.is_lone && exchange.block == Status::Idle && exchange.last.is_none() => {
                let setting = is_maintenance.then_some("SET synchronous_commit = local");
                exchange.framing.elsewhere = EachCell {
                    queries: setting.into_iter().chain([sql]).map(String::from).collect(),
                    reindexes: route.reindexes,
                };
                self.relay.step = Some(Step::Span(Task::EachCell));
                Err(Stalled)
            }
            _ if is_maintenance || !route.is_lone => {
                let warning = Problem::new(
                    "01000",
                    "VACUUM, ANALYZE, CLUSTER and REINDEX run only in cell main here",
                );
                self.relay
                    .warn(&warning.hint("Send each alone, outside of a transaction, to reach all cells."));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// What gives a connection of a pool the session's settings. `None` if it does not suit the session.
    pub fn lend(&mut self) -> Option<String> {
        self.hand_over()
    }
}
