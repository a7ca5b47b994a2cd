//! Statements whose effect stays on one server by itself. It is sent on, refused, or brought to the writer.

use crate::backend::{Answer, InternalQuery};
use crate::commit::Commit;
use crate::requests::{Sent, Stalled};
use crate::state::Status;
use crate::wire::{FromServer, Response};
use crate::{Binding, Problem, Step};

/// Whether the server compares the roles for a transaction (`engine/setup/sql/ddl/roles.sql`).
#[derive(Debug, Default)]
pub(crate) enum RoleWatch {
    #[default]
    Off,
    /// It has last looked before the message at this place of the input.
    Since(usize),
    /// It could not, so the statement must not run.
    Failed(Box<Problem>),
}

/// A node of version 0.1.0 lacks the function.
fn follow_roles(more: bool) -> String {
    format!(
        "DO $$ BEGIN IF pg_catalog.to_regproc('synapse.follow_roles') IS NOT NULL \
         THEN PERFORM synapse.follow_roles({more}); END IF; END $$"
    )
}

fn in_own_transaction(sql: &str) -> String {
    format!("SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; {sql}")
}

impl Binding<'_> {
    /// The next statement may change roles.
    pub(crate) fn watch_roles(&mut self) -> Sent {
        let (cursor, exchange) = (self.relay.cursor, &self.relay.exchange);
        match &self.relay.transaction.roles {
            RoleWatch::Failed(problem) => return self.refuse_statement(Problem::clone(problem)),
            RoleWatch::Since(last) if *last == cursor => return Ok(()),
            _ if exchange.block == Status::Failed || self.backend.is_reader() => return Ok(()),
            RoleWatch::Since(_) | RoleWatch::Off => {}
        }
        // A statement that commits by itself must be the first of its transaction.
        if exchange.block == Status::Idle && exchange.last.is_none() {
            self.drain()?;
            self.backend
                .internal_query(InternalQuery::WatchRoles, &in_own_transaction(&follow_roles(true)));
            self.relay.transaction.roles = RoleWatch::Since(cursor);
            return Err(Stalled);
        }
        self.insert(&follow_roles(true), Answer::Hidden);
        self.relay.transaction.roles = RoleWatch::Since(cursor);
        Ok(())
    }

    /// The statements that have the commit tell the other nodes.
    pub(crate) fn told_with_commit(&self) -> Vec<String> {
        let transaction = &self.relay.transaction;
        let is_watched = matches!(transaction.roles, RoleWatch::Since(_))
            && self.relay.home().is_none_or(|it| it == self.backend.cell);
        let reserves = transaction.moves_sequences && self.backend.reserves;
        let sequences = reserves.then(|| "SELECT synapse.reserve_drawn(false)".to_owned());
        is_watched
            .then(|| follow_roles(false))
            .into_iter()
            .chain(sequences)
            .collect()
    }

    /// The transaction is over. If it has committed by itself, its changes follow in another one, before the client is told.
    pub(crate) fn tell_after_commit(&mut self) {
        if matches!(self.relay.transaction.roles, RoleWatch::Since(_)) {
            self.backend
                .internal_query(InternalQuery::Tell, &in_own_transaction(&follow_roles(false)));
        }
        let transaction = &self.relay.transaction;
        // A sequence that it has created or restarted is visible only now.
        let may_lack_some = transaction.utility || transaction.commit == Commit::Blind;
        if transaction.moves_sequences && self.backend.reserves && may_lack_some {
            self.backend.internal_query(
                InternalQuery::Tell,
                &in_own_transaction("SELECT synapse.reserve_drawn(true)"),
            );
        }
    }

    pub(crate) fn not_told(&mut self, error: Response<'_>) {
        let severity = if self.relay.exchange.outcome.has_failed() {
            (FromServer::Notice, "WARNING")
        } else {
            (FromServer::Error, "ERROR")
        };
        let problem = Problem::new(
            "08007",
            "the transaction has ended, and its changes of roles or sequences may be on this node only",
        )
        .detail(&Problem::of(error).message)
        .hint("`synapsectl schema diff` shows what the other nodes lack.");
        self.relay.output.push(severity.0, &problem.body(severity.1));
    }

    pub(crate) fn refuse_large_object(&mut self) -> Sent {
        if !self.backend.has_peers {
            return Ok(());
        }
        self.refuse_statement(
            Problem::new(
                "0A000",
                "large objects cannot be written through an endpoint of a cluster",
            )
            .detail("The statement, or code that it can run, writes one. The next writer would not have it.")
            .hint("Use bytea. To convert a column: ALTER TABLE t ALTER c TYPE bytea USING lo_get(c)."),
        )
    }

    pub(crate) fn refuse_statement(&mut self, problem: Problem) -> Sent {
        self.drain()?;
        self.refuse(problem);
        self.drain()
    }

    /// A snapshot exists on one server. The writer's is the only one on which all sessions of all endpoints agree.
    pub(crate) fn read_on_writer(&mut self) -> Sent {
        if !self.backend.is_reader() || self.relay.transaction.reads_on_writer || !self.can_start_over() {
            return Ok(());
        }
        self.drain()?;
        self.relay.transaction.reads_on_writer = true;
        self.start_over()
    }

    /// Runs the transaction again on a new connection. The server owes no answer.
    pub(crate) fn start_over(&mut self) -> Sent {
        self.relay.rewind();
        self.relay.step = Some(Step::Unfit);
        Err(Stalled)
    }

    /// Whether the transaction can run again on another connection.
    pub(crate) fn can_start_over(&self) -> bool {
        !self.relay.transaction.commit.may_have_happened() && self.relay.output.unrecorded.is_none() && !self.is_bound()
    }
}
