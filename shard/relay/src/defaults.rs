//! `RESET` goes back to what the client asked for when it connected. A shared server connection does not know that.
//!
//! The relay sets those values again before the client's next message. If more would run before that, the transaction starts over on a
//! connection that has them in its own startup message.

use synapse_shard_classify::SessionEffect;

use crate::backend::{Answer, InternalQuery};
use crate::requests::Sent;
use crate::settings::{ROLES, literal};
use crate::wire::FromServer;
use crate::{Binding, Problem, Relay, Settings};

/// Drivers send these by themselves. Connections for each mix of them would split most pools.
const OF_DRIVERS: [&str; 5] = [
    "application_name",
    "client_encoding",
    "datestyle",
    "extra_float_digits",
    "timezone",
];

/// Whose defaults a session's server connections have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Defaults {
    #[default]
    Servers,
    Clients,
}

impl Relay {
    /// What the startup message of its server connections needs. It can grow at a [`Step::Unfit`](crate::Step::Unfit).
    pub fn own_defaults(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.startup
            .iter()
            .filter(|(name, _)| self.defaults == Defaults::Clients && !OF_DRIVERS.contains(name))
    }

    /// This setting, or any, if the connection string has a value that the server connections lack as their default.
    fn lacking_default(&self, setting: Option<&str>) -> Option<&str> {
        let names = self.startup.iter().map(|(name, _)| name);
        names
            .filter(|name| self.defaults == Defaults::Servers && !OF_DRIVERS.contains(name))
            .find(|name| setting.is_none_or(|it| it == *name))
    }
}

impl Binding<'_> {
    /// The next statement resets this setting, or any, if a value is NULL. Most are not, so that is no reason for an error.
    pub(crate) fn may_reset(&mut self, setting: Option<&str>) -> Sent {
        let Some(name) = self.relay.lacking_default(setting) else {
            return Ok(());
        };
        if self.can_start_over() {
            return self.resets_midway(setting);
        }
        let problem = Problem::new(
            "01000",
            format!("set_config with NULL would lose the connection string's {name}"),
        )
        .detail("The session cannot change its server connection now.")
        .hint("Connect with options='-c synapse.pool=session'.");
        if !std::mem::replace(&mut self.relay.is_warned_of_reset, true) {
            self.relay.output.push(FromServer::Notice, &problem.body("WARNING"));
        }
        Ok(())
    }

    /// The next statement resets this setting, or any, and goes on.
    pub(crate) fn resets_midway(&mut self, setting: Option<&str>) -> Sent {
        let Some(name) = self.relay.lacking_default(setting) else {
            return Ok(());
        };
        if !self.can_start_over() {
            let problem = Problem::new("0A000", format!("this RESET could lose the connection string's {name}"))
                .detail("The session cannot change its server connection now.")
                .hint("Send RESET as a statement of its own, or connect with options='-c synapse.pool=session'.");
            return self.refuse_statement(problem);
        }
        self.drain()?;
        self.relay.defaults = Defaults::Clients;
        self.start_over()
    }

    /// Another statement follows in the same exchange.
    pub(crate) fn goes_on_after_reset(&mut self) {
        for sql in self.restoring() {
            self.insert(&sql, Answer::Hidden);
        }
    }

    /// An exchange has ended within a transaction block.
    pub(crate) fn restore_defaults(&mut self) {
        if let statements @ [_, ..] = &self.restoring()[..] {
            self.backend
                .internal_query(InternalQuery::Restore, &statements.join("; "));
        }
    }

    /// The statements that set again what this exchange has reset.
    fn restoring(&mut self) -> Vec<String> {
        let restore = |(name, value): (&str, &[u8])| (SessionEffect::Set(name.to_owned()), set(name, value));
        let (done, statements): (Vec<_>, _) = self.reset_startup().into_iter().map(restore).unzip();
        self.relay.exchange.session_effects.extend(done);
        statements
    }

    /// The settings of the client's startup message that this exchange has reset last.
    fn reset_startup(&self) -> Vec<(&str, &[u8])> {
        let is_reset = |name: &str| {
            let concerns = |session_effect: &&SessionEffect| {
                matches!(session_effect, SessionEffect::Set(it) | SessionEffect::Reset(it) if it == name)
                    || **session_effect == SessionEffect::ResetAll && !ROLES.contains(&name)
            };
            self.relay
                .exchange
                .session_effects
                .iter()
                .rfind(concerns)
                .is_some_and(|last| !matches!(last, SessionEffect::Set(_)))
        };
        if self.relay.exchange.session_effects.is_empty() {
            return Vec::new();
        }
        self.relay.startup.iter().filter(|(name, _)| is_reset(name)).collect()
    }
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
