//! From the client to the server.

use std::sync::Arc;

use synapse_shard_classify::{Cache, Control, Effect, LongText, SessionEffect, Verdict};

use crate::backend::{Answer, Pin};
use crate::output::RECORD_BYTES_MAX;
use crate::spliced::{Guard, Spliced};
use crate::state::{Flow, Phase, QuorumWait, SimpleQuery, Status};
use crate::statements::ServerName;
use crate::types::Rows;
use crate::wire::{FromClient, PORTAL, Request, STATEMENT, parameter, put, text};
use crate::{
    Binding, Driver, Problem, Sent, Stalled, Step, begin, commit, defaults, effects, inspect, one_node, rules,
    sequences, statements, types,
};

/// No more messages are taken while the server has not taken this many bytes.
const OUTGOING_BYTES_MAX: usize = 64 << 10;
/// The rest of a `Bind` without parameters, with results in text.
pub const NO_ARGUMENTS: &[u8] = &[0; 6];
/// The rest of an `Execute` for all rows.
pub(crate) const ALL_ROWS: &[u8] = &[0; 4];

/// The OIDs of `set_config` and `setseed`.
const SETTERS: [u32; 2] = [2078, 1599];

/// A driver takes a few for each server of a statement, and the relay itself needs far fewer.
const DETOURS_MAX: u16 = 2_000;

/// A client's statement that the server has, in the shape that the client knows.
pub struct Ensured<'a> {
    name: &'a [u8],
    on_server: ServerName<'a>,
    verdict: Option<Arc<Verdict>>,
}

/// When the client gets the command tag of an `Execute`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tag {
    /// When it comes.
    Shown,
    /// It waits in [`Exchange::owed`](crate::Exchange::owed).
    Owed,
}

impl Binding<'_> {
    /// Passes on as many of the client's messages as may go now. `None`: it waits for one side or the other.
    pub fn advance(&mut self, cache: &mut Cache, driver: &mut dyn Driver) -> Option<Step> {
        while self.relay.step.is_none() && !self.relay.output.diverged && self.takes_messages() {
            if !self.relay.check_input() {
                return Some(Step::End);
            }
            if self.relay.input.len() > LongText::BYTES_MIN && self.relay.long_text(cache).is_some() {
                return Some(Step::Parse);
            }
            let input = std::mem::take(&mut self.relay.input);
            let rest = &input[self.relay.cursor..];
            let asked = self.backend.expected.len();
            let sent = Request::first(rest)
                .filter(|message| driver.request(self, *message, &rest[message.size()..], cache).is_ok())
                .map(Request::size);
            self.relay.input = input;
            if let Some(messages) = self.relay.replacement.take() {
                let (start, input) = (self.relay.cursor, &mut self.relay.input);
                let size = Request::first(&input[start..]).map_or(0, Request::size);
                input.splice(start..start + size, messages);
                continue;
            }
            let Some(size) = sent else {
                self.count_detour(asked);
                break;
            };
            (self.relay.cursor, self.relay.exchange.detours) = (self.relay.cursor + size, 0);
        }
        let relay = &mut *self.relay;
        if relay.output.diverged {
            let problem = driver.divergence(relay);
            relay.fail(problem);
            return Some(Step::Abandoned);
        }
        if relay.cursor > RECORD_BYTES_MAX && !relay.output.is_repeating() {
            relay.output.give_up("It has sent more than 1 MB.");
            relay.input.drain(..std::mem::take(&mut relay.cursor));
            relay.input.shrink_to(2 * RECORD_BYTES_MAX);
            relay.names.settle(relay.exchange.mark);
        }
        relay.step.take()
    }

    /// The law **no message without end**. The server owed so many answers before the attempt that has stalled.
    fn count_detour(&mut self, asked: usize) {
        let is_detour = self.backend.expected.len() > asked || self.relay.step == Some(Step::Paused);
        self.relay.exchange.detours += u16::from(is_detour);
        if self.relay.exchange.detours > DETOURS_MAX {
            let what = "terminating connection because the endpoint keeps preparing a statement, and never runs it";
            let hint = "The transaction is rolled back. This is a bug: report it with the session's statements.";
            self.relay.end(&Problem::new("XX000", what).hint(hint));
            self.relay.step = Some(Step::End);
        }
    }

    fn takes_messages(&self) -> bool {
        // A statement must not run if the role that it is meant for could not be set.
        let next = self.backend.expected.front().map(|expected| &expected.answer);
        let internal_query = matches!(next, Some(Answer::InternalQuery(_)));
        self.relay.takes_messages() && !internal_query && self.backend.outgoing.len() < OUTGOING_BYTES_MAX
    }

    /// Deals with a message that names no statement or portal, or that the server would skip. Returns true for any other, which is
    /// then for [`Binding::pass`].
    pub fn admit(&mut self, message: Request<'_>) -> Result<bool, Stalled> {
        let exchange = &mut self.relay.exchange;
        match (message.tag, exchange.phase) {
            (FromClient::Terminate, _) => self.relay.step = Some(Step::End),
            // The server ignores these during COPY.
            (FromClient::Flush | FromClient::Sync, _) if exchange.flow == Flow::Copying => {}
            (tag, _) if exchange.flow == Flow::Copying => {
                exchange.flow = if tag == FromClient::CopyData {
                    Flow::Copying
                } else {
                    Flow::Eager
                };
                self.backend.flushed = false;
                put(&mut self.backend.outgoing, tag, &[message.body]);
            }
            // Either COPY has not begun yet, or it has failed.
            (FromClient::CopyData | FromClient::CopyDone | FromClient::CopyFail, _) => self.drain()?,
            (FromClient::Flush, Phase::None) => {}
            (FromClient::Flush, _) => {
                exchange.flow = Flow::Eager;
                self.backend.flush();
                self.release();
            }
            (FromClient::Query, Phase::Skipping) if exchange.query == SimpleQuery::NotBegun => self.release(),
            (FromClient::Sync | FromClient::Query | FromClient::FunctionCall, Phase::Skipping) => {
                self.close_exchange(FromClient::Sync, &[])
            }
            (_, Phase::Skipping) => {}
            (_, Phase::None) => {
                (exchange.phase, exchange.block, exchange.mark) =
                    (Phase::Open, self.relay.status, self.relay.names.mark());
                statements::evict(self);
                return self.within_exchange(message);
            }
            (_, Phase::Open | Phase::Closed | Phase::Settling) => {
                return self.within_exchange(message);
            }
        }
        Ok(false)
    }

    fn within_exchange(&mut self, message: Request<'_>) -> Result<bool, Stalled> {
        if message.tag == FromClient::Sync || self.relay.exchange.query == SimpleQuery::Converted {
            return self.sync().map(|()| false);
        }
        commit::goes_on_behind(self);
        if self.relay.exchange.quorum == QuorumWait::Off && self.relay.exchange.last.is_some() {
            self.drain()?;
            effects::end_maintenance(self);
            return Err(Stalled);
        }
        let deallocates = |session_effect: &SessionEffect| {
            matches!(
                session_effect,
                SessionEffect::Deallocate(_) | SessionEffect::DeallocateAll
            )
        };
        if self.relay.exchange.session_effects.iter().any(deallocates) {
            self.drain()?;
        }
        let begins_statement = matches!(message.tag, FromClient::Query | FromClient::Parse | FromClient::Bind);
        if begins_statement && !self.relay.exchange.session_effects.is_empty() {
            defaults::goes_on_after_reset(self);
        }
        Ok(true)
    }

    /// Sends a message that [`Binding::admit`] has left.
    pub fn pass(&mut self, message: Request<'_>, following: &[u8], cache: &mut Cache) -> Sent {
        let (first, rest) = text(message.body);
        let is_one_string = first.len() + 1 == message.body.len();
        match (message.tag, first) {
            // The server refuses these as they are. No part of them must take effect.
            (FromClient::Query, _) if !is_one_string => {
                self.drain()?;
                self.close_exchange(FromClient::Query, &[message.body]);
            }
            (tag @ (FromClient::Describe | FromClient::Close), _) if !is_one_string => {
                self.send(tag, &[message.body], Answer::Passed)
            }
            (FromClient::Query, _) => {
                self.begin_query()?;
                let verdict = cache.verdict(first, self.relay.lexing);
                let verdict = rules::verdict_of_query(self, verdict)?;
                self.query(first, &verdict, |_| None)?;
            }
            (FromClient::Parse, _) => statements::parse(self, first, rest, cache),
            (FromClient::Bind, _) => {
                self.begin_bind()?;
                let (name, arguments) = text(rest);
                let statement = self.ensure_for_bind(name, following, cache)?;
                self.bind(first, statement, arguments, |_| None)?;
            }
            (FromClient::Execute, _) => self.execute(message.body, Tag::Shown)?,
            (FromClient::Describe, [STATEMENT, name @ ..]) => statements::describe(self, name, cache)?,
            (FromClient::Close, [STATEMENT, name @ ..]) => statements::close(self, name),
            (FromClient::Close, [PORTAL, name @ ..]) => {
                self.relay.transaction.portals.remove(name);
                self.send(FromClient::Close, &[message.body], Answer::Passed);
            }
            (FromClient::FunctionCall, _) => self.function_call(message.body, cache)?,
            (tag, _) => self.send(tag, &[message.body], Answer::Passed),
        }
        Ok(())
    }

    fn function_call(&mut self, call: &[u8], cache: &Cache) -> Sent {
        let function = call.first_chunk().copied().map_or(0, u32::from_be_bytes);
        let session_effects = cache.of_function_call(function);
        if session_effects.contains(&SessionEffect::WritesLargeObject) {
            one_node::refuse_large_object(self)?;
        }
        if session_effects.contains(&SessionEffect::LastValue) || session_effects.contains(&SessionEffect::DrawsOwn) {
            sequences::make_own(self, Effect::Utility)?;
        }
        self.drain()?;
        commit::runs(self, Effect::Utility)?;
        effects::leaves(self, &session_effects);
        if SETTERS.contains(&function) {
            self.backend.pin = Pin::Lasting;
        }
        self.close_exchange(FromClient::FunctionCall, &[call]);
        Ok(())
    }

    /// The message at the cursor is a `Query`. An error from now on is its own.
    pub fn begin_query(&mut self) -> Sent {
        begin::drain_others(self)?;
        self.relay.exchange.query = SimpleQuery::Begun;
        Ok(())
    }

    /// Sends a `Query` that has begun. `guard` is called once, when nothing holds the text back any more.
    pub fn query<'g>(
        &mut self,
        sql: &[u8],
        verdict: &Verdict,
        guard: impl FnOnce(&mut Binding<'_>) -> Option<Guard<'g>>,
    ) -> Sent {
        effects::provide_for(self, verdict)?;
        let is_first = !self.relay.transaction.commit.may_have_happened();
        let commits = self.relay.exchange.block == Status::Idle
            && (verdict.effect == Effect::Write || self.relay.transaction.wrote);
        let converts = commits && verdict.effect == Effect::Write && !verdict.has_parameters;
        if !converts {
            begin::drain_others(self)?;
        }
        commit::runs(
            self,
            if commits && !converts {
                Effect::Unknown
            } else {
                verdict.effect
            },
        )?;
        effects::leaves(self, &verdict.session_effects);
        inspect::skim(self, &verdict.session_effects, sql);
        self.relay.exchange.rows = Rows::of(&verdict.session_effects);
        self.relay.names.drop_unnamed();
        self.backend.has_unnamed = false;
        let redirected = statements::redirected_text(self.relay, sql, verdict).map(Arc::new);
        let sql = redirected.as_ref().map_or(sql, |redirected| &redirected.sql);
        self.relay.exchange.redirected.clone_from(&redirected);
        let guard = guard(self);
        match (&guard, converts) {
            (None, true) => {}
            (Some(guard), true) | (Some(guard @ (Guard::Prepared { .. } | Guard::Sent { .. })), false) => {
                self.run_guard(guard)
            }
            (None, false) => {
                self.close_exchange(FromClient::Query, &[sql, b"\0"]);
                return Ok(());
            }
            (Some(Guard::Text { sql: guard, places }), false) => {
                let moved = |at: &usize| redirected.as_ref().map_or(*at, |redirected| redirected.offset(*at));
                let (spliced, sql) =
                    Spliced::new(sql, guard.clone(), &Vec::from_iter(places.iter().map(moved)), is_first);
                self.relay.exchange.spliced = Some(Box::new(spliced));
                self.close_exchange(FromClient::Query, &[&sql, b"\0"]);
                return Ok(());
            }
        }
        // In this form the commit is a message of its own.
        self.send(FromClient::Parse, &[b"\0", sql, &[0; 3]], Answer::Hidden);
        self.send(FromClient::Bind, &[b"\0\0", NO_ARGUMENTS], Answer::Hidden);
        self.run_behind(guard.as_ref());
        self.execute_for_query(verdict);
        // The portal of a `Query` ends with it. An open one would keep its snapshot, and its tables in use.
        if self.relay.exchange.block != Status::Idle {
            self.send(FromClient::Close, &[b"P\0"], Answer::Hidden);
        }
        self.end_query()
    }

    /// The message at the cursor is a `Bind`. An earlier attempt may have asked for the types of its parameters.
    pub fn begin_bind(&mut self) -> Sent {
        match self.relay.exchange.parameters {
            Some(_) => self.drain(),
            None => Ok(()),
        }
    }

    /// Makes sure that the server has the statement of that `Bind`.
    pub fn ensure_for_bind<'a>(
        &mut self,
        name: &'a [u8],
        following: &[u8],
        cache: &mut Cache,
    ) -> Result<Ensured<'a>, Stalled> {
        let describes = following.first() == Some(&FromClient::Describe.into());
        let (on_server, verdict) = statements::ensure(self, name, describes, cache)?;
        Ok(Ensured {
            name,
            on_server,
            verdict,
        })
    }

    /// Sends that `Bind`. `guard` is called as for [`Binding::query`].
    pub fn bind<'g>(
        &mut self,
        portal: &[u8],
        Ensured {
            name,
            on_server,
            verdict,
        }: Ensured<'_>,
        arguments: &[u8],
        guard: impl FnOnce(&mut Binding<'_>) -> Option<Guard<'g>>,
    ) -> Sent {
        let verdict = verdict.map(|verdict| with_arguments(verdict, arguments));
        if let Some(verdict) = verdict
            .as_ref()
            .filter(|it| !it.session_effects.is_empty() || it.commits_rows || !it.customs.is_empty())
        {
            effects::provide_for(self, verdict)?;
            let definition = self
                .relay
                .names
                .get(name)
                .map(|named| Arc::clone(&named.statement.definition));
            inspect::skim(
                self,
                &verdict.session_effects,
                definition.as_deref().unwrap_or_default(),
            );
            inspect::skim(self, &verdict.session_effects, arguments);
        }
        let arguments = types::arguments(self, on_server.bytes(), verdict.as_deref(), arguments)?;
        let guard = guard(self);
        if let Some(guard) = &guard {
            self.run_guard(guard);
        }
        self.send(
            FromClient::Bind,
            &[portal, b"\0", on_server.bytes(), b"\0", &arguments],
            Answer::Passed,
        );
        self.run_behind(guard.as_ref());
        self.name_portal(portal, verdict);
        if let Some(named) = self.relay.names.get(name) {
            named.was_bound = true;
        }
        Ok(())
    }

    /// Notes what the statement in a portal does.
    pub fn name_portal(&mut self, portal: &[u8], verdict: Option<Arc<Verdict>>) {
        let transaction = &mut self.relay.transaction;
        match verdict {
            _ if portal.is_empty() => transaction.unnamed_portal = verdict,
            Some(verdict) => drop(transaction.portals.insert(portal.into(), verdict)),
            None => drop(transaction.portals.remove(portal)),
        }
    }

    /// Sends an `Execute` with this body.
    pub fn execute(&mut self, body: &[u8], tag: Tag) -> Sent {
        let portal = text(body).0;
        let verdict = self.relay.transaction.portal(portal);
        let effect = verdict.map_or(Effect::Utility, |verdict| verdict.effect);
        let verdict = verdict.filter(|verdict| !verdict.session_effects.is_empty()).cloned();
        commit::runs(self, effect)?;
        let session_effects = verdict.as_ref().map_or(&[][..], |verdict| &verdict.session_effects);
        effects::leaves(self, session_effects);
        if self.relay.translator().is_some() {
            self.send(
                FromClient::Describe,
                &[b"P", portal, b"\0"],
                Answer::Portal(Rows::of(session_effects)),
            );
        }
        let answer = match tag {
            Tag::Shown => Answer::Passed,
            Tag::Owed => Answer::Rows,
        };
        self.send(FromClient::Execute, &[body], answer);
        Ok(())
    }

    pub(crate) fn sync(&mut self) -> Sent {
        if self.relay.exchange.block == Status::Idle {
            commit::ask_for_id(self)?;
        }
        self.close_exchange(FromClient::Sync, &[]);
        Ok(())
    }
}

/// Fills in the names of settings that come as parameters, and the resets by a NULL.
fn with_arguments(mut verdict: Arc<Verdict>, arguments: &[u8]) -> Arc<Verdict> {
    for at in 0..verdict.controls.len() {
        if let Control::SetsByParameter(number) = verdict.controls[at]
            && let Some(name) = parameter(arguments, number)
        {
            Arc::make_mut(&mut verdict).controls[at] = Control::Sets(String::from_utf8_lossy(name).to_lowercase());
        }
    }
    for at in 0..verdict.session_effects.len() {
        if let SessionEffect::SetByParameter(number) = verdict.session_effects[at]
            && let Some(name) = parameter(arguments, number)
        {
            Arc::make_mut(&mut verdict).session_effects[at] =
                SessionEffect::Set(String::from_utf8_lossy(name).to_lowercase());
        } else if let SessionEffect::ResetsIfNull(number, setting) = &verdict.session_effects[at]
            && parameter(arguments, *number).is_none()
        {
            let reset = SessionEffect::ResetsMidway(setting.clone());
            Arc::make_mut(&mut verdict).session_effects[at] = reset;
        }
    }
    verdict
}
