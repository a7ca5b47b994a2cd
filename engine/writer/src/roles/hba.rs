//! Applies the server's `pg_hba.conf` to the clients of endpoints, whose addresses the server never sees.

mod loaded;
mod rule;
mod verdict;
mod words;

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_context::config::endpoint::EndpointSection;
use synapse_engine_context::files;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_setup::Finding;
use synapse_shard_control::{Admission, Applicant, HbaReport};
use synapse_wal_retry::Failures;
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::digest::digest;
use crate::error::Error;
use crate::local::Local;
use loaded::{IS_LOCAL_ONLY, Load, Loaded};

/// A reload fires no event, and the files may change again after it.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The last reading, for a daemon that starts while the files differ from what the server has loaded.
const KEPT: &str = "hba.json";
const SOURCE: &str = "SELECT CASE WHEN current_setting('is_superuser')::bool THEN 'pg_hba_file_rules' \
    WHEN has_function_privilege(p.oid, 'EXECUTE') THEN 'synapse.hba_rules()' END \
    FROM (SELECT) AS one LEFT JOIN (pg_proc p JOIN pg_namespace n ON n.oid = pronamespace) ON (nspname, proname) = ('synapse', 'hba_rules')";
const NO_RIGHT: &str = "cannot be read by the daemon; hint: run the script of `synapsed --admin-script` there";

#[derive(Debug, Default)]
pub(crate) struct Hba {
    loaded: tokio::sync::Mutex<Option<Arc<Loaded>>>,
    report: Mutex<HbaReport>,
}

impl Hba {
    pub(crate) fn report(&self) -> HbaReport {
        self.report.lock().expect(UNPOISONED).clone()
    }

    pub(crate) async fn watch(&self, local: &Local) {
        let mut failures = Failures::to("read pg_hba.conf").if_lasting();
        loop {
            failures.note(self.current(local).await);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A reload counts at once, because each login asks for it.
    pub(crate) async fn admit(&self, local: &Local, applicant: Applicant, address: IpAddr) -> Result<Admission, Error> {
        let loaded = self.current(local).await?;
        let Some(rules) = &loaded.rules else {
            let (node, trouble) = (local.shared.me.node, loaded.trouble.as_deref().unwrap_or_default());
            return Ok(Admission::Refused {
                why: "the endpoint cannot tell which rules of pg_hba.conf are in force".to_owned(),
                hint: format!(
                    "That file of {node} {}.",
                    trouble.replace("; hint:", ". To repair that,")
                ),
            });
        };
        verdict::of(local, rules, applicant, address).await
    }

    async fn current(&self, local: &Local) -> Result<Arc<Loaded>, Error> {
        let session = local.session().await?;
        let load = Load::read(&session).await?;
        let mut known = self.loaded.lock().await;
        if let Some(loaded) = known.as_ref().filter(|it| it.load == load) {
            return Ok(Arc::clone(loaded));
        }
        // Another login may have seen a later one meanwhile.
        let load = Load::read(&session).await?;
        let last = known.as_deref().cloned().or_else(|| kept(local));
        let read = match last.filter(|it| it.load.lasts_until(load)) {
            Some(last) => Ok(Loaded { load, ..last }),
            None => Loaded::read(&session, &local.shared.schema.key, load, known.as_deref()).await,
        };
        let loaded = match read {
            Ok(loaded) => {
                let loaded = Arc::clone(known.insert(Arc::new(loaded)));
                keep(local, &loaded).await?;
                loaded
            }
            // These pass without a reload, so they are not kept.
            Err(error) => Arc::new(Loaded {
                load,
                rules: None,
                is_local_only: false,
                trouble: Some(match error.as_db_error() {
                    Some(it) if *it.code() == SqlState::UNDEFINED_FUNCTION => NO_RIGHT.to_owned(),
                    Some(it) if it.code().code().starts_with("42") || it.code().code().starts_with("58") => {
                        format!("cannot be read: {}; hint: correct that there", it.message())
                    }
                    Some(_) | None => return Err(error.into()),
                }),
            }),
        };
        *self.report.lock().expect(UNPOISONED) = HbaReport {
            digest: loaded.rules.as_ref().map(digest),
            is_local_only: loaded.is_local_only,
            trouble: loaded.trouble.clone(),
        };
        Ok(loaded)
    }
}

fn kept(local: &Local) -> Option<Loaded> {
    files::read_json(&local.shared.config.node.data_dir.join(KEPT)).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot use {KEPT}; reading pg_hba.conf again");
        None
    })
}

/// A full disk refuses no login.
async fn keep(local: &Local, loaded: &Loaded) -> Result<(), Error> {
    let (directory, text) = (local.shared.config.node.data_dir.clone(), serde_json::to_vec(loaded));
    let write = move || files::replace(&directory, KEPT, 0o600, &text?);
    if let Err(error) = tokio::task::spawn_blocking(write).await.map_err(Error::Task)? {
        tracing::warn!(%error, "cannot write {KEPT}");
    }
    Ok(())
}

/// What in the `pg_hba.conf` of this session's server keeps the clients of this endpoint out.
///
/// # Errors
/// When the server does not answer.
pub async fn hba_finding(
    client: &Client,
    endpoint: &EndpointSection,
) -> Result<Option<Finding>, tokio_postgres::Error> {
    let Some(source) = client
        .query_typed_one(SOURCE, &[])
        .await?
        .try_get::<_, Option<&str>>(0)?
        .map(str::to_owned)
    else {
        return Ok(Some(Finding::unmet(format!(
            "the endpoint admits nobody, because pg_hba.conf {NO_RIGHT}"
        ))));
    };
    let is_local_only = IS_LOCAL_ONLY.replace("{rules}", &source);
    let is_local_only: bool = client.query_typed_one(&is_local_only, &[]).await?.try_get(0)?;
    Ok((is_local_only && endpoint.needs_remote_hba())
        .then(|| Finding::warning(format!("pg_hba.conf {}", HbaReport::LOCAL_ONLY))))
}
