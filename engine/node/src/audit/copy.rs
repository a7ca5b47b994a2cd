//! Copies new entries into the archive. No object is written twice, so a later change of the files does not reach it.

use std::time::Duration;

use synapse_engine_audit::{Audit, Head, Lines};
use synapse_engine_context::config::ArchiveSection;
use synapse_engine_context::error::Error;
use synapse_wal_retry::{Failures, repeat};
use tokio::time::sleep;

use super::{AuditError, reading};
use crate::archive::{self, ArchiveError};
use crate::daemon::Daemon;

const COPY_INTERVAL: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// It has the last entry that was copied. Without it all are copied again.
const COPIED: &str = "archived.json";

pub(super) async fn run(daemon: &Daemon) {
    let Some(section) = &daemon.shared.config.archive else {
        return;
    };
    // A store that is not this server's takes no WAL either.
    while daemon.archived.borrow().bytes == 0 {
        sleep(POLL_INTERVAL).await;
    }
    let failures = Failures::to("copy the audit log into the archive");
    repeat(failures, COPY_INTERVAL, || copy(&daemon.auditor.log, section)).await;
}

async fn copy(log: &Audit, section: &ArchiveSection) -> Result<(), AuditError> {
    let (file, until) = (log.directory().join(COPIED), log.head().number);
    let copied = tokio::fs::read(&file).await.ok();
    let copied = copied.and_then(|it| serde_json::from_slice::<Head>(&it).ok());
    let mut after = copied.map(|it| it.number).filter(|it| *it <= until).unwrap_or(0);
    while after < until
        && let Some(Lines { text, last }) = reading(log, move |it| Lines::between(it, after, until)).await?
    {
        let time = last.time.replace([':', '-'], "");
        let store = archive::store(section).await?;
        let path = format!("audit/{time}-{}.jsonl", last.number);
        // One that exists was copied just before a kill.
        let created = store.create(&path, text.into()).await;
        created.map(drop).map_err(ArchiveError::from)?;
        after = last.number;
        let head = Head {
            number: last.number,
            hash: last.hash,
        };
        let noted = tokio::fs::write(&file, serde_json::to_vec(&head).expect("plain data")).await;
        noted.map_err(Error::file("write", &file))?;
    }
    Ok(())
}
