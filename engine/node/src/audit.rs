//! What a daemon does for its audit log (decision 36). `http/access.rs` and the endpoint record their clients' acts themselves.

mod copy;
mod events;
mod heads;
mod questions;
mod schema;

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use synapse_engine_audit::{Act, Audit};
use synapse_engine_context::shared::Shared;
use synapse_engine_membership::{Malformed, Membership, Unanswered};
use synapse_wal_retry::{Failures, repeat};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

use crate::daemon::Daemon;
pub(crate) use questions::{ANSWER_TIMEOUT, Question};

/// How long a stop waits for the last entries.
const STOP_MAX: Duration = Duration::from_secs(1);

/// Why a log cannot be read, or kept complete.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuditError {
    #[error(transparent)]
    Log(#[from] synapse_engine_audit::Error),
    #[error(transparent)]
    Reader(#[from] tokio::task::JoinError),
    #[error(transparent)]
    Daemon(#[from] crate::Error),
    #[error(transparent)]
    Archive(#[from] crate::ArchiveError),
    #[error(transparent)]
    Unanswered(#[from] Unanswered),
    #[error("its answer cannot be read: {0}")]
    Answer(#[from] Malformed),
    #[error("it runs an older program")]
    UnknownQuestion,
}

/// A node's audit log, and what keeps it complete.
#[derive(Debug)]
pub(crate) struct Auditor {
    pub(crate) log: Audit,
    shared: Arc<Shared>,
    membership: Arc<Membership>,
    /// Held while rows of `synapse.unaudited` are taken, so that none is recorded twice.
    taking: Mutex<()>,
}

impl Auditor {
    pub(crate) fn new(log: Audit, shared: Arc<Shared>, membership: Arc<Membership>) -> Arc<Auditor> {
        let auditor = Arc::new(Auditor {
            log,
            shared,
            membership,
            taking: Mutex::default(),
        });
        auditor.membership.answered_by(&auditor);
        auditor
    }
}

/// Nothing else in the daemon waits for any of this.
pub(crate) async fn run(daemon: Arc<Daemon>) {
    let Auditor { log, shared, .. } = &*daemon.auditor;
    log.note(Act::of_cluster(
        "daemon.start",
        json!({ "version": env!("CARGO_PKG_VERSION") }),
    ));
    // These fail while the server, a majority or the disk is away, and `status` has its own words for each.
    let work = async {
        tokio::join!(
            events::watch(&daemon),
            async {
                sleep(schema::TAKE_INTERVAL).await;
                let failures = Failures::to("record schema changes in the audit log").if_lasting();
                repeat(failures, schema::TAKE_INTERVAL, || schema::take(&daemon.auditor)).await;
            },
            async {
                sleep(heads::SHARE_INTERVAL).await;
                let failures = Failures::to("share the head of the audit log").if_lasting();
                repeat(failures, heads::SHARE_INTERVAL, || heads::share(&daemon.auditor)).await;
            },
            copy::run(&daemon),
        )
    };
    shared.shutdown.run_until_cancelled(work).await;
    if !matches!(
        timeout(STOP_MAX, log.record(Act::of_cluster("daemon.stop", json!({})))).await,
        Ok(Ok(()))
    ) {
        tracing::warn!("the audit log may lack its last entries");
    }
}

/// Reads files beside the runtime.
async fn reading<T: Send + 'static>(
    log: &Audit,
    read: impl FnOnce(&std::path::Path) -> Result<T, synapse_engine_audit::Error> + Send + 'static,
) -> Result<T, AuditError> {
    let directory = log.directory().to_owned();
    Ok(tokio::task::spawn_blocking(move || read(&directory)).await??)
}
