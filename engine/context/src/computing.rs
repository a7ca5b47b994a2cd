//! What decides the result of a statement besides rows and schema: the database's locale, and the server's defaults.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use synapse_wal_client::Dsn;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::outline::Database;
use crate::sql;

/// The settings that change what a statement stores or returns. Any role may set them.
const SETTINGS: [&str; 21] = [
    "array_nulls",
    "backslash_quote",
    "bytea_output",
    "datestyle",
    "default_text_search_config",
    "default_transaction_isolation",
    "extra_float_digits",
    "gin_fuzzy_search_limit",
    "intervalstyle",
    "lc_monetary",
    "lc_numeric",
    "lc_time",
    "quote_all_identifiers",
    "row_security",
    "search_path",
    "standard_conforming_strings",
    "timezone",
    "timezone_abbreviations",
    "transform_null_equals",
    "xmlbinary",
    "xmloption",
];
/// It runs with the database's search path, so it names no function and no operator.
const READ: &str = "SELECT name, setting, source FROM pg_catalog.pg_settings";
/// No default may end or hold up that reading.
const PATIENT: &str = " -c statement_timeout=0 -c idle_session_timeout=0 -c default_transaction_deferrable=off";

/// How one server computes. It travels and is stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Computing {
    /// Its database.
    pub database: Database,
    /// A setting is missing if the daemon's role or connection string hides its default.
    settings: BTreeMap<String, Setting>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Setting {
    value: String,
    /// Otherwise `ALTER DATABASE` or `ALTER ROLE ALL` has set it, and those reach all cells by themselves.
    is_of_server: bool,
}

impl Computing {
    /// Asks the server.
    pub fn read(dsn: &Dsn) -> BoxFuture<'_, Result<Computing, Error>> {
        Box::pin(async move {
            // The daemon's other sessions override most of these settings.
            let sql::Server { mut config, tls } = sql::Server::of(dsn)?;
            config.options([config.get_options().unwrap_or_default(), PATIENT].concat());
            let (client, connection) = config.application_name("synapsed defaults").connect(tls).await?;
            // Its error is also that of the query.
            tokio::spawn(connection);
            let mut settings = BTreeMap::new();
            for row in client.query_typed(READ, &[]).await? {
                let (name, source) = (row.try_get::<_, &str>(0)?.to_lowercase(), row.try_get::<_, &str>(2)?);
                if SETTINGS.contains(&&*name) && !["user", "database user", "client", "session"].contains(&source) {
                    let (value, is_of_server) = (row.try_get(1)?, !["database", "global"].contains(&source));
                    settings.insert(name, Setting { value, is_of_server });
                }
            }
            client.batch_execute("SET search_path = pg_catalog, pg_temp").await?;
            let database = Database::read(&client, dsn.database()).await?;
            let database = database.ok_or_else(|| Error::TryAgain("its database has another name now".to_owned()))?;
            Ok(Computing { database, settings })
        })
    }

    /// How the two databases compare or store texts otherwise. No setting makes up for that. `here` and `there` say where
    /// they are, like `on n1`.
    pub fn other_locale(&self, other: &Computing, [here, there]: [&str; 2]) -> Option<String> {
        let [ours, theirs] = [self, other].map(|it| [it.database.collation(), it.database.encoding.clone()]);
        let pairs = ["collation", "encoding"].into_iter().zip(ours.iter().zip(&theirs));
        let differing = pairs.filter(|(_, (ours, theirs))| ours != theirs);
        listed(differing.map(|(what, (ours, theirs))| format!("the {what} is {ours} {here} and {theirs} {there}")))
    }

    /// The same for the settings.
    pub fn other_settings(&self, other: &Computing, [here, there]: [&str; 2]) -> Option<String> {
        let say = |(name, ours, theirs): (&str, &Setting, &Setting)| {
            format!("{name} is '{}' {here} and '{}' {there}", ours.value, theirs.value)
        };
        listed(self.differing(other).map(say))
    }

    /// The values that a connection to this server needs to compute as one to `main`.
    pub fn defaults_from(&self, main: &Computing) -> Vec<(String, String)> {
        let differing = self.differing(main);
        let of_servers = differing.filter(|(_, ours, theirs)| ours.is_of_server && theirs.is_of_server);
        Vec::from_iter(of_servers.map(|(name, _, theirs)| (name.to_owned(), theirs.value.clone())))
    }

    fn differing<'a>(&'a self, other: &'a Computing) -> impl Iterator<Item = (&'a str, &'a Setting, &'a Setting)> {
        self.settings.iter().filter_map(|(name, ours)| {
            let theirs = other.settings.get(name)?;
            (meaning(name, &ours.value) != meaning(name, &theirs.value)).then_some((name.as_str(), ours, theirs))
        })
    }
}

/// Why the server does not take this value, if so. It may lack a locale or a time zone.
pub fn refusal<'a>(dsn: &'a Dsn, name: &'a str, value: &'a str) -> BoxFuture<'a, Result<Option<String>, Error>> {
    Box::pin(async move {
        let (client, parameters) = (
            sql::open(dsn, "defaults").await?,
            [(&name as _, Type::TEXT), (&value as _, Type::TEXT)],
        );
        let set = client.query_typed("SELECT set_config($1, $2, true)", &parameters).await;
        match set {
            Ok(_) => Ok(None),
            Err(error) if error.code().is_some_and(|it| it.code().starts_with("22")) => {
                Ok(Some(Error::from(error).to_string()))
            }
            Err(error) => Err(error.into()),
        }
    })
}

/// Machines spell the same time zone or locale in several ways.
fn meaning<'a>(name: &str, value: &'a str) -> &'a str {
    if name == "timezone" {
        let zone = value.trim_start_matches("Etc/");
        let is_utc = ["UTC", "UCT", "GMT", "Universal", "Zulu"].contains(&zone);
        return if is_utc { "UTC" } else { value };
    }
    match value.split('.').next().filter(|_| name.starts_with("lc_")) {
        Some("POSIX") => "C",
        language => language.unwrap_or(value),
    }
}

fn listed(parts: impl Iterator<Item = String>) -> Option<String> {
    Some(Vec::from_iter(parts).join(", ")).filter(|it| !it.is_empty())
}
