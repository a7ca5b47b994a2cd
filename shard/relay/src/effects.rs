//! What a statement needs of its session before it runs, and what it may leave there.

use synapse_shard_classify::{SessionEffect, Suspicion, Verdict};

use crate::backend::{InternalQuery, Migration, Pin, Taint};
use crate::sequences::LastValues;
use crate::settings::ROLES;
use crate::settle::Change;
use crate::state::{AdvisoryLock, Outcome, QuorumWait};
use crate::{
    Binding, Sent, Settings, Stalled, commit, defaults, handover, inspect, kept, one_node, sequences, statements,
    unset, vouch,
};

/// How the command tags of schema changes begin.
const DDL: [&[u8]; 3] = [b"CREATE", b"ALTER", b"DROP"];

/// Notes what a statement that is being sent may leave.
pub fn leaves(binding: &mut Binding<'_>, session_effects: &[SessionEffect]) {
    if session_effects.iter().any(may_deallocate) {
        binding.backend.kept.forget();
    }
    for session_effect in session_effects {
        match session_effect {
            SessionEffect::Taint => binding.backend.taint = binding.backend.taint.max(Taint::State),
            SessionEffect::TaintsPlans => binding.backend.taint = Taint::Plans,
            SessionEffect::Inspect(suspicion, settings) => {
                if *suspicion == Suspicion::Unproven && !session_effects.contains(&SessionEffect::Draws) {
                    sequences::may_draw(binding);
                }
                inspect::suspect(binding, *suspicion, settings);
                binding.backend.may_have_own_rule = true;
            }
            SessionEffect::Reinterprets => binding.relay.transaction.reinterprets = true,
            SessionEffect::BindsTypes => handover::binds_types(binding),
            SessionEffect::Truncates => binding.relay.transaction.utility = true,
            SessionEffect::NewCode => inspect::inspection(binding).may_have_new_code = true,
            SessionEffect::CallsNew(name) => {
                binding.relay.transaction.utility = true;
                inspect::inspection(binding).called.insert(name.clone());
            }
            SessionEffect::DefinesCode => binding.relay.has_defined_code = true,
            SessionEffect::Draws => sequences::draws(binding),
            SessionEffect::Pins => binding.relay.transaction.pin_in_doubt = true,
            SessionEffect::Unpins => binding.relay.transaction.pin_in_doubt |= binding.backend.pin == Pin::Held,
            SessionEffect::PinsForGood | SessionEffect::SetByParameter(_) => binding.backend.pin = Pin::Lasting,
            SessionEffect::Set(name) if name == "seed" => binding.backend.pin = Pin::Lasting,
            SessionEffect::LooksUpTypes => binding.relay.numbers.are_known = true,
            SessionEffect::MovesSequence => binding.relay.transaction.moves_sequences = true,
            SessionEffect::Locks => binding.backend.migration = binding.backend.migration.max(Migration::Locked),
            SessionEffect::LocksUntilCommit => {
                let lock = &mut binding.relay.transaction.advisory_lock;
                *lock = AdvisoryLock::Asked.max(*lock);
            }
            SessionEffect::Unlocks => binding.backend.migration = Migration::None,
            SessionEffect::TypeByParameter(_)
            | SessionEffect::ResetsMidway(_)
            | SessionEffect::ResetsIfNull(..)
            | SessionEffect::MayReset(_)
            | SessionEffect::ReadsSetting(_)
            | SessionEffect::LastValue
            | SessionEffect::DrawsOwn
            | SessionEffect::Maintenance
            | SessionEffect::Reindexes
            | SessionEffect::MarksIndex
            | SessionEffect::Prepares
            | SessionEffect::Begins
            | SessionEffect::ListsStatements
            | SessionEffect::ChangesRoles
            | SessionEffect::WritesLargeObject
            | SessionEffect::CreatesSlot
            | SessionEffect::Unreplicated(_)
            | SessionEffect::Signals
            | SessionEffect::ReadsUnlogged
            | SessionEffect::MayReadUnlogged
            | SessionEffect::SharesSnapshot => {}
            SessionEffect::Set(_)
            | SessionEffect::Reset(_)
            | SessionEffect::ResetAll
            | SessionEffect::Deallocate(_)
            | SessionEffect::DeallocateAll
            | SessionEffect::Unparsed => {
                binding.backend.is_vouched &= *session_effect != SessionEffect::ResetAll;
                binding.relay.exchange.session_effects.push(session_effect.clone());
            }
        }
    }
}

/// Code with `DEALLOCATE` or `DISCARD` may pin its session, and dynamic SQL is inspected.
fn may_deallocate(session_effect: &SessionEffect) -> bool {
    matches!(
        session_effect,
        SessionEffect::Deallocate(_)
            | SessionEffect::DeallocateAll
            | SessionEffect::Unparsed
            | SessionEffect::Pins
            | SessionEffect::Inspect(Suspicion::Unproven | Suspicion::Opaque, _)
    )
}

/// Notes a command tag.
pub fn completed(binding: &mut Binding<'_>, tag: &[u8]) {
    let Binding { relay, backend } = binding;
    let session_effects = &mut relay.exchange.session_effects;
    match tag {
        b"COMMIT" | b"SAVEPOINT" | b"PREPARE TRANSACTION" => relay.exchange.outcome = Outcome::PartKept,
        b"ROLLBACK" => relay.transaction.undone = true,
        b"SET" | b"RESET" | b"LOAD" if session_effects.contains(&SessionEffect::Unparsed) => backend.pin = Pin::Lasting,
        b"DEALLOCATE ALL" | b"DISCARD ALL" => {
            relay.names.clear();
            backend.prepared.clear();
        }
        b"DEALLOCATE" => {
            if let Some(SessionEffect::Deallocate(name)) = session_effects
                .extract_if(.., |session_effect| {
                    matches!(session_effect, SessionEffect::Deallocate(_))
                })
                .next()
            {
                relay.names.set(name.as_bytes(), None);
                backend.prepared.remove(name.as_bytes());
            }
        }
        _ if backend.migration == Migration::Locked && DDL.iter().any(|verb| tag.starts_with(verb)) => {
            backend.migration = Migration::Running;
        }
        _ => {}
    }
}

/// `VACUUM FULL` commits with `pg_class` locked. If it waited for a quorum, capture would wait for the lock, for ever.
pub(crate) fn begin_maintenance(binding: &mut Binding<'_>) -> Sent {
    let exchange = &binding.relay.exchange;
    if exchange.quorum == QuorumWait::Off || !exchange.is_outside_transaction() {
        return Ok(());
    }
    binding.drain()?;
    binding.relay.exchange.quorum = QuorumWait::Off;
    binding
        .backend
        .internal_query(InternalQuery::Restore, "SET synchronous_commit = local");
    Err(Stalled)
}

pub(crate) fn end_maintenance(binding: &mut Binding<'_>) {
    if binding.relay.exchange.quorum == QuorumWait::Off {
        binding.relay.exchange.quorum = QuorumWait::Usual;
        let name = "synchronous_commit";
        let own = Settings::from_iter(binding.relay.settings.get(name).map(|value| (name, value)));
        binding.backend.internal_query(
            InternalQuery::Restore,
            &format!("RESET synchronous_commit; {}", own.calls()),
        );
    }
}

pub(crate) fn note_changes(binding: &mut Binding<'_>) {
    for session_effect in std::mem::take(&mut binding.relay.exchange.session_effects) {
        let Binding { relay, backend } = binding;
        let changes = &mut relay.transaction.changes;
        match session_effect {
            // The error may be that this role must not set it. Then it must not be set at the next turn either.
            SessionEffect::Set(name) if relay.exchange.outcome.has_failed() => {
                if relay.exchange.outcome == Outcome::PartUndone {
                    inspect::suspect(binding, Suspicion::Sets, &[name].into());
                }
            }
            SessionEffect::Set(name) => drop(changes.insert(name, Change::Set)),
            SessionEffect::Reset(name)
                if !relay.exchange.outcome.has_failed() || backend.settings.get(&name).is_some() =>
            {
                changes.insert(name, Change::Reset);
            }
            SessionEffect::ResetAll => {
                let set = backend.settings.iter().map(|(name, _)| name.to_owned());
                let names: Vec<String> = set
                    .chain(changes.keys().cloned())
                    .filter(|name| !ROLES.contains(&name.as_str()))
                    .collect();
                changes.extend(names.into_iter().map(|name| (name, Change::Reset)));
            }
            SessionEffect::Reset(_)
            | SessionEffect::SetByParameter(_)
            | SessionEffect::Pins
            | SessionEffect::Unpins
            | SessionEffect::MovesSequence
            | SessionEffect::Locks
            | SessionEffect::Unlocks
            | SessionEffect::ChangesRoles
            | SessionEffect::WritesLargeObject
            | SessionEffect::SharesSnapshot
            | SessionEffect::CreatesSlot
            | SessionEffect::Unreplicated(_)
            | SessionEffect::Signals
            | SessionEffect::ReadsUnlogged
            | SessionEffect::MayReadUnlogged
            | SessionEffect::Deallocate(_)
            | SessionEffect::DeallocateAll
            | SessionEffect::LooksUpTypes
            | SessionEffect::TypeByParameter(_)
            | SessionEffect::LastValue
            | SessionEffect::DrawsOwn
            | SessionEffect::Maintenance
            | SessionEffect::Reindexes
            | SessionEffect::MarksIndex
            | SessionEffect::Truncates
            | SessionEffect::LocksUntilCommit
            | SessionEffect::Prepares
            | SessionEffect::Taint
            | SessionEffect::TaintsPlans
            | SessionEffect::ResetsMidway(_)
            | SessionEffect::ResetsIfNull(..)
            | SessionEffect::MayReset(_)
            | SessionEffect::ReadsSetting(_)
            | SessionEffect::Reinterprets
            | SessionEffect::BindsTypes
            | SessionEffect::Inspect(..)
            | SessionEffect::NewCode
            | SessionEffect::CallsNew(_)
            | SessionEffect::DefinesCode
            | SessionEffect::Draws
            | SessionEffect::Begins
            | SessionEffect::ListsStatements
            | SessionEffect::PinsForGood
            | SessionEffect::Unparsed => {}
        }
    }
}

/// Sends what a statement needs before it runs.
pub fn provide_for(binding: &mut Binding<'_>, verdict: &Verdict) -> Sent {
    unset::provide_for(binding, verdict)?;
    if verdict.session_effects.contains(&SessionEffect::Reindexes) {
        one_node::watch_roles(binding, true)?;
    } else if verdict.session_effects.contains(&SessionEffect::MarksIndex) {
        one_node::watch_roles(binding, false)?;
    }
    if verdict.session_effects.contains(&SessionEffect::Maintenance) {
        return begin_maintenance(binding);
    }
    if verdict.route.is_none() {
        commit::leave_marks_to_server(binding, verdict)?;
    }
    for session_effect in &verdict.session_effects {
        if *session_effect == SessionEffect::WritesLargeObject {
            one_node::refuse_large_object(binding)?;
        } else if *session_effect == SessionEffect::CreatesSlot {
            one_node::refuse_slot(binding)?;
        } else if let SessionEffect::Unreplicated(what) = session_effect {
            one_node::refuse_unreplicated(binding, *what)?;
        } else if *session_effect == SessionEffect::Signals {
            one_node::refuse_signals_of_readers(binding)?;
        } else if *session_effect == SessionEffect::ChangesRoles {
            one_node::watch_roles(binding, false)?;
        } else if *session_effect == SessionEffect::ListsStatements {
            kept::close_all(binding);
        } else if let SessionEffect::SharesSnapshot | SessionEffect::MayReadUnlogged = session_effect {
            one_node::read_on_writer(binding)?;
        } else if *session_effect == SessionEffect::ReadsUnlogged {
            one_node::read_unlogged(binding)?;
        } else if let SessionEffect::ResetsMidway(setting) = session_effect {
            defaults::resets_midway(binding, setting.as_deref())?;
        } else if let SessionEffect::MayReset(setting) = session_effect {
            defaults::may_reset(binding, setting.as_deref())?;
        } else if let SessionEffect::ReadsSetting(setting) = session_effect {
            inspect::reads_setting(binding, setting, verdict.effect)?;
        }
        if let SessionEffect::Deallocate(name) = session_effect
            && binding.relay.names.get(name.as_bytes()).is_some()
        {
            statements::occupy(binding, name.as_bytes());
        }
        // The server plans at `Bind`, also if no `Execute` follows.
        if *session_effect == SessionEffect::TaintsPlans {
            binding.backend.taint = Taint::Plans;
        }
        let needs_own_values = matches!(session_effect, SessionEffect::LastValue | SessionEffect::DrawsOwn);
        if needs_own_values {
            sequences::reads_last_values(binding)?;
        }
        let is_unseen = matches!(
            session_effect,
            SessionEffect::NewCode | SessionEffect::Inspect(Suspicion::Opaque, _)
        );
        if is_unseen {
            sequences::may_read_last_values(binding, verdict.effect)?;
        }
        // A new session has no cached numbers on a server either.
        let is_first_draw = *session_effect == SessionEffect::Draws && binding.relay.draws == 0;
        if is_first_draw
            || (needs_own_values || *session_effect == SessionEffect::Draws)
                && binding.relay.last_values == LastValues::Own
        {
            sequences::make_own(binding, verdict.effect)?;
        }
    }
    vouch::before(binding, verdict)
}
