//! A cancel request for a client that waits for a server connection.
//!
//! A server can be cancelled only in a statement that takes time, and `SET` takes none. If it failed here, the rest of a pipeline
//! would run with the old setting. So the request passes over it, as one does that comes a moment later.

use synapse_shard_classify::{Cache, Effect, SessionEffect, Suspicion};

use crate::relay::verdict;
use crate::state::Status;
use crate::wire::{FromClient, Request, text};
use crate::{Problem, Relay};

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
        // Drivers do not expect `BEGIN` to fail, and would not roll back. The next statement gets the error, as on a server.
        if self.status == Status::InBlock && self.complete_lone_begin(cache) {
            self.finish(Status::InBlock);
        }
        self.fail(Problem::new("57014", "canceling statement due to user request"));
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
            if let Some(verdict) = verdict(message, &mut self.names, cache, self.lexing) {
                let effects = &verdict.session_effects;
                let settings = effects.iter().filter(|it| sets(it)).count();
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
    pieces.filter(|it| !it.trim_ascii().is_empty()).count()
}
