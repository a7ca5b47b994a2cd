//! What a session does while it has no server connection.

use synapse_shard_classify::{Cache, Effect, LongText, SessionEffect, Suspicion};
use synapse_shard_oids::may_differ;

use crate::names::Named;
use crate::state::{Phase, Status};
use crate::wire::{FromClient, FromServer, Request, numbers, text};
use crate::{Need, Problem, Relay, begin};

/// What the client has sent up to its next `Sync` or `Query`.
#[derive(Default)]
struct Waiting {
    opens_block: bool,
    may_set: bool,
    /// Whether it has a statement that does more than change a setting.
    takes_time: bool,
    is_followed: bool,
}

impl Relay {
    /// Does what needs no server.
    pub fn need(&mut self, cache: &mut Cache) -> Need {
        if self.exchange.phase == Phase::Settling {
            return Need::Server;
        }
        loop {
            if !self.check_input() {
                return Need::End;
            }
            let Some(message) = Request::first(&self.input[self.cursor..]) else {
                self.forget_cancel();
                return Need::Input;
            };
            let (tag, size) = (message.tag, message.size());
            match tag {
                FromClient::Terminate => return Need::End,
                FromClient::Flush | FromClient::CopyData | FromClient::CopyDone | FromClient::CopyFail => {
                    drop(self.input.drain(self.cursor..self.cursor + size))
                }
                _ if size > LongText::BYTES_MIN && self.long_text(cache).is_some() => return Need::Parse,
                _ if self.failure.is_some() || self.exchange.phase == Phase::Skipping => self.refuse_next(cache),
                FromClient::Parse if self.prepares_begin(cache) => {}
                _ if begin::defer(self, cache).is_some() => {}
                _ if self.is_cancel_due && self.cancel_waiting(cache) => {}
                _ => return Need::Server,
            }
        }
    }

    /// Answers a lone `Parse` of `BEGIN`. pgbench waits for that in a thread whose other clients may hold the whole pool.
    fn prepares_begin(&mut self, cache: &mut Cache) -> bool {
        let next = |at| Request::all(&self.input[self.cursor..]).nth(at);
        let sync = next(1).filter(|message| message.tag == FromClient::Sync);
        let (Some(parse), Some(sync)) = (next(0), sync) else {
            return false;
        };
        let (name, definition) = text(parse.body);
        let statement = cache.statement(definition, self.lexing);
        if statement.verdict.effect != Effect::Begin || !self.is_idle() || self.names.count() > 0 {
            return false;
        }
        self.names.set(name, Some(Named::new(statement)));
        self.cursor += parse.size() + sync.size();
        self.output.push(FromServer::ParseComplete, &[]);
        self.finish(Status::Idle);
        true
    }

    /// Whether the next exchange is a whole transaction that any node can answer. If so, its turn should be on a node that reads.
    pub fn choose_replica(&mut self, cache: &mut Cache) -> bool {
        let (mut parsed, mut executes, mut whole) = (Vec::new(), false, false);
        for message in Request::all(&self.input[self.cursor..]) {
            let (first, rest) = text(message.body);
            let reads = match message.tag {
                FromClient::Bind if parsed.contains(&text(rest).0) => true,
                // No description will show the types. The client has those of the node that it has prepared on.
                FromClient::Bind
                    if !self
                        .names
                        .get(text(rest).0)
                        .is_some_and(|named| named.has_common_types()) =>
                {
                    false
                }
                FromClient::Parse if numbers(text(rest).1).any(may_differ) => false,
                FromClient::Query | FromClient::Parse | FromClient::Bind => self
                    .names
                    .verdict(message, cache, self.lexing)
                    .is_some_and(|verdict| verdict.effect == Effect::Read),
                tag => matches!(
                    tag,
                    FromClient::Describe | FromClient::Execute | FromClient::Close | FromClient::Sync
                ),
            };
            parsed.extend((message.tag == FromClient::Parse).then_some(first));
            executes |= matches!(message.tag, FromClient::Query | FromClient::Execute);
            whole = reads && matches!(message.tag, FromClient::Query | FromClient::Sync);
            if whole || !reads {
                break;
            }
        }
        self.transaction.is_on_replica = whole && executes && self.is_idle() && self.transaction.repeats == 0;
        self.transaction.is_on_replica
    }

    /// Takes a cancel request while the client waits for a connection.
    ///
    /// A server can be cancelled only in a statement that takes time, and `SET` takes none. If it failed here, the rest of a
    /// pipeline would run with the old setting. So the request passes over it, as one does that comes a moment later.
    ///
    /// Returns whether the next exchange has failed. If it was opening a transaction block, the block is open and has failed.
    /// Otherwise the statements that the client has sent behind `BEGIN` would each commit.
    pub fn cancel_waiting(&mut self, cache: &mut Cache) -> bool {
        let next = self.waiting(cache);
        let is_outside_block = self.status == Status::Idle && !next.opens_block;
        let passes = is_outside_block && next.may_set && (next.is_followed || !next.takes_time);
        self.is_cancel_due = passes && next.is_followed;
        if passes {
            return false;
        }
        if next.opens_block && self.status == Status::Idle && !self.output.is_repeating() {
            self.status = Status::InBlock;
        }
        self.fail(cancelled());
        true
    }

    /// The session keeps its connection, so no statement of it waits.
    pub fn forget_cancel(&mut self) {
        self.is_cancel_due = false;
    }

    fn waiting(&mut self, cache: &mut Cache) -> Waiting {
        let (mut next, mut begins) = (Waiting::default(), false);
        let mut messages = Request::all(&self.input[self.cursor..]);
        for message in messages.by_ref() {
            if let Some(verdict) = self.names.verdict(message, cache, self.lexing) {
                let effects = &verdict.session_effects;
                let settings = effects.iter().filter(|effect| sets(effect)).count();
                begins |= effects.contains(&SessionEffect::Begins);
                next.may_set |= settings > 0 || effects.iter().any(may_set);
                next.takes_time |= verdict.effect > Effect::Local || settings < statements(message);
            }
            next.opens_block |= begins && matches!(message.tag, FromClient::Query | FromClient::Execute);
            if matches!(message.tag, FromClient::Query | FromClient::Sync) {
                break;
            }
        }
        next.is_followed = messages.next().is_some();
        next
    }
}

/// The error of a statement that its client has cancelled.
#[must_use]
pub fn cancelled() -> Problem {
    Problem::new("57014", "canceling statement due to user request")
}

fn sets(effect: &SessionEffect) -> bool {
    matches!(
        effect,
        SessionEffect::Set(_) | SessionEffect::SetByParameter(_) | SessionEffect::Reset(_) | SessionEffect::ResetAll
    )
}

fn may_set(effect: &SessionEffect) -> bool {
    matches!(effect, SessionEffect::Inspect(Suspicion::Sets | Suspicion::Opaque, _))
}

/// At most so many are in a message.
fn statements(message: Request<'_>) -> usize {
    if message.tag != FromClient::Query {
        return 1;
    }
    let pieces = text(message.body).0.split(|byte| *byte == b';');
    pieces.filter(|piece| !piece.trim_ascii().is_empty()).count()
}
