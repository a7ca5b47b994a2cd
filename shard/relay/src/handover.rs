//! A server connection passes from one client to the next.

use synapse_shard_classify::Cache;

use crate::backend::{InternalQuery, Migration, Pin, Taint};
use crate::settings::WITHOUT_WAITING;
use crate::state::{Phase, Status};
use crate::wire::{Field, Response};
use crate::{Binding, Pooling, Problem, Settings, Step, begin, effects, inspect, settle, unset};

const RESET: &str = "RESET ALL; RESET SESSION AUTHORIZATION; RESET ROLE; ";
/// With [`RESET`] this is `DISCARD ALL`, but for prepared statements, plans and sequences.
const CLEAN: &str = "CLOSE ALL; UNLISTEN *; SELECT pg_catalog.pg_advisory_unlock_all(); DISCARD TEMP; ";
/// The server's log shows the text in the error.
const ABORT: &str = "BEGIN; SELECT 'stands in for a transaction that the endpoint has failed'::pg_catalog.int4";

/// Begins the turn: the connection gets the client's state.
pub fn begin(binding: &mut Binding<'_>) {
    match hand_over(binding) {
        None => return binding.relay.step = Some(Step::Unfit),
        Some(sql) if sql.is_empty() => {}
        Some(sql) => binding.backend.internal_query(InternalQuery::Apply, &sql),
    }
    // The transaction has ended on a connection that was lost afterwards. The client lacks only its `ReadyForQuery`.
    if binding.relay.exchange.phase == Phase::Settling {
        return settle::finish_if_settled(binding);
    }
    if binding.relay.status == Status::Failed {
        binding.backend.internal_query(InternalQuery::Abort, ABORT);
    }
    begin::send(binding);
}

/// What cleans the connection, and gives it the client's settings. `None` if nothing can.
fn hand_over(binding: &mut Binding<'_>) -> Option<String> {
    let Binding { relay, backend } = binding;
    if backend
        .types_for
        .is_some_and(|meaning| meaning != relay.meaning() && backend.last_client != relay.id)
    {
        return None;
    }
    if take_over(binding) {
        return Some(String::new());
    }
    let [clean, plans] = match std::mem::take(&mut binding.backend.taint) {
        Taint::None => ["", ""],
        Taint::State => [CLEAN, ""],
        Taint::Plans => [CLEAN, "DISCARD PLANS; "],
    };
    let calls = binding.relay.setters.calls(&binding.relay.settings);
    Some([WITHOUT_WAITING, RESET, clean, plans, &calls].concat())
}

/// The statements that prepare a further connection of the transaction, which the caller runs. `None` if it does not suit the
/// session.
pub fn lend(binding: &mut Binding<'_>) -> Option<String> {
    let sql = hand_over(binding)?;
    binding.backend.settings = binding.relay.settings.clone();
    Some(sql)
}

/// The relay goes on with a connection on which others have sent queries. `wrote`: the transaction may have written there.
pub fn resume(binding: &mut Binding<'_>, wrote: bool) {
    unset::mark(binding);
    (binding.backend.has_unnamed, binding.relay.transaction.wrote) = (false, wrote);
    // A statement has the client's own name there, and the client may have given that name to another one meanwhile.
    if binding.relay.pooling == Pooling::Session {
        binding.backend.outdate_statements();
    }
}

/// The transaction has ended on a connection whose state is not read back. Returns whether that can go back to its pool.
pub fn release_unread(binding: &mut Binding<'_>) -> bool {
    unset::mark(binding);
    // Nobody has asked what its code has left, so it is cleaned for this client too.
    if binding.backend.inspection.take().is_some() {
        binding.backend.last_client = u64::MAX;
        binding.backend.kept.forget();
    }
    !binding.backend.is_pinned() && !binding.backend.is_abandoned && binding.relay.pooling != Pooling::Session
}

/// Begins a client's first turn on a connection that was opened with its parameters. What the `login` event triggers have
/// left there becomes the client's state.
pub fn begin_after_login(binding: &mut Binding<'_>, cache: &Cache) {
    take_over(binding);
    effects::leaves(binding, &cache.of_login());
    inspect::begin(binding);
}

/// Returns whether the connection needs no preparation.
fn take_over(binding: &mut Binding<'_>) -> bool {
    assert!(
        !binding.backend.is_busy() && !binding.backend.is_pinned(),
        "clean release"
    );
    unset::mark(binding);
    let Binding { relay, backend } = binding;
    let fits = relay.fits(backend);
    (relay.step, backend.has_unnamed, backend.inspection) = (None, false, None);
    if backend.baseline != backend.reported {
        backend.baseline = backend.reported.clone();
    }
    backend.is_vouched = false;
    (backend.was_used, backend.has_run_opaque_code) = (backend.last_client != 0, false);
    (backend.last_client, backend.migration) = (relay.id, Migration::None);
    fits
}

/// The client has left. Returns whether the connection can serve another one; if so, after the next [`Step::Idle`].
pub fn leave(binding: &mut Binding<'_>) -> bool {
    let Binding { relay, backend } = binding;
    if !relay.is_idle() || backend.is_busy() || backend.pin == Pin::Lasting {
        return false;
    }
    (relay.settings, relay.exchange.phase) = (Settings::default(), Phase::Settling);
    (backend.pin, backend.taint) = (Pin::Free, Taint::None);
    backend.prepared.clear();
    backend.kept.forget();
    backend.internal_query(InternalQuery::Apply, "DISCARD ALL");
    true
}

/// The connection has not taken the client's settings. A new one may: `temp_buffers` is fixed by the first temporary table.
pub(crate) fn not_applied(binding: &mut Binding<'_>, internal_query: InternalQuery, error: Response<'_>) {
    let has_other_way = error.field(Field::Code) == b"42501" && binding.relay.setters.begin_to_use();
    if internal_query == InternalQuery::Apply && !binding.is_bound() && (has_other_way || binding.backend.was_used) {
        binding.relay.step = Some(Step::Unfit);
    } else {
        let hint = "The endpoint could not give this session's settings to a server connection.";
        binding.relay.end(&Problem::of(error).hint(hint));
        binding.relay.step = Some(Step::End);
    }
}

/// After two meanings the connection suits no other client.
pub(crate) fn binds_types(binding: &mut Binding<'_>) {
    let (now, before) = (binding.relay.meaning(), binding.backend.types_for);
    binding.backend.types_for = Some(if before.is_none_or(|meaning| meaning == now) {
        now
    } else {
        !binding.relay.id
    });
}
