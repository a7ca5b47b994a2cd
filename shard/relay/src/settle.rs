//! Reads a session's state back at the end of a transaction.
//!
//! The grammar says which settings a transaction may have changed. The server says what they are now. So savepoints, rollbacks and
//! `SET LOCAL` need no imitation.

use crate::backend::{InternalQuery, Pin};
use crate::commit::{self, Commit};
use crate::one_node::RoleWatch;
use crate::settings::{NOT_KEPT, ROLES, WITHOUT_WAITING, as_hex, as_hex_if_set, from_hex};
use crate::state::{AdvisoryLock, Phase, QuorumWait, Status};
use crate::unset::Check;
use crate::wire::{Field, FromServer, Response};
use crate::{Binding, Pooling, Problem, Settings, Step, defaults, effects, handover, inspect, one_node, rules};

/// Whether the connection holds something for its client.
const HOLDS: &str = "EXISTS (SELECT FROM pg_catalog.pg_listening_channels()) \
    OR EXISTS (SELECT FROM pg_catalog.pg_cursors WHERE is_holdable) \
    OR EXISTS (SELECT FROM pg_catalog.pg_prepared_statements WHERE from_sql) \
    OR EXISTS (SELECT FROM pg_catalog.pg_depend WHERE refclassid = 2615 AND refobjid = pg_catalog.pg_my_temp_schema()) \
    OR EXISTS (SELECT FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid())";
/// A commit that writes WAL, and waits. A quorum that has it has all before it.
const CONFIRM: &str = "SELECT pg_catalog.pg_logical_emit_message(true, 'synapse-quorum', ''), pg_catalog.set_config('synchronous_commit', \
    CASE pg_catalog.current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'remote_write' END, true)";
/// The last thing that a transaction has done to a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Set,
    Reset,
    /// Only the server has told of it. Hidden code may have set it, or the server has read its configuration again.
    Reported,
}

/// The server has ended the client's exchange.
pub(crate) fn ready(binding: &mut Binding<'_>, status: Status) {
    match (binding.relay.exchange.quorum == QuorumWait::Missed, status) {
        (false, _) => {}
        (true, Status::Idle) => binding.backend.internal_query(InternalQuery::Confirm, CONFIRM),
        (true, Status::InBlock | Status::Failed) => return binding.release(),
    }
    if status == Status::InBlock {
        defaults::restore(binding);
    } else if status == Status::Idle {
        commit::take_marks_back(binding);
    }
    effects::end_maintenance(binding);
    effects::note_changes(binding);
    let Binding { relay, backend } = binding;
    let committed = relay.transaction.commit.may_have_happened();
    relay.exchanges += 1;
    if let Some(tag) = relay.exchange.owed.take() {
        relay.output.push(FromServer::CommandComplete, &tag);
    }
    if status == Status::Idle {
        let is_first = relay.transaction.repeats == 0 && !relay.output.has_shown();
        if relay.output.is_repeating() {
            relay.output.diverged = true;
        } else if relay.exchange.again
            && !backend.is_busy()
            && is_first
            && !committed
            && !relay.transaction.pin_in_doubt
        {
            relay.rewind();
            relay.step = Some(Step::Idle);
        } else {
            settle(binding);
        }
    } else if relay.pooling == Pooling::Statement {
        relay.end(
            &Problem::new("0A000", "transaction blocks are not allowed in statement pooling")
                .hint("Connect with options='-c synapse.pool=transaction'."),
        );
        relay.step = Some(Step::End);
    } else {
        // As after COMMIT AND CHAIN: the record begins with what must not happen twice.
        if committed {
            relay
                .output
                .give_up("The exchange in which it began may have committed another.");
        }
        (relay.transaction.commit, relay.transaction.wrote) = (
            Commit::NotSent,
            relay.transaction.wrote || relay.exchange.outcome.has_failed(),
        );
        if relay.transaction.advisory_lock == AdvisoryLock::Asked {
            relay.transaction.advisory_lock = AdvisoryLock::Told;
        }
        relay.tell(&backend.reported);
        relay.output.push(FromServer::ReadyForQuery, &[status as u8]);
        relay.status = status;
        relay.end_exchange();
        relay.release_memory();
    }
}

fn settle(binding: &mut Binding<'_>) {
    one_node::tell_after_commit(binding);
    let Binding { relay, backend } = binding;
    relay.exchange.phase = Phase::Settling;
    let transaction = &mut relay.transaction;
    if backend.reported != backend.baseline {
        for (name, _) in backend.reported.beyond(&backend.baseline) {
            transaction
                .changes
                .entry(name.to_lowercase())
                .or_insert(Change::Reported);
        }
    }
    inspect::begin(binding);
}

/// Reads what the statements themselves may have left.
pub(crate) fn read_back(binding: &mut Binding<'_>) {
    let transaction = &binding.relay.transaction;
    if transaction.pin_in_doubt || !transaction.changes.is_empty() {
        ask_for_state(binding, transaction.pin_in_doubt);
    }
    finish_if_settled(binding);
}

pub(crate) fn ask_for_state(binding: &mut Binding<'_>, may_hold: bool) {
    let (transaction, backend) = (&mut binding.relay.transaction, &mut binding.backend);
    transaction.changes.retain(|name, _| !NOT_KEPT.contains(&name.as_str()));
    if let Some(&change) = transaction.changes.get(ROLES[0]) {
        transaction.changes.entry(ROLES[1].to_owned()).or_insert(change);
    }
    let holds = if may_hold || transaction.pin_in_doubt {
        HOLDS
    } else {
        "NULL"
    };
    let values: String = transaction
        .changes
        .iter()
        .map(|(name, change)| match change {
            Change::Set | Change::Reset => format!(", {}", as_hex(name)),
            Change::Reported => format!(", {}", as_hex_if_set(name)),
        })
        .collect();
    backend.internal_query(
        InternalQuery::ReadBack,
        &format!("{WITHOUT_WAITING}SELECT {holds}{values}"),
    );
}

pub(crate) fn internal_answer(binding: &mut Binding<'_>, internal_query: InternalQuery, message: Response<'_>) {
    match (message.tag, internal_query) {
        (FromServer::DataRow, InternalQuery::ReadBack) => take_state(binding, message),
        (FromServer::DataRow, InternalQuery::NewCode) => inspect::take_new_source(binding, message),
        (FromServer::DataRow, InternalQuery::Inspect) => inspect::take_setting(binding, message),
        (FromServer::Error, InternalQuery::ReadBack | InternalQuery::NewCode | InternalQuery::Inspect) => {
            inspect::not_read(binding, internal_query, message)
        }
        (FromServer::Error, InternalQuery::Apply | InternalQuery::Restore) => {
            handover::not_applied(binding, internal_query, message)
        }
        (FromServer::Error, InternalQuery::Confirm) => binding.release(),
        (FromServer::Notice, InternalQuery::Confirm) if message.field(Field::Routine) == b"SyncRepWaitForLSN" => {
            binding.release()
        }
        (FromServer::Error, InternalQuery::WatchRoles) => {
            binding.relay.transaction.roles = RoleWatch::Failed(Box::new(Problem::whole(message)))
        }
        (FromServer::Error, InternalQuery::Unset) => {
            binding.relay.customs.check = Check::Failed(Box::new(Problem::whole(message)))
        }
        (FromServer::DataRow | FromServer::Error, InternalQuery::Rules) => rules::take_answer(binding, message),
        (FromServer::Error, InternalQuery::Tell) => one_node::not_told(binding, message),
        (FromServer::Notice, InternalQuery::Tell) if message.field(Field::Routine) == b"SyncRepWaitForLSN" => {
            binding.relay.step = Some(Step::Lost(None))
        }
        (FromServer::Notice, InternalQuery::Tell | InternalQuery::Warn) => {
            binding.relay.output.push(message.tag, message.body)
        }
        (
            FromServer::ReadyForQuery,
            InternalQuery::Restore
            | InternalQuery::Confirm
            | InternalQuery::WatchRoles
            | InternalQuery::Tell
            | InternalQuery::Unset
            | InternalQuery::Rules
            | InternalQuery::Warn,
        ) => {
            binding.backend.expected.pop_front();
            finish_if_settled(binding);
        }
        (FromServer::ReadyForQuery, InternalQuery::Leave) => {
            binding.backend.expected.pop_front();
            match Status::of(message.body) {
                Status::Idle => binding.stop(Step::Elsewhere),
                Status::InBlock | Status::Failed => binding.backend.internal_query(InternalQuery::Leave, "ROLLBACK"),
            }
        }
        (FromServer::ReadyForQuery, _) => after_internal_query(binding, internal_query),
        _ => {}
    }
}

fn after_internal_query(binding: &mut Binding<'_>, internal_query: InternalQuery) {
    let Binding { relay, backend } = binding;
    backend.expected.pop_front();
    backend.baseline = backend.reported.clone();
    match internal_query {
        InternalQuery::Apply => backend.settings = relay.settings.clone(),
        // `RESET` goes back to what the client asked for when it connected. The server does not know that.
        InternalQuery::ReadBack if backend.settings != relay.settings => backend.internal_query(
            InternalQuery::Apply,
            &Settings::from_iter(relay.settings.beyond(&backend.settings)).calls(),
        ),
        InternalQuery::NewCode => return inspect::begin(binding),
        InternalQuery::Inspect
        | InternalQuery::ReadBack
        | InternalQuery::Restore
        | InternalQuery::Confirm
        | InternalQuery::WatchRoles
        | InternalQuery::Tell
        | InternalQuery::Unset
        | InternalQuery::Rules
        | InternalQuery::Warn
        | InternalQuery::Abort
        | InternalQuery::Leave => {}
    }
    finish_if_settled(binding);
}

fn take_state(binding: &mut Binding<'_>, row: Response<'_>) {
    let Binding { relay, backend } = binding;
    let mut values = row.values();
    if let Some(holds) = values.next().flatten().filter(|_| backend.pin != Pin::Lasting) {
        backend.pin = if holds == "t" { Pin::Held } else { Pin::Free };
    }
    backend.inspection.take_if(|_| backend.pin == Pin::Free);
    for ((name, change), value) in relay.transaction.changes.iter().zip(values) {
        match value.and_then(from_hex) {
            Some(value) if *change != Change::Reset || relay.transaction.undone => backend.settings.set(name, &value),
            Some(_) | None => drop(backend.settings.take(name)),
        }
    }
    relay.settings = relay.startup.clone();
    for (name, value) in backend.settings.iter() {
        relay.settings.set(name, value);
    }
    relay.setters.note(&relay.settings, &relay.startup);
}

pub(crate) fn finish_if_settled(binding: &mut Binding<'_>) {
    if binding.relay.exchange.phase == Phase::Settling && !binding.backend.is_busy() {
        binding.backend.is_vouched &= binding.backend.is_pinned() && !binding.relay.transaction.undone;
        binding.relay.tell(&binding.backend.reported);
        binding.relay.finish(Status::Idle);
        binding.relay.step = Some(Step::Idle);
    }
}
