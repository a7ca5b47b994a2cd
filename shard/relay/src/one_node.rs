//! Statements whose effect stays on one server by itself. It is sent on, refused, or brought to the writer.

use synapse_shard_classify::Unreplicated;

use crate::backend::InternalQuery;
use crate::commit::Commit;
use crate::state::Status;
use crate::wire::Response;
use crate::{Binding, Problem, Sent, Stalled};

/// Whether the server compares the roles for a transaction (`engine/setup/sql/ddl/roles.sql`).
#[derive(Debug, Default)]
pub(crate) enum RoleWatch {
    #[default]
    Off,
    /// The relay has last looked before the message at this place of the input.
    Since(usize),
    /// The relay could not look, so the statement must not run.
    Failed(Box<Problem>),
}

/// A node of version 0.3.0 lacks the function.
const BEFORE_REINDEX: &str =
    "IF pg_catalog.to_regproc('synapse.before_reindex') IS NOT NULL THEN PERFORM synapse.before_reindex(); END IF;";

/// Has the server send what has changed since the last such statement. `check` is PL/pgSQL that runs before.
#[must_use]
pub fn follow_roles(check: &str, more: bool) -> String {
    format!(
        "DO $$ BEGIN {check} IF pg_catalog.to_regproc('synapse.follow_roles') IS NOT NULL \
         THEN PERFORM synapse.follow_roles({more}); END IF; END $$"
    )
}

fn in_own_transaction(sql: &str) -> String {
    format!("SET TRANSACTION ISOLATION LEVEL READ COMMITTED, READ WRITE; {sql}")
}

/// The next statement may change roles or mark an index, or it `reindexes`. No event trigger sees that, so the server
/// looks before it.
pub(crate) fn watch_roles(binding: &mut Binding<'_>, reindexes: bool) -> Sent {
    let (cursor, exchange) = (binding.relay.cursor, &binding.relay.exchange);
    match &binding.relay.transaction.roles {
        RoleWatch::Failed(problem) => return binding.refuse_statement(Problem::clone(problem)),
        RoleWatch::Since(last) if *last == cursor => return Ok(()),
        _ if exchange.block == Status::Failed || binding.backend.is_reader() => return Ok(()),
        RoleWatch::Since(_) | RoleWatch::Off => {}
    }
    let is_checked = reindexes && binding.backend.has_peers;
    let look = follow_roles(if is_checked { BEFORE_REINDEX } else { "" }, true);
    // A statement that commits by itself must be the first of its transaction.
    if exchange.is_outside_transaction() {
        binding.drain()?;
        binding
            .backend
            .internal_query(InternalQuery::WatchRoles, &in_own_transaction(&look));
        binding.relay.transaction.roles = RoleWatch::Since(cursor);
        return Err(Stalled);
    }
    binding.run(&look);
    binding.relay.transaction.roles = RoleWatch::Since(cursor);
    Ok(())
}

/// The statement that has the commit tell the other nodes of changed roles.
pub fn tell_roles(binding: &Binding<'_>) -> Option<String> {
    matches!(binding.relay.transaction.roles, RoleWatch::Since(_)).then(|| follow_roles("", false))
}

/// The statement that has the commit tell the other nodes of moved sequences.
pub fn tell_sequences(binding: &Binding<'_>) -> Option<String> {
    let reserves = binding.relay.transaction.moves_sequences && binding.backend.reserves;
    reserves.then(|| "SELECT synapse.reserve_drawn(false)".to_owned())
}

/// The transaction is over. If it has committed by itself, its changes follow in another one, before the client is told.
pub(crate) fn tell_after_commit(binding: &mut Binding<'_>) {
    if let Some(sql) = tell_roles(binding) {
        binding
            .backend
            .internal_query(InternalQuery::Tell, &in_own_transaction(&sql));
    }
    let transaction = &binding.relay.transaction;
    // A sequence that it has created or restarted is visible only now.
    let may_lack_some = transaction.utility || transaction.commit == Commit::Blind;
    if transaction.moves_sequences && binding.backend.reserves && may_lack_some {
        binding.backend.internal_query(
            InternalQuery::Tell,
            &in_own_transaction("SELECT synapse.reserve_drawn(true)"),
        );
    }
}

pub(crate) fn not_told(binding: &mut Binding<'_>, error: Response<'_>) {
    let problem = Problem::new(
        "08007",
        "the transaction has ended, and its changes of roles or sequences may be on this node only",
    )
    .detail(&Problem::of(error).message)
    .hint("`synapsectl schema diff` shows what the other nodes lack.");
    match binding.relay.exchange.outcome.has_failed() {
        true => binding.relay.warn(&problem),
        false => binding.relay.output.error(&problem),
    }
}

pub(crate) fn refuse_large_object(binding: &mut Binding<'_>) -> Sent {
    refuse_with_peers(
        binding,
        "large objects cannot be written",
        "Use bytea. To convert a column: ALTER TABLE t ALTER c TYPE bytea USING lo_get(c).",
    )
}

pub(crate) fn refuse_slot(binding: &mut Binding<'_>) -> Sent {
    refuse_with_peers(
        binding,
        "a replication slot cannot be created by SQL",
        "Let the consumer create it on its replication connection to the endpoint. That is a feed, and outlives a failover.",
    )
}

pub(crate) fn refuse_unreplicated(binding: &mut Binding<'_>, statement: Unreplicated) -> Sent {
    let (what, way_out) = match statement {
        Unreplicated::Subscription => (
            "a subscription cannot be created",
            "To move a database in, use synapsed adopt --from. For one that depends on its node, use that server's own port.",
        ),
        Unreplicated::Tablespace => (
            "a tablespace cannot be created",
            "Create it on each server's own port. Then tables can use it.",
        ),
        Unreplicated::ExplainedTable => (
            "EXPLAIN ANALYZE cannot create a table",
            "Explain its query alone, or create a temporary table.",
        ),
        Unreplicated::MovedIndex => (
            "REINDEX cannot move an index to a tablespace",
            "Use ALTER INDEX … SET TABLESPACE.",
        ),
        Unreplicated::Catalogue => (
            "a system catalogue cannot be written",
            "Use DDL, or run the statement on each server's own port.",
        ),
    };
    refuse_with_peers(binding, what, way_out)
}

/// As on a standby. A notification stays on its server.
pub(crate) fn refuse_signals_of_readers(binding: &mut Binding<'_>) -> Sent {
    if !binding.backend.is_reader() {
        return Ok(());
    }
    let problem = Problem::new("25006", "cannot execute LISTEN or NOTIFY on the reader port");
    binding.refuse_statement(problem.hint("Use the writer port."))
}

fn refuse_with_peers(binding: &mut Binding<'_>, what: &str, way_out: &'static str) -> Sent {
    if !binding.backend.has_peers {
        return Ok(());
    }
    binding.refuse_statement(
        Problem::new("0A000", format!("{what} through an endpoint of a cluster"))
            .detail("The statement, or code that it can run, does that. The next writer would not have the result.")
            .hint(way_out),
    )
}

/// A snapshot exists on one server. The writer's is the only one on which all sessions of all endpoints agree.
pub(crate) fn read_on_writer(binding: &mut Binding<'_>) -> Sent {
    if !binding.backend.is_reader() || binding.relay.transaction.reads_on_writer || !binding.can_start_over() {
        return Ok(());
    }
    binding.drain()?;
    binding.relay.transaction.reads_on_writer = true;
    binding.start_over()
}

/// Any other node would answer that the table is empty, or with older contents.
pub(crate) fn read_unlogged(binding: &mut Binding<'_>) -> Sent {
    read_on_writer(binding)?;
    if !binding.backend.is_reader() || binding.relay.transaction.reads_on_writer {
        return Ok(());
    }
    binding.refuse_statement(
        Problem::new(
            "0A000",
            "this transaction of the reader port cannot read an unlogged table, a materialized view, a sequence or a large object",
        )
        .detail("Only the writer has it up to date, and the transaction cannot begin again there.")
        .hint("Read it first in its transaction, or use the writer port."),
    )
}
