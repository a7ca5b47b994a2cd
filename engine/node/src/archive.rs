//! Archives the server's WAL, if the configuration names an archive. Nothing else waits for this.

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use synapse_backup_archive::{Archive, Compression, Progress, Receiving, Slot, receive};
use synapse_backup_store::{KeyFile, Options, Store};
use synapse_engine_context::config::ArchiveSection;
use synapse_engine_context::error::Error;
use synapse_wal_retry::Schedule;
use synapse_wal_types::Lsn;

use crate::backups::BackupStatus;
use crate::daemon::Daemon;
use crate::status::ToArchive;

/// The pause after an error that only an operator can remove.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How far the archive is, for `status` and metrics.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub(crate) struct Archived {
    pub(crate) store: String,
    pub(crate) slot: String,
    /// The end of what the store holds durably.
    pub(crate) durable_lsn: String,
    /// WAL of the server that the store does not hold yet.
    pub(crate) lag_bytes: u64,
    /// WAL that the server keeps for the slot; null if there is no slot yet, or the server cannot be asked.
    pub(crate) retained_bytes: Option<u64>,
    /// WAL received since the daemon's start.
    pub(crate) received_bytes: u64,
    /// The last whole segment; null until one was stored since the start.
    pub(crate) last_sealed: Option<String>,
    /// Gaps in the archived WAL: nothing can be restored across them.
    pub(crate) gaps: usize,
    /// Why archiving has stopped; null while it goes on.
    pub(crate) error: Option<String>,
    pub(crate) backup: BackupStatus,
}

/// Archives until the daemon ends.
pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    let shared = &daemon.shared;
    let Some(section) = &shared.config.archive else {
        return Ok(());
    };
    let mut schedule = Schedule::every(RETRY_DELAY).until(&shared.shutdown);
    while !shared.shutdown.is_cancelled() {
        if let Err(error) = archive(&daemon, section).await {
            tracing::error!(%error, "cannot archive WAL until an operator fixes the cause; the replication slot retains it meanwhile");
            daemon.archived.send_modify(|now| now.error = Some(error));
        }
        if !schedule.wait().await {
            break;
        }
    }
    Ok(())
}

/// Opens the store of the archive.
pub(crate) async fn store(section: &ArchiveSection) -> Result<Store, String> {
    let key = section.key_file.as_ref().map(|path| KeyFile::read(path)).transpose();
    let options = Options {
        key: key.map_err(|error| error.to_string())?,
        ..Options::default()
    };
    Store::open(&section.store, options)
        .await
        .map_err(|error| error.to_string())
}

/// Why the server that `dsn` names cannot archive into this store, if it cannot. The store has the same objects afterwards.
pub async fn store_misfit(section: &ArchiveSection, dsn: &synapse_wal_client::Dsn) -> Option<String> {
    let look = async {
        let store = store(section).await?;
        store.check().await.map_err(|error| error.to_string())?;
        let theirs = match Archive::open(store).await {
            Ok(archive) => archive.identity().system.0,
            Err(synapse_backup_archive::Error::NoArchive { .. }) => return Ok(()),
            Err(error) => return Err(error.with_causes()),
        };
        let ours = async {
            let sql = "SELECT system_identifier FROM pg_control_system()";
            Ok::<i64, Error>(
                synapse_engine_context::sql::open(dsn, "check")
                    .await?
                    .query_one(sql, &[])
                    .await?
                    .try_get(0)?,
            )
        };
        match ours.await.map_err(|error| error.to_string())?.cast_unsigned() == theirs {
            true => Ok(()),
            false => Err("it is the archive of another server; hint: give this one a new folder".to_owned()),
        }
    };
    let why: String = look.await.err()?;
    Some(format!("[archive] store {} cannot be used: {why}", section.store))
}

async fn archive(daemon: &Daemon, section: &ArchiveSection) -> Result<(), String> {
    let shared = &daemon.shared;
    let store = store(section).await?;
    let receiving = Receiving {
        upstreams: vec![shared.config.postgres.dsn.clone()],
        slot: Slot::Named(section.slot.clone()),
        tail: section.tail,
        compression: Compression { level: 3, jobs: 1 },
    };
    let stop = shared.shutdown.child_token();
    let received = receive(store, &receiving, &daemon.archived, stop).await;
    received.map_err(|error| error.with_causes())
}

/// The state of the archive as it is shown; `None` if nothing is archived.
pub(crate) fn archived(daemon: &Daemon) -> Option<Archived> {
    let section = daemon.shared.config.archive.as_ref()?;
    let now: Progress = daemon.archived.borrow().clone();
    let ToArchive { flushed, slot } = daemon.slot.archive();
    let end = flushed.max(now.server.map(|(end, _)| end));
    // A daemon that has not reached the store since its start knows only what the slot remembers.
    let durable = Some(now.durable).filter(|durable| *durable != Lsn::ZERO);
    let durable = durable.or(slot.as_ref().and_then(|slot| slot.restart_lsn));
    Some(Archived {
        store: section.store.to_string(),
        slot: section.slot.to_string(),
        durable_lsn: now.durable.to_string(),
        lag_bytes: end.zip(durable).map_or(0, |(end, durable)| end.bytes_since(durable)),
        retained_bytes: slot.and_then(|slot| slot.retained_bytes),
        received_bytes: now.bytes,
        last_sealed: now.sealed.map(|segment| segment.to_string()),
        gaps: daemon.backups.gaps().unwrap_or(now.gaps),
        error: now.error,
        backup: daemon.backups.status(),
    })
}
