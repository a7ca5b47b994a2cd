//! The nodes that `main` expects after a restore of all cells. Its command leaves a file, and its daemon lets them in.

use std::io::{ErrorKind, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::config::Config;
use synapse_engine_context::error::Error;
use synapse_engine_membership::{JoinToken, own_address};
use synapse_engine_transport::Keys;
use synapse_wal_retry::{Failures, Schedule, retry};

use crate::checks::compare_after_restore;
use crate::daemon::Daemon;
use crate::identity::issued;

/// Their commands only wait for this daemon.
const VALID: Duration = Duration::from_secs(24 * 3_600);
const RETRY_DELAY: Duration = Duration::from_millis(200);

fn file(config: &Config) -> PathBuf {
    config.node.data_dir.join("invited")
}

/// For a node that has begun a cluster. Returns a token that leads to it, and needs one of these secrets in place of its own.
///
/// # Errors
/// If the data directory cannot be used, or the node's address is not known.
pub fn invite(config: &Config, digests: &[String]) -> Result<JoinToken, Error> {
    let unknown = "the other cells cannot find this node; hint: name its address with --host";
    let address = own_address(config).ok_or_else(|| Error::Refused(unknown.to_owned()))?;
    let path = file(config);
    let written = std::fs::File::create(&path).and_then(|mut file| {
        file.write_all(digests.join("\n").as_bytes())?;
        file.sync_all()
    });
    written.map_err(Error::file("write", &path))?;
    let authorities = Vec::from_iter(Keys::load(None, issued(config))?.current().authorities());
    Ok(JoinToken::new(config.cluster.name.clone(), vec![address], &authorities))
}

pub(crate) async fn run(daemon: Arc<Daemon>) -> Result<(), Error> {
    let (shared, path) = (&daemon.shared, file(&daemon.shared.config));
    let digests = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        text => Vec::from_iter(text.map_err(Error::file("read", &path))?.lines().map(str::to_owned)),
    };
    let failures = Failures::to("let the other restored cells in").if_lasting();
    let invite = || async {
        let invited = Arc::clone(&daemon.membership).invite(digests.clone(), VALID).await;
        invited.map_err(|why| Error::Refused(why.to_string()))?;
        compare_after_restore(&daemon).await
    };
    let invited = retry(failures, Schedule::every(RETRY_DELAY), |_| true, invite);
    match shared.shutdown.run_until_cancelled(invited).await {
        Some(Ok(())) => std::fs::remove_file(&path).map_err(Error::file("remove", &path)),
        Some(Err(_)) | None => Ok(()),
    }
}
