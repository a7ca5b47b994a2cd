//! Settings of a session, and the SQL that puts them in force or reads them.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use synapse_shard_classify::Lexing;

use crate::wire::text;

/// `RESET ALL` leaves these alone. They are set last, in this order, because they take rights away.
pub(crate) const ROLES: [&str; 2] = ["session_authorization", "role"];

/// The settings that cannot be set for a session.
pub const NOT_KEPT: [&str; 5] = [
    "is_superuser",
    "in_hot_standby",
    "transaction_isolation",
    "transaction_read_only",
    "transaction_deferrable",
];

/// Begins a query of ours. With a client's `SERIALIZABLE, READ ONLY, DEFERRABLE` it would wait for other transactions.
pub(crate) const WITHOUT_WAITING: &str = "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; ";

/// Values by name. Cheap to copy and to compare.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    values: Arc<BTreeMap<String, Vec<u8>>>,
    digest: u64,
    /// A digest of those that may change the meaning of a statement.
    pub(crate) meaning: u64,
    pub(crate) bytes: usize,
}

impl PartialEq for Settings {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl<'a> FromIterator<(&'a str, &'a [u8])> for Settings {
    fn from_iter<T: IntoIterator<Item = (&'a str, &'a [u8])>>(values: T) -> Self {
        let mut settings = Settings::default();
        values.into_iter().for_each(|(name, value)| settings.set(name, value));
        settings
    }
}

impl Settings {
    /// The value of a setting.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.values.get(name).map(Vec::as_slice)
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.values
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_slice()))
    }

    /// Sets a value.
    pub fn set(&mut self, name: &str, value: &[u8]) {
        self.take(name);
        self.toggle(name, value);
        self.bytes += name.len() + value.len();
        Arc::make_mut(&mut self.values).insert(name.to_owned(), value.to_vec());
    }

    /// Sets the value in the body of a `ParameterStatus`.
    pub fn hear(&mut self, parameter_status: &[u8]) {
        let (name, value) = text(parameter_status);
        self.set(&String::from_utf8_lossy(name), text(value).0);
    }

    /// Removes a value.
    pub fn take(&mut self, name: &str) -> Option<Vec<u8>> {
        Arc::make_mut(&mut self.values).remove(name).inspect(|value| {
            self.toggle(name, value);
            self.bytes -= name.len() + value.len();
        })
    }

    fn toggle(&mut self, name: &str, value: &[u8]) {
        let mut digest = DefaultHasher::new();
        (name, value).hash(&mut digest);
        self.digest ^= digest.finish();
        if name != "application_name" && !name.contains('.') {
            self.meaning ^= digest.finish();
        }
    }

    /// The settings that `other` lacks, or has with another value.
    pub(crate) fn beyond<'a>(&'a self, other: &'a Settings) -> impl Iterator<Item = (&'a str, &'a [u8])> {
        self.iter().filter(|(name, value)| other.get(name) != Some(value))
    }

    /// How a server that reports these settings scans a text.
    pub(crate) fn lexing(&self) -> Lexing {
        Lexing {
            backslash_escapes: self.get("standard_conforming_strings") == Some(b"off"),
            ascii_within_characters: matches!(
                self.get("client_encoding"),
                Some(b"SJIS" | b"SHIFT_JIS_2004" | b"BIG5" | b"GBK" | b"UHC" | b"GB18030" | b"JOHAB")
            ),
        }
    }

    /// Puts these in force.
    pub(crate) fn calls(&self) -> String {
        self.calls_for(false)
    }

    /// Calls that apply the settings until the end of the transaction.
    #[must_use]
    pub fn local_calls(&self) -> String {
        self.calls_for(true)
    }

    fn calls_for(&self, is_local: bool) -> String {
        let mut ordered: Vec<_> = self.iter().collect();
        ordered.sort_by_key(|(name, _)| ROLES.iter().position(|role| role == name));
        let call = |(name, value): (&str, &[u8])| {
            let [name, value] = [name.as_bytes(), value].map(literal);
            format!("pg_catalog.set_config({name}, {value}, {is_local})")
        };
        format!("SELECT {}", Vec::from_iter(ordered.into_iter().map(call)).join(", "))
    }
}

/// The settings that a client has changed itself. It may have done so under another role, and its login role may lack the right.
#[derive(Debug, Default)]
pub(crate) struct Setters {
    changed: BTreeSet<String>,
    are_needed: bool,
}

impl Setters {
    pub(crate) fn note(&mut self, settings: &Settings, startup: &Settings) {
        let names = settings.beyond(startup).map(|(name, _)| name);
        self.changed = names.filter(|name| !ROLES.contains(name)).map(String::from).collect();
    }

    /// Returns whether [`Setters::calls`] tries something new from now on.
    pub(crate) fn begin_to_use(&mut self) -> bool {
        !self.changed.is_empty() && !std::mem::replace(&mut self.are_needed, true)
    }

    /// Puts these settings in force.
    pub(crate) fn calls(&self, settings: &Settings) -> String {
        if !self.are_needed {
            return settings.calls();
        }
        let (own, others): (Vec<_>, Vec<_>) = settings.iter().partition(|(name, _)| self.changed.contains(*name));
        let own = own.into_iter().map(|(name, value)| set_as_any_role(name, value));
        own.chain([Settings::from_iter(others).calls()]).collect()
    }
}

/// Tries each role that the client could take itself. If none may, the error is that of its login role.
fn set_as_any_role(name: &str, value: &[u8]) -> String {
    let [name, value] = [name.as_bytes(), value].map(encoded);
    let set = format!("PERFORM pg_catalog.set_config({name}, {value}, false);");
    format!(
        "DO $$ DECLARE v_role pg_catalog.name; BEGIN \
         FOR v_role IN SELECT rolname FROM pg_catalog.pg_roles WHERE pg_catalog.pg_has_role(session_user, oid, 'MEMBER') \
                        ORDER BY rolname OPERATOR(pg_catalog.<>) session_user LOOP BEGIN \
           PERFORM pg_catalog.set_config('role', v_role, false); {set} PERFORM pg_catalog.set_config('role', NULL, false); RETURN; \
         EXCEPTION WHEN insufficient_privilege THEN NULL; END; END LOOP; {set} END $$; "
    )
}

/// An expression for a text. It means the same in every encoding, and with every `standard_conforming_strings`.
#[must_use]
pub fn literal(text: &[u8]) -> String {
    if text
        .iter()
        .all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'\'' | b'\\'))
    {
        return format!("'{}'", String::from_utf8_lossy(text));
    }
    encoded(text)
}

/// An SQL expression for a text, without any character of the text.
fn encoded(text: &[u8]) -> String {
    let hex: String = text.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("pg_catalog.convert_from(pg_catalog.decode('{hex}', 'hex'), 'UTF8')")
}

/// An expression for a text, which [`from_hex`] reads in any client encoding.
#[must_use]
pub fn hex(text: &str) -> String {
    format!("pg_catalog.encode(pg_catalog.convert_to({text}, 'UTF8'), 'hex')")
}

/// An SQL expression for the value of a setting, in hex.
pub(crate) fn as_hex(name: &str) -> String {
    hex(&format!(
        "pg_catalog.current_setting({}, true)",
        literal(name.as_bytes())
    ))
}

/// A setting's value in hex, or NULL if the value is not the session's own. `pg_settings` leaves out the roles.
pub(crate) fn as_hex_if_set(name: &str) -> String {
    format!(
        "CASE WHEN NOT EXISTS (SELECT FROM pg_catalog.pg_settings WHERE pg_catalog.lower(name) = {} AND source <> 'session') THEN {} END",
        literal(name.as_bytes()),
        as_hex(name)
    )
}

/// The inverse of [`hex`].
#[must_use]
pub fn from_hex(hex: &str) -> Option<Vec<u8>> {
    (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok())
        .collect()
}
