//! Archives the server's WAL, if the configuration names an archive. Nothing else waits for this.

mod error;

use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Serialize;
use synapse_backup_archive::{Archive, Compression, Progress, Receiving, Slot, receive};
use synapse_backup_store::{KeyFile, Options, Store};
use synapse_engine_context::config::ArchiveSection;
use synapse_engine_context::error::Error;
use synapse_engine_context::sql;
use synapse_wal_client::Dsn;
use synapse_wal_retry::Schedule;
use synapse_wal_types::Lsn;

use crate::backups::BackupStatus;
use crate::daemon::Daemon;
use crate::status::ToArchive;
pub use error::ArchiveError;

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
    let mut logged = None;
    while !shared.shutdown.is_cancelled() {
        if let Err(error) = archive(&daemon, section).await {
            // The same cause is news again once WAL has been stored meanwhile.
            let failure = Some((error.to_string(), daemon.archived.borrow().durable));
            if std::mem::replace(&mut logged, failure) != logged {
                tracing::error!(%error, "cannot archive WAL until an operator fixes the cause; the replication slot retains it meanwhile");
            }
            daemon.archived.send_modify(|now| now.error = Some(error.to_string()));
        }
        if !schedule.wait().await {
            break;
        }
    }
    Ok(())
}

/// Opens the store of the archive.
pub(crate) async fn store(section: &ArchiveSection) -> Result<Store, ArchiveError> {
    let options = Options {
        key: section.key_file.as_ref().map(|path| KeyFile::read(path)).transpose()?,
        ..Options::default()
    };
    Ok(Store::open(&section.store, options).await?)
}

/// Why the server that `dsn` names cannot archive into this store, if it cannot. The store has the same objects afterwards.
pub async fn store_misfit(section: &ArchiveSection, dsn: &Dsn) -> Option<String> {
    let look = async {
        let store = store(section).await?;
        store.check().await?;
        match Archive::open(store).await {
            Ok(archive) if archive.identity().system.0 == system_identifier(dsn).await? => Ok(()),
            Ok(_) => Err(ArchiveError::OtherServer),
            Err(synapse_backup_archive::Error::NoArchive { .. }) => Ok(()),
            Err(error) => Err(error.into()),
        }
    };
    let why = look.await.err()?;
    Some(format!("[archive] store {} cannot be used: {why}", section.store))
}

async fn system_identifier(dsn: &Dsn) -> Result<u64, Error> {
    let client = sql::open(dsn, "check").await?;
    let row = client.query_one("SELECT system_identifier FROM pg_control_system()", &[]);
    Ok(row.await?.try_get::<_, i64>(0)?.cast_unsigned())
}

async fn archive(daemon: &Daemon, section: &ArchiveSection) -> Result<(), ArchiveError> {
    let shared = &daemon.shared;
    let store = store(section).await?;
    let receiving = Receiving {
        upstreams: vec![shared.config.postgres.dsn.clone()],
        slot: Slot::Named(section.slot.clone()),
        tail: section.tail,
        compression: Compression { level: 3, jobs: 1 },
    };
    let stop = shared.shutdown.child_token();
    Ok(receive(store, &receiving, &daemon.archived, stop).await?)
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
