//! Settings of a session, and the SQL that puts them in force or reads them.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use synapse_shard_classify::Lexing;

/// `RESET ALL` leaves these alone. They are set last, in this order, because they take rights away.
pub(crate) const ROLES: [&str; 2] = ["session_authorization", "role"];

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

    /// Those that `other` lacks, or has with another value.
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
        Setters::default().calls(self)
    }

    /// The same until the end of the transaction.
    pub(crate) fn local_calls(&self) -> String {
        Setters::default().calls_for(self, true)
    }
}

/// The roles under which a client has changed its settings. Its login role may lack the right to some of them.
#[derive(Debug, Default)]
pub(crate) struct Setters {
    roles: BTreeMap<String, Vec<u8>>,
    are_needed: bool,
}

impl Setters {
    pub(crate) fn note(&mut self, setting: &str, role: Option<&[u8]>) {
        match role.filter(|_| !ROLES.contains(&setting)) {
            Some(role) => self.roles.insert(setting.to_owned(), role.to_vec()),
            None => self.roles.remove(setting),
        };
    }

    /// Returns whether [`Setters::calls`] tries something new from now on.
    pub(crate) fn begin_to_use(&mut self) -> bool {
        !self.roles.is_empty() && !std::mem::replace(&mut self.are_needed, true)
    }

    /// Puts these settings in force.
    pub(crate) fn calls(&self, settings: &Settings) -> String {
        self.calls_for(settings, false)
    }

    fn calls_for(&self, settings: &Settings, is_local: bool) -> String {
        let mut ordered: Vec<_> = settings.iter().collect();
        ordered.sort_by_key(|(name, _)| ROLES.iter().position(|role| role == name));
        let set = |name: &str, value: &str| {
            format!(
                "pg_catalog.set_config({}, {value}, {is_local})",
                literal(name.as_bytes())
            )
        };
        let call = |(name, value)| match self.roles.get(name).filter(|_| self.are_needed) {
            Some(role) => [
                set("role", &literal(role)),
                set(name, &literal(value)),
                set("role", "NULL"),
            ]
            .join(", "),
            None => set(name, &literal(value)),
        };
        format!("SELECT {}", Vec::from_iter(ordered.into_iter().map(call)).join(", "))
    }
}

/// An expression for a text. It means the same in every encoding, and with every `standard_conforming_strings`.
pub(crate) fn literal(text: &[u8]) -> String {
    if text
        .iter()
        .all(|byte| matches!(byte, b' '..=b'~') && !matches!(byte, b'\'' | b'\\'))
    {
        return format!("'{}'", String::from_utf8_lossy(text));
    }
    let hex: String = text.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("pg_catalog.convert_from(pg_catalog.decode('{hex}', 'hex'), 'UTF8')")
}

/// An expression for a text, which [`from_hex`] reads in any client encoding.
pub(crate) fn hex(text: &str) -> String {
    format!("pg_catalog.encode(pg_catalog.convert_to({text}, 'UTF8'), 'hex')")
}

/// The same for the value of a setting.
pub(crate) fn as_hex(name: &str) -> String {
    hex(&format!(
        "pg_catalog.current_setting({}, true)",
        literal(name.as_bytes())
    ))
}

/// The same, but NULL if the value is not the session's own. `pg_settings` leaves out the roles.
pub(crate) fn as_hex_if_set(name: &str) -> String {
    format!(
        "CASE WHEN NOT EXISTS (SELECT FROM pg_catalog.pg_settings WHERE pg_catalog.lower(name) = {} AND source <> 'session') THEN {} END",
        literal(name.as_bytes()),
        as_hex(name)
    )
}

pub(crate) fn from_hex(hex: &str) -> Option<Vec<u8>> {
    (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(hex.get(at..at + 2)?, 16).ok())
        .collect()
}
