//! The rules that the server has loaded. SQL shows only the files, so they are read after each reload, and kept.

use serde::{Deserialize, Serialize};
use tokio_postgres::types::Type;
use tokio_postgres::{Error, Row};

use super::rule::{Listed, Rule, Server};
use super::words::Files;

const LOAD: &str = "SELECT pg_backend_pid(), (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::int8, \
    (extract(epoch FROM pg_conf_load_time()) * 1000000)::int8";
const SERVER: &str = "SELECT current_setting('server_version_num')::int, \
    current_setting('ssl_crl_file') || current_setting('ssl_crl_dir') <> ''";
/// Whether no line of `{rules}` can let a client of another machine in.
pub(super) const IS_LOCAL_ONLY: &str = "SELECT NOT EXISTS (SELECT FROM {rules} \
    WHERE type IN ('host', 'hostssl', 'hostnossl', 'hostnogssenc') AND database <> '{replication}' \
      AND auth_method IN ('trust', 'scram-sha-256', 'md5', 'password', 'cert') \
      AND address !~ '^(127[.][0-9.]+|::1|localhost|samehost)$')";

/// When a session has last seen the server load its configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Load {
    process: i32,
    server_started: i64,
    at: i64,
}

impl Load {
    pub(super) async fn read(session: &tokio_postgres::Client) -> Result<Load, Error> {
        let row = session.query_typed_one(LOAD, &[]).await?;
        Ok(Load {
            process: row.try_get(0)?,
            server_started: row.try_get(1)?,
            at: row.try_get(2)?,
        })
    }

    /// Whether there was no reload from this one until `now`. A new session has the postmaster's time, which is the earlier.
    pub(super) fn lasts_until(self, now: Load) -> bool {
        self == now || self.process != now.process && self.server_started == now.server_started && now.at <= self.at
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Loaded {
    pub(super) load: Load,
    /// `None` if nobody can tell which are in force.
    pub(super) rules: Option<Vec<Rule>>,
    /// The digest of the cell's rules of which these are a copy, or a later version.
    #[serde(default)]
    pub(super) follows: Option<u64>,
    pub(super) is_local_only: bool,
    /// How the files differ from them, with a hint.
    pub(super) trouble: Option<String>,
}

impl Loaded {
    pub(super) fn digest(&self) -> Option<u64> {
        self.rules.as_ref().map(crate::digest::digest)
    }

    /// `before` is what the server had until this load.
    pub(super) async fn read(
        session: &tokio_postgres::Client,
        key: &[u8],
        load: Load,
        before: Option<&Loaded>,
    ) -> Result<Loaded, Error> {
        let is_local_only = IS_LOCAL_ONLY.replace("{rules}", "synapse.hba_rules()");
        let is_local_only = session.query_typed_one(&is_local_only, &[]).await?.try_get(0)?;
        let rows = session.query_typed("SELECT * FROM synapse.hba_rules()", &[]).await?;
        // Afterwards, so that a change in between shows in a file's time.
        let files = "SELECT * FROM synapse.hba_files($1) WHERE content IS NOT NULL";
        let (mut texts, mut is_newer) = (Files::new(), false);
        for row in session.query_typed(files, &[(&key, Type::BYTEA)]).await? {
            texts.insert(row.try_get(0)?, String::from_utf8_lossy(row.try_get(1)?).into_owned());
            is_newer |= row.try_get::<_, bool>(2)?;
        }
        let listed: Option<Vec<Listed>> = rows.iter().map(listed).collect::<Result<_, _>>()?;
        let (rules, is_local_only, trouble) = match listed.filter(|all| !all.is_empty()) {
            _ if is_newer => {
                let why = "has changed since the server loaded it; hint: run SELECT pg_reload_conf() there";
                (None, false, Some(why))
            }
            // The server has kept what it had.
            None => {
                let why = "has an error, so the server has not loaded it; hint: see pg_hba_file_rules there, correct the file, and reload";
                let rules = before.and_then(|it| it.rules.clone());
                (rules, before.is_some_and(|it| it.is_local_only), Some(why))
            }
            Some(listed) => {
                let row = session.query_typed_one(SERVER, &[]).await?;
                let server = Server {
                    version: row.try_get(0)?,
                    revokes_certificates: row.try_get(1)?,
                };
                let rules = listed.iter().filter_map(|it| Rule::of(it, &texts, server));
                (Some(rules.collect()), is_local_only, None)
            }
        };
        Ok(Loaded {
            load,
            rules,
            follows: None,
            is_local_only,
            trouble: trouble.map(str::to_owned),
        })
    }
}

/// `None` for a line with an error. One that the server loads despite its `error` has a type, like `hostssl` with `ssl = off`.
fn listed(row: &Row) -> Result<Option<Listed>, Error> {
    let Some(kind) = row.try_get("type")? else {
        return Ok(None);
    };
    Ok(Some(Listed {
        file: row.try_get("file")?,
        line: row.try_get::<_, i32>("line_number")?.unsigned_abs() as usize,
        kind,
        databases: row.try_get("database")?,
        roles: row.try_get("user_name")?,
        address: row.try_get("address")?,
        netmask: row.try_get("netmask")?,
        method: row.try_get("auth_method")?,
    }))
}
