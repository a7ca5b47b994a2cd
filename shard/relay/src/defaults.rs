//! `RESET` goes back to what the client asked for when it connected. A shared server connection does not know that.
//!
//! The relay sets those values again before the client's next message. If more would run before that, the transaction starts over on a
//! connection that has them in its own startup message.

use synapse_shard_classify::SessionEffect;

use crate::backend::InternalQuery;
use crate::settings::{ROLES, literal};
use crate::{Binding, Problem, Relay, Sent, Settings};

/// Drivers send these by themselves. Connections for each mix of them would split most pools.
const OF_DRIVERS: [&str; 5] = [
    "application_name",
    "client_encoding",
    "datestyle",
    "extra_float_digits",
    "timezone",
];

/// Whose defaults a session's server connections have.
#[derive(Debug, Default)]
pub(crate) struct Defaults {
    are_clients: bool,
    has_warned: bool,
}

impl Defaults {
    /// The settings of the client's startup message that its connections have as their defaults.
    pub(crate) fn of_client<'a>(&self, startup: &'a Settings) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        let settings = startup.iter();
        settings.filter(|(name, _)| self.are_clients && !OF_DRIVERS.contains(name))
    }
}

/// This setting, or any, if the connection string has a value that the server connections lack as their default.
fn lacking<'a>(relay: &'a Relay, setting: Option<&str>) -> Option<&'a str> {
    let names = relay.startup.iter().map(|(name, _)| name);
    names
        .filter(|name| !relay.defaults.are_clients && !OF_DRIVERS.contains(name))
        .find(|name| setting.is_none_or(|wanted| wanted == *name))
}

/// The next statement resets this setting, or any, if a value is NULL. Most are not, so that is no reason for an error.
pub(crate) fn may_reset(binding: &mut Binding<'_>, setting: Option<&str>) -> Sent {
    let Some(name) = lacking(binding.relay, setting) else {
        return Ok(());
    };
    if binding.can_start_over() {
        return resets_midway(binding, setting);
    }
    let problem = Problem::new(
        "01000",
        format!("set_config with NULL would lose the connection string's {name}"),
    )
    .detail("The session cannot change its server connection now.")
    .hint("Connect with options='-c synapse.pool=session'.");
    if !std::mem::replace(&mut binding.relay.defaults.has_warned, true) {
        binding.relay.warn(&problem);
    }
    Ok(())
}

/// The next statement resets this setting, or any, and goes on.
pub(crate) fn resets_midway(binding: &mut Binding<'_>, setting: Option<&str>) -> Sent {
    let Some(name) = lacking(binding.relay, setting) else {
        return Ok(());
    };
    if !binding.can_start_over() {
        let problem = Problem::new("0A000", format!("this RESET could lose the connection string's {name}"))
            .detail("The session cannot change its server connection now.")
            .hint("Send RESET as a statement of its own, or connect with options='-c synapse.pool=session'.");
        return binding.refuse_statement(problem);
    }
    binding.drain()?;
    binding.relay.defaults.are_clients = true;
    binding.start_over()
}

/// Another statement follows in the same exchange.
pub(crate) fn goes_on_after_reset(binding: &mut Binding<'_>) {
    for sql in restoring(binding) {
        binding.run(&sql);
    }
}

/// An exchange has ended within a transaction block.
pub(crate) fn restore(binding: &mut Binding<'_>) {
    if let statements @ [_, ..] = &restoring(binding)[..] {
        binding
            .backend
            .internal_query(InternalQuery::Restore, &statements.join("; "));
    }
}

/// The statements that set again what this exchange has reset.
fn restoring(binding: &mut Binding<'_>) -> Vec<String> {
    let restore = |(name, value): (&str, &[u8])| (SessionEffect::Set(name.to_owned()), set(name, value));
    let (done, statements): (Vec<_>, _) = reset_startup(binding).into_iter().map(restore).unzip();
    binding.relay.exchange.session_effects.extend(done);
    statements
}

/// The settings of the client's startup message that this exchange has reset last.
fn reset_startup<'a>(binding: &'a Binding<'_>) -> Vec<(&'a str, &'a [u8])> {
    let is_reset = |name: &str| {
        let concerns = |session_effect: &&SessionEffect| {
            matches!(session_effect, SessionEffect::Set(setting) | SessionEffect::Reset(setting) if setting == name)
                || **session_effect == SessionEffect::ResetAll && !ROLES.contains(&name)
        };
        binding
            .relay
            .exchange
            .session_effects
            .iter()
            .rfind(concerns)
            .is_some_and(|last| !matches!(last, SessionEffect::Set(_)))
    };
    if binding.relay.exchange.session_effects.is_empty() {
        return Vec::new();
    }
    binding
        .relay
        .startup
        .iter()
        .filter(|(name, _)| is_reset(name))
        .collect()
}

/// `SET` takes no snapshot, so `SET TRANSACTION` can follow. But it would quote a list as one name.
fn set(name: &str, value: &[u8]) -> String {
    let is_word = |byte: &u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_');
    let is_list =
        matches!(name, "search_path" | "temp_tablespaces") && (value.is_empty() || !value.iter().all(is_word));
    match literal(value) {
        plain if plain.starts_with('\'') && !is_list && name.bytes().all(|byte| is_word(&byte) || byte == b'.') => {
            format!("SET \"{}\" = {plain}", name.replace('.', "\".\""))
        }
        _ => Settings::from_iter([(name, value)]).calls(),
    }
}
