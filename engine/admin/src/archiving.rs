//! Whether a cluster that is to be restored still runs. Its archives grow then.

use std::time::{Duration, SystemTime};

use synapse_backup_archive::Archive;
use synapse_backup_catalog::Object;
use synapse_backup_store::StoreUrl;
use synapse_bin_console::narrate;
use tokio::time::{Instant, sleep};

use crate::Archives;

/// A daemon stores something each 30 s, also if its server is idle.
const SILENCE: Duration = Duration::from_secs(35);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// An archive of the cluster that a node still writes to. It watches those with a recent write, for up to [`SILENCE`].
/// A rehearsal has another name than the cluster, and may run beside it.
pub(crate) async fn still_written(archives: &Archives) -> anyhow::Result<Option<StoreUrl>> {
    let all = archives.nameplates().await?;
    let is_rehearsal = |name: &String| all.iter().all(|it| it.outline.cluster != *name);
    if archives.cluster.as_ref().is_some_and(is_rehearsal) {
        return Ok(None);
    }
    let (mut watched, mut left) = (Vec::new(), Duration::ZERO);
    for nameplate in all.iter().map(Some).chain(all.is_empty().then_some(None)) {
        // Nobody writes to the folder of an old node that an operator has deleted.
        let Ok((archive, _)) = archives.archive(nameplate).await else {
            continue;
        };
        let last = last_write(&archive).await?;
        if let Some(rest) = SILENCE.checked_sub(last.elapsed().unwrap_or_default()) {
            left = left.max(rest);
            watched.push((archive, last));
        }
    }
    if !watched.is_empty() {
        let seconds = left.as_secs() + 1;
        narrate(&format!(
            "the cluster has archived just now; waiting up to {seconds} s to see whether it still does"
        ));
    }
    let until = Instant::now() + left;
    while Instant::now() < until {
        sleep(POLL_INTERVAL).await;
        for (archive, last) in &watched {
            if last_write(archive).await? > *last {
                return Ok(Some(archive.store().url().clone()));
            }
        }
    }
    Ok(None)
}

async fn last_write(archive: &Archive) -> anyhow::Result<SystemTime> {
    let all = archive.store().list(Object::WAL_FOLDER).await?;
    Ok(all.iter().map(|it| it.modified).max().unwrap_or(SystemTime::UNIX_EPOCH))
}
