//! From the server to the client.

use crate::backend::Answer;
use crate::commit::Commit;
use crate::loss::{REPEATS_MAX, rolled_back};
use crate::output::HELD_BYTES_MAX;
use crate::sequences::NO_CLIENT;
use crate::spliced::with_position;
use crate::state::Exchange;
use crate::state::{Flow, Phase, QuorumWait, Status};
use crate::wire::{Field, FromClient, FromServer, HEADER, Request, Response, USER_TYPE, header, numbers, text};
use crate::{Binding, Driver, Pooling, Problem, Step, begin, effects, settle, types};

/// A longer row is passed on in pieces.
const WHOLE_BYTES_MAX: usize = 64 << 10;
/// The server does not translate this message.
const OVERTAKEN: &[u8] = b"schema change refused: another schema change ";

impl Binding<'_> {
    /// Takes bytes of the server. [`Binding::advance`] comes next.
    pub fn hear(&mut self, bytes: &[u8], driver: &mut dyn Driver) {
        let mut partial = std::mem::take(&mut self.backend.partial);
        if partial.is_empty() {
            let used = self.messages(bytes, driver);
            partial = bytes[used..].to_vec();
        } else {
            partial.extend_from_slice(bytes);
            let used = self.messages(&partial, driver);
            partial.drain(..used);
        }
        self.backend.partial = partial;
        let exchange = &self.relay.exchange;
        if exchange.flow != Flow::Held && exchange.quorum != QuorumWait::Missed
            || exchange.phase == Phase::None
            || self.relay.output.held() >= HELD_BYTES_MAX
        {
            self.release();
        }
    }

    /// Returns how many bytes it has used.
    fn messages(&mut self, bytes: &[u8], driver: &mut dyn Driver) -> usize {
        let mut rest = bytes;
        while !rest.is_empty() && !self.relay.output.diverged && matches!(self.relay.step, None | Some(Step::Idle)) {
            if self.backend.passing > 0 {
                let (piece, later) = rest.split_at(self.backend.passing.min(rest.len()));
                self.relay.output.stream(piece);
                self.backend.passing -= piece.len();
                rest = later;
            } else if let size @ 1.. = self.rows(rest) {
                self.relay.output.push_rows(&rest[..size]);
                rest = &rest[size..];
            } else if let Some(message) = Response::first(rest) {
                self.answer(message, driver);
                rest = &rest[message.size()..];
            } else {
                let is_passed = self.passes_rows() && self.relay.exchange.quorum != QuorumWait::Missed;
                match header(rest) {
                    Some((FromServer::DataRow | FromServer::CopyData, size)) if size > WHOLE_BYTES_MAX && is_passed => {
                        self.backend.passing = size
                    }
                    Some((_, size)) if size < HEADER => self.relay.step = Some(Step::Lost(None)),
                    Some(_) | None => break,
                }
            }
        }
        bytes.len() - rest.len()
    }

    fn passes_rows(&mut self) -> bool {
        matches!(self.front(), Some(Answer::Passed | Answer::Rows | Answer::Ready))
            && !self.relay.translates_rows()
            && !self
                .relay
                .exchange
                .spliced
                .as_ref()
                .is_some_and(|spliced| spliced.is_answering())
    }

    /// How many bytes at the start are whole rows that go to the client unread.
    fn rows(&mut self, bytes: &[u8]) -> usize {
        let is_row = |tag: FromServer| matches!(tag, FromServer::DataRow | FromServer::CopyData);
        if !is_row(bytes[0].into()) || !self.passes_rows() || self.relay.output.is_repeating() {
            return 0;
        }
        let rows = Response::all(bytes).take_while(|message| is_row(message.tag));
        rows.map(Response::size).sum()
    }

    fn front(&mut self) -> Option<&mut Answer> {
        self.backend.expected.front_mut().map(|expected| &mut expected.answer)
    }

    /// Lets the client see what was held back. A commit that lacks its quorum must not be seen, so it is in doubt instead.
    pub(crate) fn release(&mut self) {
        if self.relay.exchange.quorum == QuorumWait::Missed {
            self.relay.step = Some(Step::Lost(None));
            return;
        }
        self.relay.output.release();
        let now = self.relay.names.mark();
        self.relay.exchange.mark = self
            .backend
            .expected
            .front()
            .map_or(now, |expected| expected.mark.min(now));
    }

    fn answer(&mut self, message: Response<'_>, driver: &mut dyn Driver) {
        let Exchange {
            spliced, redirected, ..
        } = &mut self.relay.exchange;
        match message.tag {
            _ if spliced.as_mut().is_some_and(|spliced| spliced.hides(message)) => {}
            tag @ (FromServer::Error | FromServer::Notice) if spliced.is_some() || redirected.is_some() => {
                let body = &with_position(message, |position| {
                    let position = spliced.as_ref().map_or(position, |it| it.position_for_client(position));
                    Some(
                        redirected
                            .as_ref()
                            .map_or(position, |it| it.position_for_client(position)),
                    )
                });
                self.dispatch(Response { tag, body }, driver);
            }
            _ => self.dispatch(message, driver),
        }
    }

    fn dispatch(&mut self, message: Response<'_>, driver: &mut dyn Driver) {
        let Response { tag, body } = message;
        match (tag, self.front()) {
            (FromServer::ParameterStatus, _) => self.backend.reported.hear(body),
            (FromServer::Notification, _) => self.relay.output.push(tag, body),
            (FromServer::Error, _) if message.field(Field::Severity) != b"ERROR" => {
                self.relay.step = Some(self.after_fatal(message))
            }
            (_, Some(&mut Answer::InternalQuery(internal_query))) => {
                settle::internal_answer(self, internal_query, message)
            }
            (FromServer::Notice, _) => self.notice(message),
            (FromServer::Error, Some(Answer::Begin)) => begin::has_failed(self, message),
            (FromServer::Error, Some(_)) => {
                if !driver.takes_error(self, message) {
                    self.error(message);
                }
            }
            (FromServer::ReadyForQuery, Some(Answer::Ready)) => {
                self.backend.expected.pop_front();
                let status = Status::of(body);
                if self.relay.exchange.quorum == QuorumWait::Missed || !driver.takes_ready(self, status) {
                    settle::ready(self, status);
                }
            }
            (FromServer::ReadyForQuery, _) | (_, None) => self.relay.step = Some(Step::Lost(None)),
            (FromServer::RowDescription, Some(Answer::Ready | Answer::Columns)) => self.query_columns(message, driver),
            (_, Some(Answer::Ready)) => self.show(message, driver),
            (_, Some(_)) => self.extended(message, driver),
        }
    }

    fn after_fatal(&mut self, error: Response<'_>) -> Step {
        // `idle_session_timeout` has ended the connection before it began the client's transaction.
        if error.field(Field::Code) != b"57P05" || self.backend.is_pinned() || self.relay.pooling == Pooling::Session {
            Step::Lost(Some(Box::new(Problem::of(error))))
        } else if self.relay.exchange.phase == Phase::Settling {
            Step::Lost(None)
        } else {
            self.relay.repeat();
            Step::Unfit
        }
    }

    /// Whether `SET temp_buffers` has failed because of an earlier temporary table, and can run again on a new connection.
    fn needs_new_connection(&self, error: Response<'_>) -> bool {
        let is_refused = error.field(Field::Code) == b"22023"
            && String::from_utf8_lossy(error.field(Field::Detail)).contains("temp_buffers");
        is_refused && self.relay.transaction.repeats == 0 && self.backend.was_used && self.can_start_over()
    }

    /// Whether `synapse.count_change` has refused a schema change that one server would take. It lets the retry go first.
    fn needs_new_snapshot(&self, error: Response<'_>) -> bool {
        let is_refused = error.field(Field::Code) == b"40001" && error.field(Field::Message).starts_with(OVERTAKEN);
        is_refused && self.relay.transaction.repeats < REPEATS_MAX && self.can_start_over()
    }

    /// The description of the rows of a `Query`.
    fn query_columns(&mut self, message: Response<'_>, driver: &mut dyn Driver) {
        self.relay.expect_rows(message, self.relay.exchange.rows);
        self.show(message, driver);
        self.backend
            .expected
            .pop_front_if(|expected| matches!(expected.answer, Answer::Columns));
    }

    /// A part of the answer to one message of the extended protocol.
    fn extended(&mut self, message: Response<'_>, driver: &mut dyn Driver) {
        match (message.tag, self.front()) {
            (FromServer::ParameterDescription, Some(Answer::Shape(..))) => self.note_inferred(message),
            (_, Some(Answer::Shape(shape, so_far))) => {
                so_far.digest = so_far.digest ^ message.shape() | so_far.digest & USER_TYPE;
                let digest = shape.get_or_init(|| std::mem::take(so_far)).digest;
                // The client may get the description now, and look the type up in its next turn.
                self.relay.numbers.are_known |= digest & USER_TYPE != 0;
            }
            (FromServer::ParameterDescription, Some(Answer::Parameters)) => types::note_parameters(self, message),
            (_, Some(&mut Answer::Portal(rows))) => self.relay.expect_rows(message, rows),
            (FromServer::DataRow, Some(Answer::CommitId)) => self.relay.transaction.commit = Commit::answered(message),
            (FromServer::CommandComplete, Some(Answer::Rows)) => self.relay.exchange.owed = Some(message.body.to_vec()),
            (_, Some(Answer::Passed | Answer::Rows)) => self.show(message, driver),
            (_, Some(Answer::ForDriver)) => driver.take_answer(self, message),
            _ => {}
        }
        if matches!(
            message.tag,
            FromServer::ParseComplete
                | FromServer::BindComplete
                | FromServer::CloseComplete
                | FromServer::RowDescription
                | FromServer::NoData
                | FromServer::CommandComplete
                | FromServer::EmptyQuery
                | FromServer::PortalSuspended
        ) {
            self.backend.expected.pop_front();
        }
    }

    fn note_inferred(&mut self, parameters: Response<'_>) {
        let translated = self.relay.for_client(parameters);
        if let Some(Answer::Shape(_, so_far)) = self.front() {
            so_far.digest ^= parameters.shape();
            so_far.parameters = numbers(translated.as_deref().unwrap_or(parameters.body)).collect();
        }
    }

    fn show(&mut self, message: Response<'_>, driver: &mut dyn Driver) {
        if message.tag == FromServer::CommandComplete && driver.takes_tag(self, message) {
            return;
        }
        match self.relay.for_client(message) {
            None => self.relay.output.push(message.tag, message.body),
            Some(body) => self.relay.output.push(message.tag, &body),
        }
        let exchange = &mut self.relay.exchange;
        match message.tag {
            FromServer::CommandComplete => {
                exchange.owed = None;
                effects::completed(self, text(message.body).0);
            }
            // The client would look the type up on the writer, where it has another number.
            FromServer::RowDescription | FromServer::ParameterDescription if self.relay.transaction.is_on_replica => {
                exchange.again |= message.has_user_type()
            }
            // The client may look the type up on another server.
            FromServer::RowDescription | FromServer::ParameterDescription if self.relay.changes_servers => {
                self.relay.numbers.are_known |= message.has_user_type()
            }
            FromServer::CopyIn => {
                exchange.flow = Flow::Copying;
                self.relay.output.give_up("It has run COPY FROM.");
                if exchange.quorum == QuorumWait::Missed {
                    return self.release();
                }
                // The server ignores a `Sync` that it reads during COPY. The client sends another.
                if self.backend.expected.len() > 1 && exchange.phase == Phase::Closed {
                    self.backend.expected.pop_back();
                    exchange.phase = Phase::Open;
                }
            }
            _ => {}
        }
    }

    fn notice(&mut self, message: Response<'_>) {
        // The question for its outcome tells the writer that it shows rows which can become void.
        let is_in_doubt = self.may_become_void() && !self.is_bound();
        let exchange = &mut self.relay.exchange;
        let may_wait_again = exchange.phase == Phase::Closed
            && matches!(exchange.quorum, QuorumWait::Usual | QuorumWait::Missed)
            && !is_in_doubt;
        match message.field(Field::Routine) {
            // The node has ended a deadlock with capture.
            b"SyncRepWaitForLSN" if may_wait_again && message.field(Field::Code) == b"01000" => {
                exchange.quorum = QuorumWait::Missed
            }
            // After the second the server would report a commit that no quorum has.
            b"quickdie" | b"SyncRepWaitForLSN" => self.relay.step = Some(Step::Lost(None)),
            _ => {
                self.relay.output.push(message.tag, message.body);
                self.release();
            }
        }
    }

    fn error(&mut self, message: Response<'_>) {
        if self.needs_new_connection(message) || self.needs_new_snapshot(message) {
            self.relay.rewind();
            self.relay.step = Some(Step::Unfit);
            return;
        }
        let Binding { relay, backend } = self;
        let cause = relay.exchange.cancelled_for.take();
        match backend.expected.front().map(|expected| &expected.answer) {
            Some(_) if let Some(problem) = cause.filter(|_| message.field(Field::Code) == b"57014") => {
                relay.output.error(&problem)
            }
            Some(Answer::Refusal(problem)) => relay.output.error(problem),
            // A nested block rolls back to its savepoint, and its driver reports that error in place of the first.
            Some(_) if relay.transaction.from == Status::Failed && message.field(Field::Code) == b"3B001" => {
                relay.output.error(&rolled_back("Its savepoints were lost with it."));
            }
            Some(_) | None => {
                let is_unprepared =
                    message.field(Field::Routine) == b"LockGXact" && message.field(Field::Code) == b"42704";
                let other_nodes = backend.other_nodes.as_ref().filter(|_| is_unprepared);
                match other_nodes.and_then(|nodes| nodes.find(&String::from_utf8_lossy(message.field(Field::Message))))
                {
                    Some(problem) => relay.output.error(&problem),
                    None if relay.draws > 0 && lacks_last_value(message) => {
                        let hint = "The value is on another server connection, of an earlier transaction or of \
                                    another cell. Use RETURNING, or the result of nextval.";
                        relay.output.error(&Problem::of(message).hint(hint));
                    }
                    None => relay.output.push(FromServer::Error, message.body),
                }
                let is_lost = message.field(Field::Code) == b"26000"
                    && String::from_utf8_lossy(message.field(Field::Message)).contains("synapse_");
                let is_outdated = is_lost || message.field(Field::Routine) == b"RevalidateCachedQuery";
                if is_outdated {
                    backend.outdate_statements();
                }
                relay.exchange.again =
                    is_outdated || relay.transaction.is_on_replica && message.field(Field::Code) != b"57014";
            }
        }
        self.skip_to_sync();
    }

    /// The client has an error. The server skips the rest of the exchange.
    pub(crate) fn skip_to_sync(&mut self) {
        let Binding { relay, backend } = self;
        let exchange = &mut relay.exchange;
        (exchange.outcome, exchange.flow, exchange.owed) =
            (exchange.outcome.after_error(), exchange.flow.min(Flow::Eager), None);
        relay.transaction.undone = true;
        if relay.transaction.commit != Commit::Blind {
            relay.transaction.commit = Commit::NotSent;
        }
        // The server skips all up to `Sync`.
        while let Some(skipped) = backend
            .expected
            .pop_front_if(|expected| !matches!(expected.answer, Answer::Ready))
        {
            relay.names.undo(skipped.mark);
            backend.has_unnamed = false;
            match skipped.answer {
                Answer::Discarded => backend.last_draw = Some(NO_CLIENT),
                Answer::Kept => backend.outdate_statements(),
                _ => {}
            }
        }
        if relay.exchange.phase == Phase::Open {
            relay.exchange.phase = Phase::Skipping;
            // The client may wait for the error before it sends `Sync`.
            if !Request::all(&relay.input[relay.cursor..])
                .any(|next| matches!(next.tag, FromClient::Sync | FromClient::Query))
            {
                self.release();
            }
        }
    }
}

fn lacks_last_value(error: Response<'_>) -> bool {
    error.field(Field::Code) == b"55000" && matches!(error.field(Field::Routine), b"lastval" | b"currval_oid")
}
