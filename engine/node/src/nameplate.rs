//! What a node leaves beside its archive, so that a cluster comes back from the archives alone (decision 35).

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use synapse_backup_store::{Error as StoreError, Store};
use synapse_engine_context::clock::now;
use synapse_engine_context::config::ArchiveSection;
use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::outline::Outline;
use synapse_engine_context::sql;
use synapse_wal_retry::Failures;
use tokio::time::sleep;

use crate::archive::{self, ArchiveError};
use crate::daemon::Daemon;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Older terms are forgotten.
const TERMS_MAX: usize = 10_000;

/// The object `nodes/FOLDER.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Nameplate {
    /// Where the archive is, below the store that has this object. Empty for that store itself.
    pub folder: String,
    /// The node's cell.
    pub cell: String,
    /// Its settings.
    pub outline: Outline,
    /// When it has begun to archive, in microseconds since 1970.
    pub began: i64,
    /// The same for each time that it has become the writer.
    pub terms: Vec<i64>,
    /// The lines of `pg_hba.conf` that the cell's endpoints apply. The file in a backup may lack some.
    #[serde(default)]
    pub hba: Option<String>,
}

/// The store that the nodes share, and a node's folder in it, which is its name, a dash and a number.
#[must_use]
pub fn folder_of(store: &str, node: &str) -> Option<(String, String)> {
    let (path, query) = store.split_at(store.find('?').unwrap_or(store.len()));
    let (shared, folder) = path.trim_end_matches('/').rsplit_once('/')?;
    let number = folder.strip_prefix(node)?.strip_prefix('-')?;
    number.parse::<u64>().ok()?;
    Some((format!("{shared}{query}"), folder.to_owned()))
}

impl Nameplate {
    const FOLDER: &str = "nodes/";

    /// All that a store has.
    ///
    /// # Errors
    /// If it fails, or one is damaged.
    pub async fn all(store: &Store) -> Result<Vec<Nameplate>, ArchiveError> {
        let mut all = Vec::new();
        for entry in store.list(Self::FOLDER).await? {
            all.extend(Self::read(store, &entry.path).await?);
        }
        Ok(all)
    }

    async fn read(store: &Store, path: &str) -> Result<Option<Nameplate>, ArchiveError> {
        match store.get(path).await {
            Ok(text) => serde_json::from_slice(&text).map_err(|error| ArchiveError::Nameplate(path.to_owned(), error)),
            Err(StoreError::NotFound { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}

/// Writes it at each start, and whenever this node has become the writer or the cell has other rules for logins.
pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    let Some(section) = &daemon.shared.config.archive else {
        return Ok(());
    };
    let keep = async {
        let (mut was_writer, mut terms, mut is_due) = (false, Vec::new(), true);
        let mut hba = None;
        let mut failures = Failures::to("note this node beside its archive");
        loop {
            let is_writer = daemon.writer.is_writer();
            terms.extend((is_writer && !was_writer).then(|| now().unix_micros()));
            was_writer = is_writer;
            is_due |= std::mem::replace(&mut hba, daemon.writer.agreed_hba()) != hba;
            // A store that is not this server's takes no WAL either.
            let archives = daemon.archived.borrow().bytes > 0;
            if archives && (is_due || !terms.is_empty()) {
                match failures.note(write(&daemon, section, &terms).await) {
                    Some(()) => (terms, is_due) = (Vec::new(), false),
                    None => sleep(RETRY_DELAY).await,
                }
            }
            next_tick(POLL_INTERVAL).await;
        }
    };
    daemon.shared.shutdown.run_until_cancelled(keep).await.unwrap_or(Ok(()))
}

async fn write(daemon: &Daemon, section: &ArchiveSection, new_terms: &[i64]) -> Result<(), ArchiveError> {
    let (shared, own) = (&daemon.shared, section.store.to_string());
    let (url, folder) = folder_of(&own, shared.me.node.as_str()).unwrap_or((own, String::new()));
    let store = url.parse()?;
    let section = ArchiveSection {
        store,
        ..section.clone()
    };
    let store = archive::store(&section).await?;
    let path = format!(
        "{}{}.json",
        Nameplate::FOLDER,
        if folder.is_empty() { "own" } else { &folder }
    );
    let before = Nameplate::read(&store, &path).await?;
    let hba = daemon.writer.agreed_hba().or_else(|| before.as_ref()?.hba.clone());
    let (began, mut terms) = before.map_or((now().unix_micros(), Vec::new()), |it| (it.began, it.terms));
    terms.extend(new_terms);
    terms.drain(..terms.len().saturating_sub(TERMS_MAX));
    let nameplate = Nameplate {
        outline: Outline::of(&shared.config, &sql::connect(shared, "backup").await?).await?,
        cell: shared.cell().to_string(),
        folder,
        began,
        terms,
        hba,
    };
    let text = serde_json::to_vec(&nameplate).expect("plain data");
    Ok(store.replace(&path, text.into()).await?)
}
