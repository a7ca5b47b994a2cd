//! Takes base backups into the node's archive: when asked, and by the schedule of `[archive]`. One runs at a time.

mod ledger;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use schemars::JsonSchema;
use serde::Serialize;
use synapse_backup_archive::{Archive, Progress as Received};
use synapse_backup_base::{Kind, Options};
use synapse_backup_restore::{Unneeded, Window, windows};
use synapse_engine_context::config::ArchiveSection;
use synapse_engine_context::error::Error;
use synapse_engine_context::server::Phase;
use synapse_engine_context::state::Join;
use synapse_wal_types::PgTimestamp;
use tokio::time::Instant;

use crate::archive::{self, ArchiveError};
use crate::daemon::Daemon;
pub(crate) use ledger::{BackupStatus, Backups, Job};

/// How often a directory and a bucket are listed: others take backups too, and files get lost. A bucket charges for it.
const LIST_INTERVAL: (Duration, Duration) = (Duration::from_secs(60), Duration::from_secs(10 * 60));
/// A large archive is listed less often: the pause is at least so many times as long as the listing.
const LIST_REST: u32 = 100;
/// How often the schedule is checked.
const TICK: Duration = Duration::from_secs(1);
/// How long a backup waits for WAL while the receiver makes no progress.
const WAL_TIMEOUT: Duration = Duration::from_secs(60);

/// A backup in the archive.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Backup {
    backup: String,
    /// The backup that it builds on; null for a full one.
    parent: Option<String>,
    /// The size of the restored files.
    bytes: u64,
    /// The first moment that it restores.
    from: String,
    /// The last moment that it restores; null if files or WAL of it are missing.
    until: Option<String>,
    /// Why it is kept for good, if it is.
    kept: Option<String>,
}

/// Takes backups until the daemon ends. The next backup resumes one that is interrupted by that.
pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    if let Some(section) = daemon.shared.config.archive.clone() {
        on_own_thread(async move || {
            daemon
                .shared
                .shutdown
                .run_until_cancelled(serve(&daemon, &section))
                .await
        })
        .await;
    }
    Ok(())
}

/// Runs work apart from the threads that serve the links: the manifests of a large database take seconds to read.
pub(crate) async fn on_own_thread<T: Send + 'static>(work: impl AsyncFnOnce() -> T + Send + 'static) -> T {
    let done = tokio::task::spawn_blocking(|| tokio::runtime::Handle::current().block_on(work()));
    done.await.expect("work on backups does not panic")
}

async fn serve(daemon: &Daemon, section: &ArchiveSection) {
    let backups = &daemon.backups;
    let every = section.store.directory().map_or(LIST_INTERVAL.1, |_| LIST_INTERVAL.0);
    let (mut list_at, mut gaps_before) = (Instant::now(), 0);
    loop {
        // The receiver makes the archive.
        let Received { upstream, gaps, .. } = daemon.archived.borrow().clone();
        let (receives, began) = (upstream.is_some(), Instant::now());
        if receives && (began >= list_at || gaps != gaps_before) {
            if let Err(error) = list(daemon, section).await {
                tracing::warn!(%error, "cannot list the backups; retrying later");
                backups.unlisted(error.to_string());
            }
            (list_at, gaps_before) = (began + every.max(LIST_REST * began.elapsed()), gaps);
        }
        if let (Some(every), Phase::Streaming, true) = (section.backup_every, daemon.shared.server.phase(), receives) {
            backups.begin_if_due(every, SystemTime::now());
        }
        if let Some(kind) = backups.wanted(TICK).await {
            let error = take(daemon, section, kind).await.err();
            if let Some(error) = &error {
                tracing::error!(%error, "a base backup failed");
            }
            backups.end(error.as_ref().map(ToString::to_string), SystemTime::now());
        }
    }
}

async fn take(daemon: &Daemon, section: &ArchiveSection, kind: Kind) -> Result<(), ArchiveError> {
    let backups = &daemon.backups;
    until_received(daemon, |now| now.upstream.is_some()).await?;
    // Its tables are not whole, and such a backup could replace good ones.
    if !matches!(daemon.shared.state().join, Join::Joined { .. } | Join::New { .. }) {
        return Err(ArchiveError::BeingCopied);
    }
    let archive = open(section).await?;
    // The backup that it would build on may be the damaged one.
    let options = Options {
        kind: if daemon.checks.has_trial_failed() {
            Kind::Full
        } else {
            kind
        },
        configuration: "SELECT * FROM synapse.configuration_files()",
        ..Options::default()
    };
    let progress = |now| backups.advance(now);
    let report = synapse_backup_base::take(&archive, &daemon.shared.config.postgres.dsn, &options, &progress).await?;
    let id = report.id.to_string();
    backups.stored(id.clone());
    until_received(daemon, |now| now.durable >= report.stop).await?;
    let listed = list(daemon, section).await?;
    if !listed
        .iter()
        .any(|listed| listed.backup == id && listed.until.is_some())
    {
        return Err(ArchiveError::LacksWal(id));
    }
    // Older backups stay then: they may have the page undamaged.
    if let Some(page) = report.damaged.first() {
        let (pages, first) = (report.damaged.len(), format!("page {} of {}", page.page, page.path));
        return Err(ArchiveError::Checksums { id, pages, first });
    }
    tracing::info!(
        backup = id,
        read_bytes = report.read,
        stored_bytes = report.stored,
        "took a base backup"
    );
    if section.keep_window.is_some() {
        let failed = |error| ArchiveError::NotPruned(id.clone(), Box::new(error));
        let unneeded = Unneeded::find(&archive, Unneeded::KEEP_BACKUPS, section.keep_window)
            .await
            .map_err(failed)?;
        unneeded.delete(&archive).await.map_err(failed)?;
        tracing::info!(
            backups = unneeded.backups,
            objects = unneeded.objects.len(),
            "pruned the archive"
        );
    }
    Ok(())
}

/// Waits for the receiver of WAL, as long as it makes progress.
pub(crate) async fn until_received(daemon: &Daemon, enough: impl Fn(&Received) -> bool) -> Result<(), ArchiveError> {
    let mut received = daemon.archived.subscribe();
    loop {
        let before = received.borrow().durable;
        if tokio::time::timeout(WAL_TIMEOUT, received.wait_for(&enough))
            .await
            .is_ok()
        {
            return Ok(());
        }
        let now = received.borrow();
        if now.durable == before {
            return Err(ArchiveError::NotArchiving(now.error.clone()));
        }
    }
}

/// Lists the backups, the oldest first, and notes the newest one that restores the present.
pub(crate) async fn list(daemon: &Daemon, section: &ArchiveSection) -> Result<Vec<Backup>, ArchiveError> {
    let _listing = daemon.backups.listing.lock().await;
    let windows = windows(&open(section).await?).await?;
    let usable = windows.iter().filter(|window| window.until.is_some() && window.lives);
    // WAL is pruned behind a backup that is kept for good. The receiver counts that as a gap, and a window does not.
    let gaps: BTreeSet<_> = usable.clone().filter_map(|window| Some(window.gap?.start)).collect();
    let newest = usable
        .filter(|window| window.gap.is_none())
        .map(|window| time(window.from))
        .max();
    daemon
        .backups
        .listed(newest, (!windows.is_empty()).then_some(gaps.len()));
    let moment = |at| humantime::format_rfc3339_micros(time(at)).to_string();
    let shown = |window: Window| Backup {
        backup: window.backup.to_string(),
        parent: window.parent.map(|parent| parent.to_string()),
        bytes: window.bytes,
        from: moment(window.from),
        until: window.until.map(moment),
        kept: window.kept,
    };
    Ok(windows.into_iter().map(shown).collect())
}

pub(crate) async fn open(section: &ArchiveSection) -> Result<Archive, ArchiveError> {
    Ok(Archive::open(archive::store(section).await?).await?)
}

fn time(at: PgTimestamp) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(u64::try_from(at.unix_micros()).unwrap_or(0))
}
