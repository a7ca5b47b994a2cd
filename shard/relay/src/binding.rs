//! A session with a server connection: how it sends, waits, refuses, and starts over.

use crate::backend::{Answer, Expected, InternalQuery, Pin};
use crate::loss::REPEATS_MAX;
use crate::state::{Outcome, Phase, Status};
use crate::wire::{FromClient, put};
use crate::{Backend, Pooling, Problem, Relay, Step, inspect, sequences};

/// A session while it has a server connection.
#[derive(Debug)]
pub struct Binding<'a> {
    /// The client's side.
    pub relay: &'a mut Relay,
    /// The server's side.
    pub backend: &'a mut Backend,
}

/// The message waits for an answer of the server. It is tried again after each, from its start. So a step notes what it has sent
/// in a way that no later step takes back, and changes nothing else before it has passed its last wait.
#[derive(Debug)]
pub struct Stalled;

/// Whether a step for the client's next message is done.
pub type Sent = Result<(), Stalled>;

impl Binding<'_> {
    /// Waits until the server owes no answer.
    pub fn drain(&mut self) -> Sent {
        if self.backend.is_drained() {
            Ok(())
        } else {
            Err(Stalled)
        }
    }

    /// [`Binding::advance`] returns this step, and takes no further message before.
    pub fn stop(&mut self, step: Step) {
        self.relay.step = Some(step);
    }

    /// Has the server fail at this point, so that the transaction and the rest of the exchange end as after any error.
    pub fn refuse(&mut self, problem: Problem) {
        /// No statement has this name.
        const NOTHING: &[u8] = b"synapse_none\0";
        self.send(
            FromClient::Describe,
            &[b"S", NOTHING],
            Answer::Refusal(Box::new(problem)),
        );
    }

    /// Refuses the statement at the cursor, once all before it have their answers.
    pub fn refuse_statement(&mut self, problem: Problem) -> Sent {
        self.drain()?;
        self.refuse(problem);
        self.drain()
    }

    /// The client gets this error in the place of the one that the server has just sent.
    pub fn fail_with(&mut self, problem: &Problem) {
        self.relay.output.error(problem);
        self.skip_to_sync();
    }

    /// Whether the transaction can run again on another connection.
    #[must_use]
    pub fn can_start_over(&self) -> bool {
        !self.relay.transaction.commit.may_have_happened() && self.relay.output.unrecorded.is_none() && !self.is_bound()
    }

    /// Whether the transaction can run again after its statement, or the guard of that, has just failed.
    #[must_use]
    pub fn can_repeat_after_error(&self) -> bool {
        let (relay, exchange) = (&*self.relay, &self.relay.exchange);
        // Behind a guard, only `COMMIT` can have committed a part of a `Query`.
        let is_first = exchange.spliced.as_ref().is_some_and(|spliced| spliced.is_first);
        let is_undone = is_first && exchange.outcome == Outcome::Open;
        relay.transaction.repeats < REPEATS_MAX
            && (self.can_start_over() || is_undone && relay.output.unrecorded.is_none() && !self.is_bound())
    }

    /// Rolls the transaction back, so that it runs again on another server. The server owes no answer.
    pub fn move_elsewhere(&mut self) -> Stalled {
        let rollback = match self.relay.exchange.block {
            Status::Idle => "BEGIN; ROLLBACK",
            Status::InBlock | Status::Failed => "ROLLBACK",
        };
        self.backend.internal_query(InternalQuery::Leave, rollback);
        self.begin_elsewhere();
        Stalled
    }

    /// Does what [`Binding::move_elsewhere`] does, after an error that the client is not to see.
    pub fn move_after_error(&mut self) {
        let skipped = std::mem::take(&mut self.backend.expected);
        if !skipped.iter().any(|expected| matches!(expected.answer, Answer::Ready)) {
            put(&mut self.backend.outgoing, FromClient::Sync, &[]);
        }
        if skipped
            .iter()
            .any(|expected| matches!(expected.answer, Answer::Discarded))
        {
            sequences::disown(self);
        }
        match skipped.iter().any(|expected| matches!(expected.answer, Answer::Kept)) {
            true => self.backend.outdate_statements(),
            false => self.backend.kept.forget(),
        }
        self.backend.expect(Answer::InternalQuery(InternalQuery::Leave));
        self.begin_elsewhere();
    }

    /// The transaction begins again when the server has rolled it back. A connection with the session's state is closed instead.
    fn begin_elsewhere(&mut self) {
        if inspect::has_changed_state(self) || self.relay.pooling == Pooling::Session {
            (self.backend.pin, self.relay.step) = (Pin::Lasting, Some(Step::Elsewhere));
        }
        self.relay.begin_again();
    }

    /// Runs the transaction again on a new connection. The server owes no answer.
    pub(crate) fn start_over(&mut self) -> Sent {
        self.relay.rewind();
        self.stop(Step::Unfit);
        Err(Stalled)
    }

    pub(crate) fn close_exchange(&mut self, tag: FromClient, parts: &[&[u8]]) {
        self.send(tag, parts, Answer::Ready);
        self.relay.exchange.phase = Phase::Closed;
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
}
