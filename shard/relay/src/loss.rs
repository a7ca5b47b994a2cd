//! What becomes of a session when its server connection is lost.

use synapse_shard_classify::{Cache, Effect, LongText};

use crate::commit::{Commit, CommitId};
use crate::names::Names;
use crate::script::Mark;
use crate::state::{AdvisoryLock, Ended, Exchange, Phase, QuorumWait, Status, Transaction};
use crate::wire::{FromClient, FromServer, Request, STATEMENT, text};
use crate::{Binding, Pooling, Problem, Relay, Step, inspect};

/// A statement may be what brings its server down.
pub(crate) const REPEATS_MAX: u8 = 2;
/// The detail of the error of a transaction that has broken the law **same answers**.
pub const DIVERGED: &str = "It was repeated, and gave other results than the client has seen.";

/// What is known after a connection is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// No transaction was open.
    Nothing,
    /// The transaction has not committed, and never will: [`Relay::repeat`].
    RolledBack,
    /// The commit was sent: [`Relay::committed`], [`Relay::repeat`] or [`Relay::fail`].
    InDoubt(CommitId),
    /// The commit was sent, and the transaction has changed the session's state. That was not read back, so the session
    /// goes on only by a repeat.
    InDoubtWithState(CommitId),
    /// The transaction has committed, and the client lacks only its answers: [`Relay::committed`].
    Committed,
    /// The transaction may have committed, and nobody can be asked: [`Relay::fail`].
    Unknown,
    /// The connection held state that no other one has: [`Relay::end`].
    State,
    /// The client has a part of a row, and can be told nothing more.
    Torn,
}

/// Where the client stood when its transaction was begun again.
#[derive(Debug)]
pub(crate) struct Interrupted {
    cursor: usize,
    names: Names,
    status: Status,
    exchange: Exchange,
}

impl Relay {
    /// Whether a commit was sent, or may be among the messages that wait. `is_alone`: a write commits with its exchange.
    pub fn may_commit(&mut self, is_alone: bool, cache: &mut Cache) -> bool {
        let (rest, mut has_bound) = (&self.input[self.cursor..], false);
        let later = rest.len() - Request::first(rest).map_or(0, Request::size);
        // No long text is parsed here.
        if self.transaction.commit.may_have_happened() || later > LongText::BYTES_MIN || self.long_text(cache).is_some()
        {
            return true;
        }
        let mut effects = Request::all(rest).filter_map(|message| {
            has_bound |= message.tag == FromClient::Bind;
            match (message.tag, text(message.body).0) {
                (FromClient::Execute, []) if has_bound => None,
                (FromClient::Execute, portal) => self.transaction.portal(portal).map(|verdict| verdict.effect),
                (FromClient::FunctionCall, _) => Some(Effect::Utility),
                _ => self
                    .names
                    .verdict(message, cache, self.lexing)
                    .map(|verdict| verdict.effect),
            }
        });
        let harmless = if is_alone { Effect::Local } else { Effect::Utility };
        effects.any(|effect| effect > harmless)
    }
}

impl Binding<'_> {
    /// Whether the session cannot go on with another connection. Session pooling promises to keep what nobody can see, too.
    #[must_use]
    pub fn is_bound(&self) -> bool {
        self.backend.is_pinned()
            || self.relay.pooling == Pooling::Session && self.backend.has_run_opaque_code
            || self.relay.transaction.is_bound_elsewhere
    }

    /// Whether the server works on a statement of the client.
    #[must_use]
    pub fn is_running(&self) -> bool {
        let exchange = &self.relay.exchange;
        self.backend.is_busy()
            && (exchange.quorum == QuorumWait::Missed || matches!(exchange.phase, Phase::Open | Phase::Closed))
    }

    /// Whether the server's work would be in vain without the client: it only reads, or no commit has come for it.
    pub fn needs_its_client(&mut self, cache: &mut Cache) -> bool {
        let is_alone = self.relay.exchange.block == Status::Idle;
        self.is_running() && !(is_alone && self.relay.transaction.wrote) && !self.relay.may_commit(is_alone, cache)
    }

    /// Whether a commit is on its way that a failover may still void.
    #[must_use]
    pub fn may_become_void(&self) -> bool {
        self.is_running() && matches!(self.relay.transaction.commit, Commit::Sent(commit_id) if commit_id.provisional)
    }

    /// Whether the client's statement waits while the connection gets its settings.
    #[must_use]
    pub fn is_preparing(&self) -> bool {
        self.backend.is_busy() && self.relay.exchange.phase == Phase::None
    }

    /// The step after the socket has failed.
    pub fn last_words(&mut self) -> Step {
        self.relay
            .step
            .take()
            .filter(|step| *step != Step::Idle)
            .unwrap_or(Step::Lost(None))
    }

    /// What follows from the loss of this connection.
    #[must_use]
    pub fn lose(&self) -> Loss {
        let relay = &*self.relay;
        let leaves_state = inspect::has_changed_state(self);
        match relay.transaction.commit {
            _ if self.backend.passing > 0 => Loss::Torn,
            _ if self.is_bound() => Loss::State,
            Commit::Sent(commit_id) if leaves_state => Loss::InDoubtWithState(commit_id),
            Commit::Blind if !relay.transaction.changes.is_empty() => Loss::State,
            Commit::Sent(commit_id) => Loss::InDoubt(commit_id),
            Commit::Done if leaves_state => Loss::State,
            Commit::Done => Loss::Committed,
            Commit::Blind => Loss::Unknown,
            _ if relay.is_idle() || relay.exchange.phase == Phase::Settling && !leaves_state => Loss::Nothing,
            Commit::NotSent | Commit::Asked | Commit::Cleared(_) => Loss::RolledBack,
        }
    }
}

impl Relay {
    /// Sends the transaction again in the next turn. If that cannot be done, it fails with SQLSTATE 40001, and this returns false.
    pub fn repeat(&mut self) -> bool {
        let why = if let Some(why) = self.output.unrecorded {
            &format!("{why} So the endpoint cannot repeat it.")
        } else if self.transaction.advisory_lock == AdvisoryLock::Told {
            "It held an advisory lock, which another transaction may have had since."
        } else if self.transaction.repeats >= REPEATS_MAX {
            "It was being cancelled, or has lost its server several times."
        } else {
            self.rewind();
            return true;
        };
        self.fail(rolled_back(why));
        false
    }

    /// A cancel request of the client goes to the server.
    pub fn cancels(&mut self) {
        self.exchange.quorum = self.exchange.quorum.max(QuorumWait::Cancelled);
    }

    /// The transaction under way must not be sent again.
    pub fn forbid_repeat(&mut self) {
        self.transaction.repeats = REPEATS_MAX;
    }

    pub(crate) fn rewind(&mut self) {
        if !self.output.is_repeating() {
            self.interrupted = Some(Box::new(Interrupted {
                cursor: self.cursor,
                names: self.names.clone(),
                status: self.status,
                exchange: self.exchange.clone(),
            }));
        }
        self.output.rewind();
        self.names.undo(0);
        self.ended = self.ended.max(Ended::Attempt);
        let Transaction { from, repeats, .. } = self.transaction;
        (self.cursor, self.status, self.exchange) = (0, from, Exchange::default());
        self.transaction = Transaction {
            from,
            begin: self.transaction.begin.take(),
            repeats: repeats + 1,
            reads_on_writer: self.transaction.reads_on_writer,
            ..Transaction::default()
        };
    }

    /// Begins a repeat for which no failure is to blame.
    pub fn begin_again(&mut self) {
        self.rewind();
        self.transaction.repeats -= 1;
    }

    /// The commit that was in doubt has happened. The client gets the answers that were lost.
    pub fn committed(&mut self, warning: Option<&Problem>) {
        if let Some(warning) = warning {
            self.warn(warning);
        }
        let exchange = self.end_exchange();
        if let Some(tag) = exchange.owed {
            self.output.push(FromServer::CommandComplete, &tag);
        }
        if exchange.phase == Phase::Open {
            self.begin_record(Status::Idle);
        } else {
            self.finish(Status::Idle);
        }
    }

    /// Fails the exchange under way, or else the next one. The session has no server connection, and goes on.
    pub fn fail(&mut self, problem: Problem) {
        if let Some(at) = self.interrupted.take().filter(|_| self.output.is_repeating()) {
            (self.cursor, self.names, self.status, self.exchange) = (at.cursor, at.names, at.status, at.exchange);
        }
        if self.exchange.phase == Phase::None {
            self.exchange.block = self.status;
        } else {
            self.names.undo(self.exchange.mark);
        }
        self.output.rewind();
        self.begin_record(if self.exchange.block == Status::Idle || self.exchange.is_implicit {
            Status::Idle
        } else {
            Status::Failed
        });
        match self.exchange.phase {
            Phase::None => self.failure = Some(Box::new(problem)),
            Phase::Open | Phase::Skipping => self.skip(&problem),
            Phase::Closed | Phase::Settling => {
                self.skip(&problem);
                self.finish(self.status);
            }
        }
    }

    fn skip(&mut self, problem: &Problem) {
        self.output.error(problem);
        self.output.finish();
        self.end_exchange();
        self.exchange.phase = Phase::Skipping;
    }

    /// Drops the next message of an exchange that fails.
    pub(crate) fn refuse_next(&mut self, cache: &mut Cache) {
        let Some(message) = Request::first(&self.input[self.cursor..]) else {
            return;
        };
        let (tag, size, effect) = (
            message.tag,
            message.size(),
            self.names
                .verdict(message, cache, self.lexing)
                .map(|verdict| verdict.effect),
        );
        let is_closing = matches!(tag, FromClient::Close | FromClient::Sync) && Mark::of(message).is_none();
        match self.failure.take() {
            // The client wants what has happened.
            Some(_) if effect == Some(Effect::Rollback) => return,
            // Drivers close statements on their own, and drop errors of that. The next COMMIT would seem to succeed.
            Some(problem) if is_closing && self.status == Status::Failed => {
                self.failure = Some(problem);
                if let (FromClient::Close, [STATEMENT, name @ .., 0]) = (tag, message.body) {
                    self.names.set(name, None);
                }
                match tag {
                    FromClient::Close => self.output.push(FromServer::CloseComplete, b""),
                    _ => self.output.push(FromServer::ReadyForQuery, b"T"),
                }
                self.cursor += size;
                return self.begin_record(Status::Failed);
            }
            Some(problem) => self.skip(&problem),
            None => {}
        }
        self.cursor += size;
        let status = if matches!(effect, Some(Effect::Commit | Effect::Rollback)) {
            Status::Idle
        } else {
            self.status
        };
        if matches!(tag, FromClient::Sync | FromClient::Query | FromClient::FunctionCall) {
            self.finish(status);
        } else {
            self.begin_record(status);
        }
    }

    /// Gives the client its last message.
    pub fn end(&mut self, problem: &Problem) {
        self.output.rewind();
        self.output.finish();
        self.output.push(FromServer::Error, &problem.body("FATAL"));
        self.output.finish();
        self.exchange.phase = Phase::Closed;
    }
}

/// The error of a transaction that cannot be repeated.
#[must_use]
pub fn rolled_back(why: &str) -> Problem {
    Problem::new(
        "40001",
        "the transaction was rolled back because its server connection was lost or replaced",
    )
    .detail(why)
    .hint("Run it again.")
}
