//! Connection strings: what libpq takes, in both of its forms.

mod endpoint;
mod files;
mod keywords;
mod modes;
mod password;
mod service;
mod settings;
mod surroundings;
mod table;
mod url;
mod values;

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use serde::Deserialize;

pub use endpoint::Endpoint;
pub(crate) use files::{read, read_private};
pub(crate) use modes::ClientCertificate;
pub use modes::{ChannelBinding, RootCertificates, SslMode, SslNegotiation, TargetSession};
pub use password::Password;
pub use settings::Keepalive;
pub(crate) use settings::SslVersions;

use crate::error::Error;
use settings::Settings;
use surroundings::{Account, Surroundings};
use values::Values;

/// How long a connection attempt may take when `connect_timeout` is absent or 0 (libpq would wait for the kernel's
/// own limit, two minutes and more, which hides a dead host from its supervisor).
pub const CONNECT_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// Where a PostgreSQL server is and how to log in: libpq's `keyword=value` form or a `postgresql://` URL.
///
/// All of libpq's keywords are known. A value that the string leaves out comes from the service that it names, from the
/// environment (`PGHOST` and the like), or is libpq's default. A keyword that asks for something that this client does
/// not do is an error, and so is one that libpq does not know. `Debug` and `Display` never show the password. The
/// output of `Display` is a connection string again.
#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("Dsn({self})")]
pub struct Dsn {
    values: Values,
    settings: Settings,
    user: String,
    home: Option<PathBuf>,
}

impl Dsn {
    fn parse(text: &str, around: &Surroundings<'_>) -> Result<Self, Error> {
        let pairs = if let Some((scheme, rest)) = url::split_scheme(text) {
            url::parse(rest, scheme)?
        } else {
            keywords::parse(text)?
        };
        let (values, variables) = Values::gather(pairs, around)?;
        let settings = Settings::of(&values).map_err(|error| {
            let Error::DsnValue { keyword, expected } = error else {
                return error;
            };
            // If the value came from the environment, the error names the variable: the user never wrote the keyword.
            let variable = variables.iter().find(|(name, _)| *name == keyword);
            let keyword = variable.map_or(keyword, |(_, variable)| variable);
            Error::DsnValue { keyword, expected }
        })?;
        let user = values.get("user").map(str::to_owned);
        let user = user.or_else(|| around.user()).ok_or(Error::UserMissing)?;
        Ok(Dsn {
            values,
            settings,
            user,
            home: around.home(),
        })
    }

    /// The endpoints to try, in this order. Without `host` and `hostaddr`: the socket in `/var/run/postgresql`, then
    /// `localhost`. A host that starts with `/` is the directory of a Unix socket.
    #[must_use]
    pub fn endpoints(&self) -> Vec<Endpoint> {
        self.settings.endpoints.clone()
    }

    /// The first endpoint's port, 5432 unless given; for a Unix socket, the number in its file name.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.settings.endpoints.first().map_or(0, Endpoint::port)
    }

    /// The user to log in as; by default the name of the operating system's account.
    #[must_use]
    pub fn user(&self) -> &str {
        &self.user
    }

    /// The database; by default the user's name, as in libpq.
    #[must_use]
    pub fn database(&self) -> &str {
        self.values.get("dbname").unwrap_or(&self.user)
    }

    /// The same connection string with another database.
    #[must_use]
    pub fn with_database(mut self, database: impl Into<String>) -> Self {
        self.values.set("dbname", database.into());
        self
    }

    /// The name that `pg_stat_activity` shows and `synchronous_standby_names` refers to.
    #[must_use]
    pub fn application_name(&self) -> Option<&str> {
        let fallback = || self.values.get("fallback_application_name");
        self.values.get("application_name").or_else(fallback)
    }

    /// `options`: command-line options for the server's session, as libpq passes them.
    #[must_use]
    pub fn options(&self) -> Option<&str> {
        self.values.get("options")
    }

    /// How long the attempt to connect to one endpoint may take, from name resolution to a session that is ready.
    #[must_use]
    pub fn connect_timeout(&self) -> Duration {
        self.settings.connect_timeout.unwrap_or(CONNECT_TIMEOUT_DEFAULT)
    }

    /// `keepalives` and its settings; `None` when keepalives are off.
    #[must_use]
    pub fn keepalive(&self) -> Option<Keepalive> {
        self.settings.keepalive
    }

    /// `tcp_user_timeout`: how long sent data may stay without an answer before the connection is given up.
    #[must_use]
    pub fn tcp_user_timeout(&self) -> Option<Duration> {
        self.settings.tcp_user_timeout
    }

    /// `target_session_attrs`.
    #[must_use]
    pub fn target_session(&self) -> TargetSession {
        self.settings.target
    }

    /// The password: from the string, its service or `PGPASSWORD`, else from the password file (`passfile`,
    /// `PGPASSFILE`, `~/.pgpass`). With several endpoints, the first one that has a line in the file counts. The file
    /// is read at each call, so that the next connection finds a new password.
    ///
    /// # Errors
    /// [`Error::File`] and [`Error::FileExposed`] when `passfile` names a file that cannot be read or that others may
    /// read; a default file of that kind is passed over with a warning, as libpq does.
    pub fn password(&self) -> Result<Option<Password>, Error> {
        password::find(self, &self.settings.endpoints, self.database(), &variable)
    }

    /// The password for one endpoint. `database` is the name to look for in the password file's database column.
    pub(crate) fn password_for(&self, endpoint: &Endpoint, database: &str) -> Result<Option<Password>, Error> {
        password::find(self, std::slice::from_ref(endpoint), database, &variable)
    }

    /// `sslmode`.
    #[must_use]
    pub fn ssl_mode(&self) -> SslMode {
        self.settings.ssl_mode
    }

    /// `sslnegotiation`.
    #[must_use]
    pub fn ssl_negotiation(&self) -> SslNegotiation {
        self.settings.ssl_negotiation
    }

    /// `sslrootcert`. Without it `~/.postgresql/root.crt` is used, if it exists.
    #[must_use]
    pub fn ssl_root_certificates(&self) -> Option<&RootCertificates> {
        self.settings.ssl_root_certificates.as_ref()
    }

    /// `sslcert`: the client's certificate chain, PEM. Without it `~/.postgresql/postgresql.crt` is used, if it exists.
    #[must_use]
    pub fn ssl_certificate(&self) -> Option<&Path> {
        self.values.get("sslcert").map(Path::new)
    }

    /// `sslkey`: the client's private key. Without it `~/.postgresql/postgresql.key` is used.
    #[must_use]
    pub fn ssl_key(&self) -> Option<&Path> {
        self.values.get("sslkey").map(Path::new)
    }

    /// `channel_binding`.
    #[must_use]
    pub fn channel_binding(&self) -> ChannelBinding {
        self.settings.channel_binding
    }

    pub(crate) fn ssl_client_certificate(&self) -> ClientCertificate {
        self.settings.ssl_client_certificate
    }

    pub(crate) fn ssl_versions(&self) -> SslVersions {
        self.settings.ssl_versions
    }

    /// `sslsni`: whether the client sends the host's name to the server, which happens before there is encryption.
    pub(crate) fn tells_host_name(&self) -> bool {
        self.values.get("sslsni").is_none_or(|text| text.starts_with('1'))
    }

    /// The path of a file in `~/.postgresql`, where libpq looks when no keyword names a file.
    pub(crate) fn default_file(&self, name: &str) -> Option<PathBuf> {
        self.home.as_ref().map(|home| home.join(".postgresql").join(name))
    }

    fn passfile(&self) -> Option<&Path> {
        self.values.get("passfile").map(Path::new)
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

impl FromStr for Dsn {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Dsn::parse(text, &Surroundings::new(&variable, Account::own()))
    }
}

impl<'de> Deserialize<'de> for Dsn {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?
            .parse()
            .map_err(serde::de::Error::custom)
    }
}

impl fmt::Display for Dsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "user={}{}", keywords::quote(&self.user), self.values.shown())
    }
}

#[cfg(test)]
mod tests;
