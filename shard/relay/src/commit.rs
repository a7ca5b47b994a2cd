//! What is known of a transaction's commit.

use synapse_shard_classify::{Effect, SessionEffect, Verdict};

use crate::backend::{Answer, InternalQuery};
use crate::state::Status;
use crate::wire::Response;
use crate::{Binding, Sent, Stalled, kept, one_node};

/// No setting of the session changes the form of these values.
const COMMIT_ID: &str = "SELECT pg_catalog.pg_current_xact_id_if_assigned(), pg_catalog.pg_current_wal_insert_lsn()";
/// Only a warning tells that a commit has not waited for its quorum, so the session must not turn warnings off.
const WARNED: &str = " WHERE pg_catalog.current_setting('client_min_messages') OPERATOR(pg_catalog.<>) 'error' \
    OR pg_catalog.set_config('client_min_messages', 'warning', true) IS NOT NULL";
/// For a transaction block that the next statement may end. During an upgrade a node may lack the function.
const MARK_AT_COMMIT: &str = "DO $$ BEGIN IF pg_catalog.to_regproc('synapse.mark_at_commit') IS NOT NULL \
    THEN PERFORM synapse.mark_at_commit(); END IF; END $$";

/// By this a transaction is found again after its connection is lost. A server that has crashed may give the id to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitId {
    /// The transaction's id, with the epoch.
    pub xid: u64,
    /// A position in the WAL before its commit.
    pub lsn: u64,
    /// Whether it is void unless it reaches a quorum.
    pub provisional: bool,
}

impl CommitId {
    /// From the values of a row. `None` for a transaction that has changed nothing.
    pub fn read<'a>(mut values: impl Iterator<Item = Option<&'a str>>) -> Option<Self> {
        let (xid, (high, low)) = (values.next()??, values.next()??.split_once('/')?);
        Some(CommitId {
            xid: xid.parse().ok()?,
            lsn: u64::from_str_radix(&format!("{high}{low:0>8}"), 16).ok()?,
            provisional: values.next().flatten() == Some("t"),
        })
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Commit {
    /// Nothing has been sent that could commit a change.
    #[default]
    NotSent,
    /// The commit id has been asked for.
    Asked,
    /// The server has answered. A transaction without a commit id has changed nothing.
    Cleared(Option<CommitId>),
    /// The commit is on its way.
    Sent(CommitId),
    /// Something may have committed that no commit id names.
    Blind,
    /// The driver has committed it.
    Done,
}

impl Commit {
    pub(crate) fn answered(row: Response<'_>) -> Self {
        match CommitId::read(row.values()) {
            None if row.values().next() != Some(None) => Commit::Blind,
            commit_id => Commit::Cleared(commit_id),
        }
    }

    pub(crate) fn may_have_happened(self) -> bool {
        matches!(self, Commit::Sent(_) | Commit::Blind | Commit::Done)
    }
}

/// A statement is about to be sent.
pub fn runs(binding: &mut Binding<'_>, effect: Effect) -> Sent {
    let (block, is_first) = (binding.relay.exchange.block, binding.relay.exchange.last.is_none());
    binding.relay.transaction.utility |= effect == Effect::Utility;
    match (effect, block) {
        (Effect::Read | Effect::Local, _) | (Effect::Begin, Status::Failed) => {}
        (Effect::Begin, _) => {
            (binding.relay.exchange.block, binding.relay.exchange.is_implicit) = (Status::InBlock, false)
        }
        (Effect::Commit, Status::Failed) if is_first => ends_block(binding),
        (Effect::Rollback, _) => ends_block(binding),
        (Effect::Unknown, _) | (Effect::Utility, Status::Idle) | (Effect::Commit, Status::Failed) => {
            has_same_answers(binding)?;
            binding.relay.transaction.commit = Commit::Blind;
            binding.relay.exchange.block = Status::Idle;
            binding.relay.transaction.wrote = true;
        }
        (Effect::Write | Effect::Utility, _) => binding.relay.transaction.wrote = true,
        (Effect::Commit, _) => {
            ask_for_id(binding)?;
            binding.relay.exchange.owed =
                matches!(binding.relay.transaction.commit, Commit::Sent(_)).then(|| b"COMMIT\0".to_vec());
            ends_block(binding);
        }
    }
    binding.relay.exchange.last = Some(effect);
    Ok(())
}

/// The next statement may commit rows by itself, where no commit id can be asked for. So a trigger makes its commits
/// provisional (`engine/setup/sql/one_writer.sql`). Otherwise they could arrive after a failover, over later rows.
pub(crate) fn leave_marks_to_server(binding: &mut Binding<'_>, verdict: &Verdict) -> Sent {
    let (backend, exchange) = (&binding.backend, &binding.relay.exchange);
    // A prepared transaction is never void, and would keep the trigger's table locked.
    if !backend.provisional || backend.marks_commits || verdict.session_effects.contains(&SessionEffect::Prepares) {
        return Ok(());
    }
    if verdict.effect == Effect::Unknown && exchange.block == Status::InBlock {
        binding.backend.marks_commits = true;
        binding.run(MARK_AT_COMMIT);
    } else if verdict.commits_rows && exchange.is_outside_transaction() {
        binding.drain()?;
        binding.backend.marks_commits = true;
        let sql = "SET synapse.port = 'self-committing'";
        binding.backend.internal_query(InternalQuery::Restore, sql);
        return Err(Stalled);
    }
    Ok(())
}

/// The connection has no transaction open.
pub(crate) fn take_marks_back(binding: &mut Binding<'_>) {
    if std::mem::take(&mut binding.backend.marks_commits) {
        binding
            .backend
            .internal_query(InternalQuery::Restore, "RESET synapse.port");
    }
}

fn ends_block(binding: &mut Binding<'_>) {
    (binding.relay.transaction.wrote, binding.relay.exchange.block) = (false, Status::Idle);
}

/// The law **id first**. It costs a round trip. In return, what was sent to a frozen server has surely not committed.
pub(crate) fn ask_for_id(binding: &mut Binding<'_>) -> Sent {
    match binding.relay.transaction.commit {
        Commit::NotSent if binding.relay.transaction.wrote => {
            for sql in [one_node::tell_roles(binding), one_node::tell_sequences(binding)]
                .into_iter()
                .flatten()
            {
                binding.run(&sql);
            }
            kept::run(binding, &id_query(&calls(binding)), None, Answer::CommitId);
            binding.relay.transaction.commit = Commit::Asked;
            binding.drain()
        }
        Commit::Asked => Err(Stalled),
        Commit::Cleared(commit_id) => {
            binding.drain()?;
            has_same_answers(binding)?;
            binding.relay.transaction.commit = commit_id.map_or(Commit::NotSent, Commit::Sent);
            Ok(())
        }
        Commit::NotSent | Commit::Sent(_) | Commit::Blind | Commit::Done => Ok(()),
    }
}

/// The calls that go with the commit id: what makes the commit provisional, if it is to be, and [`Relay::with_commit`](crate::Relay).
pub fn calls(binding: &Binding<'_>) -> String {
    let provisional = match (binding.backend.provisional, binding.relay.transaction.utility) {
        (false, _) => "",
        (true, false) => ", synapse.provisional(false)",
        (true, true) => ", synapse.provisional(true)",
    };
    // The trigger must not mark a commit that the answer calls unmarked.
    let port = match binding.backend.marks_commits {
        true => ", pg_catalog.set_config('synapse.port', 'writer', true) IS NULL",
        false => "",
    };
    [provisional, binding.relay.with_commit, port].concat()
}

/// The law **same answers**.
fn has_same_answers(binding: &mut Binding<'_>) -> Sent {
    if binding.relay.output.is_repeating() {
        binding.drain()?;
        binding.relay.output.diverged = true;
        return Err(Stalled);
    }
    Ok(())
}

/// One commit id cannot tell how far an exchange has got behind its commit.
pub(crate) fn goes_on_behind(binding: &mut Binding<'_>) {
    if binding.relay.transaction.commit.may_have_happened() {
        binding.relay.transaction.commit = Commit::Blind;
    }
}

/// The query for a [`CommitId`], with further calls in its list.
#[must_use]
pub fn id_query(calls: &str) -> String {
    [COMMIT_ID, calls, WARNED].concat()
}
