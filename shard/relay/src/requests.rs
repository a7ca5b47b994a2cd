//! From the client to the server.

use std::sync::Arc;

use synapse_shard_classify::{Cache, Control, Effect, LongText, SessionEffect, Verdict};

use crate::across::Outcome;
use crate::backend::{Answer, Expected, Pin};
use crate::broadcast::Tag;
use crate::keys::Arguments;
use crate::output::RECORD_BYTES_MAX;
use crate::split::Splitting;
use crate::state::{Flow, Phase, QuorumWait, SimpleQuery, Status};
use crate::types::Rows;
use crate::wire::{FromClient, PORTAL, Request, STATEMENT, parameter, put, text};
use crate::{Binding, Problem, Step};

/// No more messages are taken while the server has not taken this many bytes.
const OUTGOING_BYTES_MAX: usize = 64 << 10;
/// The rest of a `Bind` without parameters, with results in text.
pub(crate) const NO_ARGUMENTS: &[u8] = &[0; 6];
/// The rest of an `Execute` for all rows.
pub(crate) const ALL_ROWS: &[u8] = &[0; 4];

/// The OIDs of `set_config` and `setseed`.
const SETTERS: [u32; 2] = [2078, 1599];

/// An `INSERT` takes a few for each of its cells, and no other message needs as many.
const DETOURS_MAX: u16 = 2_000;

/// The message waits for an answer of the server. It is tried again after each, from its start. So a step notes what it has sent
/// in a way that no later step takes back, and changes nothing else before it has passed its last wait.
pub(crate) struct Stalled;

pub(crate) type Sent = Result<(), Stalled>;

impl Binding<'_> {
    /// Passes on as many of the client's messages as may go now. `None`: it waits for one side or the other.
    pub fn advance(&mut self, cache: &mut Cache) -> Option<Step> {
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
                .filter(|message| self.request(*message, &rest[message.size()..], cache).is_ok())
                .map(Request::size);
            self.relay.input = input;
            let Some(size) = sent else {
                self.count_detour(asked);
                break;
            };
            (self.relay.cursor, self.relay.exchange.detours) = (self.relay.cursor + size, 0);
        }
        let relay = &mut *self.relay;
        if relay.output.diverged {
            relay.diverge();
            return Some(Step::Abandoned);
        }
        if relay.cursor > RECORD_BYTES_MAX && !relay.output.is_repeating() {
            relay.output.give_up("It has sent more than 1 MB.");
            relay.input.drain(..std::mem::take(&mut relay.cursor));
            relay.input.shrink_to(2 * RECORD_BYTES_MAX);
            relay.names.settle(relay.exchange.mark);
        }
        relay.step.take().or_else(|| relay.span()?.take_task())
    }

    /// The law **no message without end**. The server owed so many answers before the attempt that has stalled.
    fn count_detour(&mut self, asked: usize) {
        let is_detour = self.backend.expected.len() > asked || matches!(self.relay.step, Some(Step::Span(_)));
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
        let internal_query = matches!(
            self.backend.expected.front(),
            Some(Expected {
                answer: Answer::InternalQuery(_),
                ..
            })
        );
        self.relay.takes_messages() && !internal_query && self.backend.outgoing.len() < OUTGOING_BYTES_MAX
    }

    fn request(&mut self, message: Request<'_>, following: &[u8], cache: &mut Cache) -> Sent {
        if self.relay.exchange.framing.tag == Tag::Awaited {
            self.follow_before(message.tag)?;
        }
        let exchange = &mut self.relay.exchange;
        match (message.tag, exchange.phase) {
            (FromClient::Terminate, _) => self.relay.step = Some(Step::End),
            // The server ignores these during COPY.
            (FromClient::Flush | FromClient::Sync, _) if exchange.flow == Flow::Copying => {}
            (tag, _) if exchange.flow == Flow::Copying => {
                self.mirror(message)?;
                self.relay.exchange.flow = if tag == FromClient::CopyData {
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
                self.evict();
                return self.within_exchange(message, following, cache);
            }
            (_, Phase::Open | Phase::Closed | Phase::Settling) => {
                return self.within_exchange(message, following, cache);
            }
        }
        Ok(())
    }

    fn within_exchange(&mut self, message: Request<'_>, following: &[u8], cache: &mut Cache) -> Sent {
        if message.tag == FromClient::Sync || self.relay.exchange.query == SimpleQuery::Converted {
            return self.sync();
        }
        self.goes_on_after_commit();
        if self.relay.exchange.quorum == QuorumWait::Off && self.relay.exchange.last.is_some() {
            self.drain()?;
            self.end_maintenance();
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
            self.goes_on_after_reset();
        }
        if self.relay.map.is_some() {
            let (portal, limit) = text(message.body);
            let limit = limit
                .first_chunk()
                .and_then(|it| u32::try_from(i32::from_be_bytes(*it)).ok());
            let limit = limit.filter(|it| *it > 0);
            if self.is_spread(message) {
                return self.fetch(portal, limit.map(u64::from));
            } else if self.is_split(message) {
                let portal = (message.tag == FromClient::Execute).then_some(portal);
                return self.split(portal, limit.map_or(usize::MAX, |it| it as usize));
            }
        }
        if let Some(home) = self.relay.home().filter(|_| self.relay.exchange.across.is_none()) {
            self.find_branch(message, home, cache)?;
        }
        if self.relay.map.is_some() {
            self.before_parse(message, following, cache)?;
        }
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
            (FromClient::Query, _) => self.query(first, cache)?,
            (FromClient::Parse, _) => self.parse(first, rest, cache),
            (FromClient::Bind, _) => self.bind(first, rest, following, cache)?,
            (FromClient::Execute, _) => self.execute(first, message.body)?,
            (FromClient::Describe, [STATEMENT, name @ ..]) => self.describe(name, cache)?,
            (FromClient::Close, [STATEMENT, name @ ..]) => self.close(name),
            (FromClient::Close, [PORTAL, name @ ..]) => {
                self.relay.transaction.portals.remove(name);
                self.send(FromClient::Close, &[message.body], Answer::Passed);
            }
            (FromClient::FunctionCall, _) => self.function_call(message.body, cache)?,
            (tag, _) => self.send(tag, &[message.body], Answer::Passed),
        }
        Ok(())
    }

    /// Whether this message asks for rows of several cells. In a failed transaction the server refuses it.
    fn is_spread(&mut self, message: Request<'_>) -> bool {
        let has_failed = self.relay.exchange.block == Status::Failed;
        let Some(span) = self.relay.span().filter(|it| !it.spreads.is_empty()) else {
            return false;
        };
        match (message.tag, text(message.body).0) {
            (FromClient::Execute, name) => return span.spreads.contains(name) && !has_failed,
            (FromClient::Close, [PORTAL, name @ ..]) | (FromClient::Bind, name) => drop(span.spreads.remove(name)),
            _ => {}
        }
        false
    }

    /// Whether this message runs a statement that is split.
    fn is_split(&mut self, message: Request<'_>) -> bool {
        let portal = text(message.body).0;
        if let Some(span) = self.relay.span().filter(|it| !it.splits.is_empty()) {
            match (message.tag, portal) {
                (FromClient::Execute, name) if span.splits.contains_key(name) => {
                    self.relay.exchange.splitting = span.splits.remove(name);
                }
                (FromClient::Close, [PORTAL, name @ ..]) | (FromClient::Bind, name) => drop(span.splits.remove(name)),
                _ => {}
            }
        }
        self.relay.exchange.splitting.is_some()
    }

    fn function_call(&mut self, call: &[u8], cache: &Cache) -> Sent {
        let function = call.first_chunk().copied().map_or(0, u32::from_be_bytes);
        let session_effects = cache.of_function_call(function);
        self.route_call(function)?;
        if session_effects.contains(&SessionEffect::WritesLargeObject) {
            self.refuse_large_object()?;
        }
        if session_effects.contains(&SessionEffect::LastValue) {
            self.own_sequences(Effect::Utility)?;
        }
        self.drain()?;
        self.runs(Effect::Utility)?;
        self.leaves(&session_effects);
        if SETTERS.contains(&function) {
            self.backend.pin = Pin::Lasting;
        }
        self.close_exchange(FromClient::FunctionCall, &[call]);
        Ok(())
    }

    fn query(&mut self, sql: &[u8], cache: &mut Cache) -> Sent {
        self.drain()?;
        self.relay.exchange.query = SimpleQuery::Begun;
        if let Some(outcome) = self.outcome() {
            return self.query_across(outcome, cache);
        }
        let verdict = cache.verdict(sql, self.relay.lexing);
        let body = verdict.route.as_ref().and_then(|it| it.body.clone());
        match body
            .filter(|it| self.relay.map.is_some() && it.end <= sql.len() && self.relay.exchange.block != Status::Failed)
        {
            Some(body) => {
                let body = self.cut_body(sql, body);
                self.run_query(&body, &cache.verdict(&body, self.relay.lexing))
            }
            None => self.run_query(sql, &verdict),
        }
    }

    fn run_query(&mut self, sql: &[u8], verdict: &Arc<Verdict>) -> Sent {
        let check = self.route(verdict, &Arguments::of_query(sql))?;
        if check.as_ref().is_some_and(|it| it.is_split) {
            self.relay.names.set(b"", None);
            self.relay.exchange.splitting = Some(Splitting::of_query(verdict, sql));
            return self.split(None, usize::MAX);
        } else if check.as_ref().is_some_and(|it| it.is_across) {
            self.begin_across(verdict, Arguments::of_query(sql), None)?;
        }
        self.provide_for(verdict)?;
        let is_first = !self.relay.transaction.commit.may_have_happened();
        let commits = self.relay.exchange.block == Status::Idle
            && (verdict.effect == Effect::Write || self.relay.transaction.wrote);
        let converts = commits && verdict.effect == Effect::Write && !verdict.has_parameters;
        if !converts {
            self.drain()?;
        }
        self.runs(if commits && !converts {
            Effect::Unknown
        } else {
            verdict.effect
        })?;
        self.leaves(&verdict.session_effects);
        self.note_controls(verdict);
        self.skim(&verdict.session_effects, sql);
        self.count_route(check.as_ref());
        self.relay.exchange.rows = Rows::of(&verdict.session_effects);
        self.relay.names.set(b"", None);
        self.backend.has_unnamed = false;
        if !converts {
            let sql = self.with_check(check.as_ref(), sql, is_first);
            self.close_exchange(FromClient::Query, &[&sql, b"\0"]);
            return Ok(());
        }
        self.send_check(check.as_ref());
        // In this form the commit is a message of its own.
        self.send(FromClient::Parse, &[b"\0", sql, &[0; 3]], Answer::Hidden);
        self.send(FromClient::Bind, &[b"\0\0", NO_ARGUMENTS], Answer::Hidden);
        self.send(FromClient::Describe, &[b"P\0"], Answer::Columns);
        self.send(FromClient::Execute, &[b"\0", ALL_ROWS], Answer::Rows);
        self.relay.exchange.query = SimpleQuery::Converted;
        self.sync()
    }

    fn bind(&mut self, portal: &[u8], rest: &[u8], following: &[u8], cache: &mut Cache) -> Sent {
        if self.relay.exchange.parameters.is_some() {
            self.drain()?;
        }
        let outcome = self.outcome();
        if let Some(Outcome::Rest(rest)) = outcome {
            let verdict = self.bind_across(portal, &rest, cache)?;
            self.bound(portal, Some(verdict));
            return Ok(());
        }
        let (name, arguments) = text(rest);
        let (on_server, verdict) = self.ensure(name, following.first() == Some(&FromClient::Describe.into()), cache)?;
        let check = outcome
            .as_ref()
            .map_or_else(|| self.route_bind(name, arguments), |_| Ok(None))?;
        if check.as_ref().is_some_and(|it| it.is_across)
            && let Some(named) = self.relay.names.get(name).cloned()
        {
            self.begin_across(
                &named.statement.verdict,
                Arguments::of_bind(&named, arguments),
                Some(portal),
            )?;
        }
        let verdict = verdict.map(|verdict| with_arguments(verdict, arguments));
        if let Some(verdict) = verdict.as_ref().filter(|verdict| !verdict.session_effects.is_empty()) {
            self.provide_for(verdict)?;
            let definition = self
                .relay
                .names
                .get(name)
                .map(|it| Arc::clone(&it.statement.definition));
            self.skim(&verdict.session_effects, definition.as_deref().unwrap_or_default());
            self.skim(&verdict.session_effects, arguments);
        }
        let is_split = check.as_ref().is_some_and(|it| it.is_split);
        let splitting = self
            .relay
            .names
            .get(name)
            .filter(|_| is_split)
            .map(|it| Splitting::of_bind(it, arguments));
        let arguments = self.arguments(on_server.bytes(), verdict.as_deref(), arguments)?;
        self.send_check(check.as_ref());
        self.relay.exchange.framing.binds(check.as_ref());
        self.send(
            FromClient::Bind,
            &[portal, b"\0", on_server.bytes(), b"\0", &arguments],
            Answer::Passed,
        );
        self.count_route(check.as_ref());
        if let Some(splitting) = splitting {
            self.relay.routing().span.splits.insert(portal.into(), splitting);
        } else if self.relay.exchange.across.take().is_some() {
            self.relay.routing().span.spreads.insert(portal.into());
        }
        self.bound(portal, verdict);
        Ok(())
    }

    fn bound(&mut self, portal: &[u8], verdict: Option<Arc<Verdict>>) {
        self.note_portal(portal);
        let transaction = &mut self.relay.transaction;
        match verdict {
            _ if portal.is_empty() => transaction.unnamed_portal = verdict,
            Some(verdict) => drop(transaction.portals.insert(portal.into(), verdict)),
            None => drop(transaction.portals.remove(portal)),
        }
    }

    fn execute(&mut self, portal: &[u8], body: &[u8]) -> Sent {
        let verdict = self.relay.transaction.portal(portal);
        let effect = verdict.map_or(Effect::Utility, |verdict| verdict.effect);
        let verdict = verdict
            .filter(|it| !it.session_effects.is_empty() || !it.controls.is_empty() || self.relay.map.is_some())
            .cloned();
        self.runs(effect)?;
        verdict.iter().for_each(|verdict| self.note_controls(verdict));
        let session_effects = verdict.as_ref().map_or(&[][..], |verdict| &verdict.session_effects);
        self.leaves(session_effects);
        if self.relay.translator().is_some() {
            self.send(
                FromClient::Describe,
                &[b"P", portal, b"\0"],
                Answer::Portal(Rows::of(session_effects)),
            );
        }
        let answer = self.relay.exchange.framing.executes();
        self.send(FromClient::Execute, &[body], answer);
        Ok(())
    }

    pub(crate) fn sync(&mut self) -> Sent {
        if self.relay.exchange.block == Status::Idle {
            self.before_commit()?;
        }
        self.close_exchange(FromClient::Sync, &[]);
        Ok(())
    }

    pub(crate) fn close_exchange(&mut self, tag: FromClient, parts: &[&[u8]]) {
        self.send(tag, parts, Answer::Ready);
        self.relay.exchange.phase = Phase::Closed;
    }

    pub(crate) fn drain(&mut self) -> Sent {
        if self.backend.is_drained() {
            Ok(())
        } else {
            Err(Stalled)
        }
    }

    #[expect(clippy::inline_always, reason = "the number of parts is known at each call")]
    #[inline(always)]
    pub(crate) fn send(&mut self, tag: FromClient, parts: &[&[u8]], answer: Answer) {
        put(&mut self.backend.outgoing, tag, parts);
        self.backend.flushed = false;
        self.backend.expected.push_back(Expected {
            answer,
            mark: self.relay.names.mark(),
        });
    }

    /// Runs a statement of ours among the client's. It leaves the unnamed statement and portal alone.
    pub(crate) fn insert(&mut self, sql: &str, answer: Answer) {
        const OWN: &[u8] = b"synapse_own\0";
        // An error may have left it behind.
        self.send(FromClient::Close, &[b"S", OWN], Answer::Hidden);
        self.send(FromClient::Parse, &[OWN, sql.as_bytes(), &[0; 3]], Answer::Hidden);
        self.send(FromClient::Bind, &[OWN, OWN, NO_ARGUMENTS], Answer::Hidden);
        self.send(FromClient::Execute, &[OWN, ALL_ROWS], answer);
        self.send(FromClient::Close, &[b"P", OWN], Answer::Hidden);
        self.send(FromClient::Close, &[b"S", OWN], Answer::Hidden);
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
