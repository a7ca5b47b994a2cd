//! Asks the server what code has left in a session.
//!
//! `pg_settings` lists PostgreSQL's own settings. Nothing lists custom ones like `app.tenant`, so they are asked for by each name
//! that the database's code, the client or the statement has.

use std::collections::BTreeSet;

use synapse_shard_classify::{Cache, Code, Effect, SessionEffect, Suspicion};

use crate::backend::{InternalQuery, Pin};
use crate::settings::{NOT_KEPT, WITHOUT_WAITING, from_hex, hex, literal};
use crate::settle::Change;
use crate::state::{Phase, Status};
use crate::wire::{Field, Response};
use crate::{Binding, Sent, Stalled, effects, settle, unset};

/// A session that would need more names keeps its connection instead.
const NAMES_MAX: usize = 4096;
/// The functions that the catalogue may lack. It follows a change within seconds.
const NEW_FUNCTIONS: &str = "pg_catalog.pg_proc WHERE oid >= 16384 AND pronamespace <> 'synapse'::pg_catalog.regnamespace \
    AND CASE WHEN pg_catalog.pg_xact_commit_timestamp(xmin) > pg_catalog.now() - interval '30 s' \
             THEN prosrc COLLATE \"C\" ILIKE '%set%' OR prosqlbody::pg_catalog.text LIKE '%:funcid 2078 %' END \
    ORDER BY pg_catalog.age(xmin) LIMIT 100";
const SOURCE: &str = "coalesce(pg_catalog.pg_get_function_sqlbody(oid), prosrc)";

/// So many names fit into the memory that each client has for itself.
const READ_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 128;

/// The custom settings that only a client's own statements name. Dynamic SQL may set them.
#[derive(Debug, Default)]
pub(crate) struct UnnamedSettings {
    read: BTreeSet<String>,
    /// Whether dynamic SQL has run, and its connection was given up.
    may_be_lost: bool,
}

/// What has to be asked before a connection is given back.
#[derive(Debug)]
pub(crate) struct Inspection {
    suspicion: Suspicion,
    settings: BTreeSet<String>,
    /// Whether the sources do not say if it holds locks, cursors or the like.
    may_hold: bool,
    pub(crate) may_have_new_code: bool,
    /// The functions that it has called, and that may be new.
    pub(crate) called: BTreeSet<String>,
}

pub(crate) fn inspection<'a>(binding: &'a mut Binding<'_>) -> &'a mut Inspection {
    binding.backend.inspection.get_or_insert_with(|| {
        Box::new(Inspection {
            suspicion: Suspicion::Unproven,
            settings: BTreeSet::new(),
            may_hold: false,
            may_have_new_code: false,
            called: BTreeSet::new(),
        })
    })
}

pub(crate) fn suspect(binding: &mut Binding<'_>, suspicion: Suspicion, settings: &BTreeSet<String>) {
    binding.backend.has_run_opaque_code |= suspicion == Suspicion::Opaque;
    binding.relay.transaction.reinterprets |= suspicion == Suspicion::Opaque;
    let inspection = inspection(binding);
    inspection.suspicion = inspection.suspicion.max(suspicion);
    inspection.may_hold |= suspicion != Suspicion::Sets;
    if inspection.settings.len() > NAMES_MAX {
        binding.backend.pin = Pin::Lasting;
    } else {
        inspection.settings.extend(settings.iter().cloned());
    }
}

/// The catalogue has changed in the middle of a turn. A statement may have waited for the lock of that very change.
pub fn may_have_run_new_code(binding: &mut Binding<'_>, cache: &Cache) {
    if !binding.relay.is_idle() && binding.relay.exchange.phase != Phase::Settling {
        effects::leaves(binding, &cache.of_new_code());
    }
}

/// Dynamic SQL may run a statement's literals and parameters.
pub fn skim(binding: &mut Binding<'_>, session_effects: &[SessionEffect], bytes: &[u8]) {
    if session_effects
        .iter()
        .any(|session_effect| matches!(session_effect, SessionEffect::Inspect(Suspicion::Opaque, _)))
    {
        suspect(binding, Suspicion::Opaque, &Code::skim(bytes).settings);
    }
}

/// From now on the setting is asked for. An earlier value may be lost, and the client is warned if there is none.
pub(crate) fn reads_setting(binding: &mut Binding<'_>, name: &str, effect: Effect) -> Sent {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.');
    let unnamed = &binding.relay.unnamed;
    let fits = unnamed.read.len() < READ_MAX && name.len() <= NAME_BYTES_MAX && name.bytes().all(is_plain);
    if !fits || unnamed.read.contains(name) {
        return Ok(());
    }
    let is_in_doubt = unnamed.may_be_lost && !binding.is_bound() && binding.relay.settings.get(name).is_none();
    let goes_alone = is_in_doubt && binding.relay.exchange.must_come_first(effect);
    if goes_alone {
        binding.drain()?;
    }
    binding.relay.unnamed.read.insert(name.to_owned());
    let warn = format!(
        "DO $$ BEGIN IF coalesce(pg_catalog.current_setting('{name}', true), '') OPERATOR(pg_catalog.=) '' THEN \
         RAISE WARNING 'if dynamic SQL has set {name} in an earlier transaction, that value is lost' \
         USING HINT = 'Connect with options=''-c synapse.pool=session'', or name the setting in a function.'; END IF; END $$"
    );
    if goes_alone {
        binding.backend.internal_query(InternalQuery::Warn, &warn);
        return Err(Stalled);
    }
    if is_in_doubt && binding.relay.exchange.block != Status::Failed {
        binding.run(&warn);
    }
    Ok(())
}

/// The transaction is over. A pinned session is inspected only when it may have become free.
pub(crate) fn begin(binding: &mut Binding<'_>) {
    let Binding { relay, backend } = binding;
    // A deferred trigger runs after the statement for the commit id has been prepared again.
    let may_hold = backend
        .inspection
        .as_ref()
        .is_some_and(|inspection| inspection.may_hold);
    if may_hold || relay.transaction.pin_in_doubt {
        backend.kept.forget();
    }
    let stays = backend.pin == Pin::Lasting || backend.pin == Pin::Held && !relay.transaction.pin_in_doubt;
    let Some(inspection) = backend.inspection.as_mut().filter(|_| !stays) else {
        return settle::read_back(binding);
    };
    if std::mem::take(&mut inspection.may_have_new_code) {
        let sql = format!(
            "{WITHOUT_WAITING}SELECT {}, {} FROM {NEW_FUNCTIONS}",
            hex("proname"),
            hex(SOURCE)
        );
        return backend.internal_query(InternalQuery::NewCode, &sql);
    }
    let known = backend.settings.iter().map(|(name, _)| name);
    relay.unnamed.may_be_lost |= inspection.suspicion == Suspicion::Opaque;
    let named = inspection.settings.iter().chain(relay.transaction.changes.keys());
    let named = named.chain(&relay.unnamed.read);
    let sql = settings_query(&named.map(String::as_str).chain(known).chain(["role"]).collect());
    backend.internal_query(InternalQuery::Inspect, &sql);
    settle::ask_for_state(binding, may_hold);
}

/// What cannot be read stays where it is. But a role without the right to read the catalogue is not pinned on a mere doubt:
/// all of its clients would be, at each migration.
pub(crate) fn not_read(binding: &mut Binding<'_>, internal_query: InternalQuery, error: Response<'_>) {
    let is_mere_doubt = internal_query == InternalQuery::NewCode || !has_changed_state(binding);
    if error.field(Field::Code) != b"42501" || !is_mere_doubt {
        binding.backend.pin = Pin::Lasting;
    }
}

/// Whether a statement or a source of this transaction shows a change of the session's state.
#[must_use]
pub fn has_changed_state(binding: &Binding<'_>) -> bool {
    let (transaction, inspection) = (&binding.relay.transaction, binding.backend.inspection.as_ref());
    inspection.is_some_and(|inspection| inspection.suspicion > Suspicion::Unproven)
        || !transaction.changes.is_empty()
        || !binding.relay.exchange.session_effects.is_empty()
        || transaction.pin_in_doubt
}

/// Adds the custom settings that code may have changed. Returns whether it may have changed others too.
pub fn set_by_code(binding: &Binding<'_>, names: &mut BTreeSet<String>) -> bool {
    let inspection = binding.backend.inspection.as_ref();
    let inspection = inspection.filter(|inspection| inspection.suspicion > Suspicion::Unproven);
    names.extend(
        inspection
            .iter()
            .flat_map(|inspection| inspection.settings.iter().chain(&binding.relay.unnamed.read))
            .cloned(),
    );
    inspection.is_some()
}

pub(crate) fn take_new_source(binding: &mut Binding<'_>, row: Response<'_>) {
    let [name, source] = decoded(row);
    let code = Code::scan(&String::from_utf8_lossy(&source));
    suspect(binding, Suspicion::Unproven, &code.settings);
    // A trigger may have called it.
    binding.relay.unnamed.may_be_lost |= code.pins();
    if code.pins() && inspection(binding).called.contains(&*String::from_utf8_lossy(&name)) {
        binding.backend.pin = Pin::Lasting;
    }
}

pub(crate) fn take_setting(binding: &mut Binding<'_>, row: Response<'_>) {
    let [name, value] = decoded(row);
    let (name, kind) = (&*String::from_utf8_lossy(&name), row.values().nth(2).flatten());
    unset::found(binding, name, matches!(kind, Some("set" | "privileged")));
    let Binding { relay, backend } = binding;
    let (before, change) = (backend.settings.get(name), relay.transaction.changes.get_mut(name));
    match (kind, change) {
        _ if NOT_KEPT.contains(&name) => {}
        (Some("set" | "privileged"), Some(change)) => *change = Change::Set,
        _ if before == Some(&value) => {}
        // A `SECURITY DEFINER` function may have set it. The client could not set it on another connection.
        (Some("privileged"), None) if backend.reported.get("is_superuser") != Some(b"on") && before.is_none() => {
            backend.pin = Pin::Lasting;
        }
        (Some("set" | "privileged"), None) => backend.settings.set(name, &value),
        // It was emptied or reset. Going back to the value of the startup message could bring a tenant back.
        (Some("custom"), _) if before.is_some() && name != "role" => backend.settings.set(name, &value),
        _ => drop(backend.settings.take(name)),
    }
}

/// The first two columns, which come in hex.
fn decoded(row: Response<'_>) -> [Vec<u8>; 2] {
    [0, 1].map(|at| row.values().nth(at).flatten().and_then(from_hex).unwrap_or_default())
}

/// Name, value and kind of each setting that the session has set, and of these. A local reset returns a custom setting's default.
fn settings_query(names: &BTreeSet<&str>) -> String {
    let names = Vec::from_iter(names.iter().map(|name| literal(name.as_bytes()))).join(", ");
    let (name, value) = (hex("n"), hex("v"));
    format!(
        "{WITHOUT_WAITING}WITH asked (n) AS (SELECT pg_catalog.unnest(ARRAY[{names}])), \
         listed (n, source, context) AS (SELECT pg_catalog.lower(name COLLATE \"C\"), source, context FROM pg_catalog.pg_settings) \
         SELECT {name}, {value}, CASE WHEN source <> 'session' THEN 'default' WHEN context = 'user' THEN 'set' ELSE 'privileged' END \
           FROM listed, pg_catalog.current_setting(n) v WHERE source = 'session' OR n IN (TABLE asked) \
         UNION ALL SELECT {name}, {value}, CASE WHEN v = pg_catalog.set_config(n, NULL, true) THEN 'custom' ELSE 'set' END \
           FROM asked, pg_catalog.current_setting(n, true) v \
          WHERE v IS NOT NULL AND (n LIKE '%.%' OR n = 'role') AND n NOT IN (SELECT n FROM listed)"
    )
}
