//! Statements and answers of ours within a client's exchange: before its statements, or in their place.

use synapse_shard_classify::{Effect, Verdict};

use crate::backend::Answer;
use crate::bound::{Arguments, Bound};
use crate::commit::Commit;
use crate::names::Shape;
use crate::requests::{ALL_ROWS, NO_ARGUMENTS};
use crate::state::{Flow, Phase, SimpleQuery, Status};
use crate::types::Rows;
use crate::wire::{FromClient, FromServer, Request, text};
use crate::{Binding, Guard, Problem, Sent, effects, kept, settle, statements, types};

/// The name of our statement and of our portal. They leave the client's unnamed ones alone.
pub(crate) const OWN: &[u8] = b"synapse_own\0";

/// How a driver has ended a transaction.
#[derive(Debug)]
pub enum End {
    /// The transaction has committed.
    Committed,
    /// As the client has asked, or after an error that it has got.
    RolledBack,
    /// The transaction's commit has failed.
    Failed(Problem),
    /// The transaction may have committed.
    Unknown(Problem),
}

/// Who gets the description of a statement's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Columns {
    /// The client, as the answer to its `Query`.
    Shown,
    /// Nobody.
    Hidden,
}

impl Binding<'_> {
    /// Runs a statement of ours. The client sees only its error.
    pub fn run(&mut self, sql: &str) {
        self.insert(sql, Answer::Hidden);
    }

    /// Runs a guard before a `Bind`, or before a statement of ours.
    pub fn run_guard(&mut self, guard: &Guard<'_>) {
        match guard {
            Guard::Prepared { sql, argument } => kept::run(self, sql, Some(*argument), Answer::Hidden),
            Guard::Text { sql, .. } => self.run(sql),
            Guard::Sent { .. } => {}
        }
    }

    /// The statement of this guard has been bound.
    pub(crate) fn run_behind(&mut self, guard: Option<&Guard<'_>>) {
        if let Some(Guard::Sent {
            behind: Some(statement),
        }) = guard
        {
            self.run_bound(statement);
        }
    }

    /// [`Binding::run`] for a statement with values, which may be kept.
    pub fn run_bound(&mut self, statement: &Bound) {
        self.bind_own(text(OWN).0, statement, Answer::Hidden);
        self.execute_own(Answer::Hidden);
    }

    /// Comes behind a statement of ours that the client's has to wait for. A simple query must begin its own transaction: it may
    /// choose the isolation level, and PostgreSQL 18 would not end ours.
    pub fn end_own_transaction(&mut self) {
        if self.relay.exchange.is_in_query() && self.relay.exchange.is_outside_transaction() {
            self.run("BEGIN");
            self.run("ROLLBACK");
        }
    }

    /// Runs a statement of ours whose answer the driver gets.
    pub fn ask(&mut self, sql: &str) {
        self.insert(sql, Answer::ForDriver);
    }

    pub(crate) fn insert(&mut self, sql: &str, answer: Answer) {
        self.parse_own(&[OWN, sql.as_bytes(), &[0; 3]]);
        self.send(FromClient::Bind, &[OWN, OWN, NO_ARGUMENTS], Answer::Hidden);
        self.execute_own(answer);
    }

    /// Has the server describe a client's statement, into `shape`.
    pub fn ask_for_description(&mut self, statement: &Arguments<'_>, shape: &Shape) {
        self.parse_statement(statement);
        statements::ask_for_shape(self, text(OWN).0, shape, 0);
    }

    /// Runs a text of ours with the client's parameters. The driver gets its rows.
    pub fn run_instead(&mut self, statement: &Arguments<'_>, columns: Columns) {
        let rest = types::known_arguments(self, statement);
        self.parse_statement(statement);
        self.send(FromClient::Bind, &[OWN, OWN, &rest], Answer::Hidden);
        let answer = match columns {
            Columns::Shown => Answer::Columns,
            Columns::Hidden => Answer::Portal(Rows::Data),
        };
        self.send(FromClient::Describe, &[b"P", OWN], answer);
        self.execute_own(Answer::ForDriver);
    }

    /// Runs a statement of ours that may be kept. The driver gets its rows.
    pub fn ask_bound(&mut self, statement: &Bound) {
        self.bind_own(text(OWN).0, statement, Answer::Hidden);
        self.send(FromClient::Describe, &[b"P", OWN], Answer::Portal(Rows::Data));
        self.execute_own(Answer::ForDriver);
    }

    /// Puts a statement of ours into the portal of the client's `Bind` or `Query`.
    pub fn bind_instead(&mut self, portal: &[u8], statement: &Bound) {
        let answer = match self.relay.exchange.is_in_query() {
            true => Answer::Hidden,
            false => Answer::Passed,
        };
        self.bind_own(portal, statement, answer);
    }

    fn bind_own(&mut self, portal: &[u8], statement: &Bound, answer: Answer) {
        let (kept, statement) = (statement.id.map(|id| statements::keep(self, id)), statement.arguments());
        let rest = types::known_arguments(self, &statement);
        match &kept {
            None => self.parse_statement(&statement),
            Some((_, false)) => {}
            Some((name, true)) => {
                let definition = statement.definition();
                let definition = self.relay.for_node(&definition);
                self.send(FromClient::Close, &[b"S", name, b"\0"], Answer::Hidden);
                self.send(FromClient::Parse, &[name, b"\0", &definition], Answer::Kept);
            }
        }
        let name = kept.as_ref().map_or(text(OWN).0, |(name, _)| name);
        self.send(FromClient::Bind, &[portal, b"\0", name, b"\0", &rest], answer);
    }

    /// Runs the unnamed portal for the client's `Query`. [`Binding::end_query`] comes next.
    pub fn execute_for_query(&mut self, verdict: &Verdict) {
        self.relay.exchange.rows = Rows::of(&verdict.session_effects);
        self.send(FromClient::Describe, &[b"P\0"], Answer::Columns);
        self.send(FromClient::Execute, &[b"\0", ALL_ROWS], Answer::Rows);
    }

    /// Runs this `COPY FROM` for the client's `Query` or `Execute`.
    pub fn copy_instead(&mut self, sql: &[u8]) {
        self.backend.has_unnamed = false;
        if self.relay.exchange.is_in_query() {
            return self.close_exchange(FromClient::Query, &[sql, b"\0"]);
        }
        // No message of ours may follow it, so it cannot have a name that has to be closed.
        self.send(FromClient::Parse, &[b"\0", sql, &[0; 3]], Answer::Hidden);
        self.send(FromClient::Bind, &[b"\0\0", NO_ARGUMENTS], Answer::Hidden);
        self.send(FromClient::Execute, &[b"\0", ALL_ROWS], Answer::Passed);
    }

    /// Has the server read a lone statement and its values, so that the client gets its errors. Nothing runs.
    pub fn let_server_read(&mut self, statement: &Arguments<'_>) {
        let sql = statement.sql.trim_ascii_end();
        if sql.strip_suffix(b";").unwrap_or(sql).contains(&b';') {
            return;
        }
        self.backend.has_unnamed = false;
        let definition = statement.definition();
        self.send(
            FromClient::Parse,
            &[b"\0", &self.relay.for_node(&definition)],
            Answer::Hidden,
        );
        if !statement.bound.is_empty() {
            self.send(FromClient::Bind, &[b"\0\0", statement.bound], Answer::Hidden);
        }
    }

    /// Ends a `Query` that has run in the extended form, or not on this connection.
    pub fn end_query(&mut self) -> Sent {
        self.relay.names.drop_unnamed();
        self.relay.exchange.query = SimpleQuery::Converted;
        self.sync()
    }

    /// Ends an `Execute` whose rows the driver has shown. Without a command tag there are more.
    pub fn end_execute(&mut self, tag: Option<&str>) {
        match tag {
            Some(tag) => self
                .relay
                .show(FromServer::CommandComplete, &[tag.as_bytes(), b"\0"].concat()),
            None => self.relay.show(FromServer::PortalSuspended, &[]),
        }
        if self.relay.exchange.flow != Flow::Held {
            self.release();
        }
    }

    /// Has the server end once more an exchange whose `ReadyForQuery` the driver has taken.
    pub fn end_exchange_again(&mut self) {
        self.close_exchange(FromClient::Sync, &[]);
    }

    /// The driver has answered a read, from the message at the cursor to the end of its exchange. No transaction is open.
    pub fn exchange_answered(&mut self) {
        let relay = &mut *self.relay;
        for message in Request::all(&relay.input[relay.cursor..]) {
            relay.cursor += message.size();
            match message.tag {
                FromClient::Bind => {
                    if let Some(named) = relay.names.get(text(text(message.body).1).0) {
                        named.was_bound = true;
                    }
                }
                FromClient::Query => {
                    relay.names.drop_unnamed();
                    break;
                }
                FromClient::Sync => break,
                _ => {}
            }
        }
        (relay.exchange.last, relay.exchange.phase) = (Some(Effect::Read), Phase::Closed);
        settle::ready(self, Status::Idle);
    }

    /// The law **same answers**, for a commit of the driver. If this returns false, the transaction fails.
    pub fn clear_for_commit(&mut self) -> bool {
        let is_repeating = self.relay.output.is_repeating();
        self.relay.output.diverged |= is_repeating;
        !is_repeating
    }

    /// The driver has ended the transaction, for the message at the cursor or at the end of the exchange. The client gets the answer.
    pub fn transaction_ended(&mut self, end: End) {
        let relay = &mut *self.relay;
        (relay.transaction.wrote, relay.transaction.is_bound_elsewhere) = (false, false);
        (relay.exchange.block, relay.exchange.is_implicit) = (Status::Idle, false);
        let is_at_ready = relay.exchange.phase == Phase::Closed;
        let ending = Request::first(&relay.input[relay.cursor..]).filter(|_| !is_at_ready);
        let is_query = ending.is_some_and(|message| message.tag == FromClient::Query);
        relay.cursor += ending.map_or(0, Request::size);
        relay.exchange.last = Some(Effect::Commit);
        match &end {
            End::Committed => relay.transaction.commit = Commit::Done,
            End::Unknown(_) => relay.transaction.commit = Commit::Blind,
            End::RolledBack | End::Failed(_) => {}
        }
        match end {
            End::Failed(problem) | End::Unknown(problem) => self.fail_with(&problem),
            _ if is_at_ready => {}
            End::Committed => self.complete("COMMIT"),
            End::RolledBack => self.complete("ROLLBACK"),
        }
        if is_at_ready {
            settle::ready(self, Status::Idle);
        } else if is_query {
            self.relay.names.drop_unnamed();
            self.close_exchange(FromClient::Sync, &[]);
        }
    }

    fn complete(&mut self, tag: &str) {
        effects::completed(self, tag.as_bytes());
        self.end_execute(Some(tag));
    }

    fn parse_statement(&mut self, statement: &Arguments<'_>) {
        let definition = statement.definition();
        self.parse_own(&[OWN, &self.relay.for_node(&definition)]);
    }

    fn parse_own(&mut self, body: &[&[u8]]) {
        // An error may have left it behind.
        self.send(FromClient::Close, &[b"S", OWN], Answer::Hidden);
        self.send(FromClient::Parse, body, Answer::Hidden);
    }

    fn execute_own(&mut self, answer: Answer) {
        self.send(FromClient::Execute, &[OWN, ALL_ROWS], answer);
        self.send(FromClient::Close, &[b"P", OWN], Answer::Hidden);
        self.send(FromClient::Close, &[b"S", OWN], Answer::Hidden);
    }
}
