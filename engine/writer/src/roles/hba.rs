//! Applies the server's `pg_hba.conf` to the clients of endpoints, whose addresses the server never sees.

mod agreed;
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

use crate::error::Error;
use crate::local::Local;
use agreed::Agreed;
pub(crate) use agreed::agreed_text;
pub use agreed::restore_hba;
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
    agreed: agreed::Cache,
    report: Mutex<HbaReport>,
}

impl Hba {
    pub(crate) fn report(&self) -> HbaReport {
        self.report.lock().expect(UNPOISONED).clone()
    }

    pub(crate) async fn watch(&self, local: &Local) {
        let mut failures = Failures::to("read pg_hba.conf").if_lasting();
        loop {
            failures.note(self.share(local).await);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// A reload counts at once, because each login asks for it.
    pub(crate) async fn admit(&self, local: &Local, applicant: Applicant, address: IpAddr) -> Result<Admission, Error> {
        let loaded = self.current(local).await?;
        if let Some(agreed) = self.instead_of(local, &loaded) {
            return verdict::of(local, (&agreed.rules, agreed.by), applicant, address).await;
        }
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
        verdict::of(local, (rules, local.shared.me.node), applicant, address).await
    }

    /// The cell's rules, if they count in place of this server's. Endpoints are told which do.
    fn instead_of(&self, local: &Local, loaded: &Loaded) -> Option<Arc<Agreed>> {
        let agreed = self.agreed.get(local).filter(|agreed| agreed.overrules(loaded));
        *self.report.lock().expect(UNPOISONED) = match &agreed {
            Some(agreed) => agreed.report(),
            None => HbaReport {
                digest: loaded.digest(),
                is_local_only: loaded.is_local_only,
                trouble: loaded.trouble.clone(),
            },
        };
        agreed
    }

    /// Makes the writer's rules those of the cell, unless they are older.
    async fn share(&self, local: &Local) -> Result<(), Error> {
        if local.gates.writer().is_some() {
            self.agreed.put_restored(local).await?;
        }
        let loaded = self.current(local).await?;
        let is_new = self.agreed.get(local).map(|agreed| agreed.digest) != loaded.digest();
        let counts = self.instead_of(local, &loaded).is_none() && local.gates.writer().is_some();
        match loaded.rules.as_ref().filter(|_| counts && is_new) {
            Some(rules) => agreed::put(local, rules, loaded.is_local_only).await,
            None => Ok(()),
        }
    }

    async fn current(&self, local: &Local) -> Result<Arc<Loaded>, Error> {
        let session = local.session().await?;
        let load = Load::read(&session).await?;
        let mut known = self.loaded.lock().await;
        let agreed = self.agreed.get(local).map(|agreed| agreed.digest);
        let is_noted = |it: &Loaded| it.follows == agreed || agreed.is_none() || it.digest() != agreed;
        if let Some(loaded) = known.as_ref().filter(|it| it.load == load && is_noted(it)) {
            return Ok(Arc::clone(loaded));
        }
        // Another login may have seen a later one meanwhile.
        let load = Load::read(&session).await?;
        let last = known.as_deref().cloned().or_else(|| kept(local));
        let (before, follows) = (
            last.as_ref().map(Loaded::digest),
            last.as_ref().and_then(|it| it.follows),
        );
        let read = match last.filter(|it| it.load.lasts_until(load)) {
            Some(last) => Ok(Loaded { load, ..last }),
            None => Loaded::read(&session, &local.shared.schema.key, load, known.as_deref()).await,
        };
        let loaded = match read {
            Ok(mut loaded) => {
                let is_changed_on_writer =
                    before.is_some_and(|it| it != loaded.digest()) && local.gates.writer().is_some();
                let has_had_them = agreed.is_some() && [before, Some(loaded.digest())].contains(&Some(agreed));
                loaded.follows = if is_changed_on_writer || has_had_them {
                    agreed
                } else {
                    follows
                };
                let loaded = Arc::clone(known.insert(Arc::new(loaded)));
                keep(local, &loaded).await?;
                loaded
            }
            // These pass without a reload, so they are not kept.
            Err(error) => Arc::new(Loaded {
                load,
                rules: None,
                follows,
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
