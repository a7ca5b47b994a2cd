//! Receives WAL over physical replication while the server writes it. Each record is checked, and WAL is acknowledged
//! only when the store holds it durably.

mod intake;
mod origin;
mod session;

use std::time::Duration;

use synapse_backup_catalog::Object;
use synapse_backup_store::Store;
use synapse_wal_client::{Dsn, ErrorClass};
use synapse_wal_retry::{Failures, Schedule};
use synapse_wal_types::{Lsn, PgTimestamp, SlotName, TimelineId};
use synapse_wal_xlog::SegmentName;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{Archive, Compression, Error, Result};
use origin::Removed;

/// How many sessions in a row may end with damaged WAL, while the archive does not grow, before an operator must look.
const DAMAGED_MAX: u32 = 3;
/// `undefined_file`: the server has removed a segment (`XLogSegmentOpen`, `replication/walsender.c`).
const REMOVED: &str = "58P01";
/// The server's function that reports a segment which was removed while it was read, with any SQLSTATE
/// (`access/transam/xlog.c`).
const REMOVED_MEANWHILE: &str = "CheckXLogRemoved";
/// `object_not_in_prerequisite_state`.
const NOT_IN_STATE: &str = "55000";
/// `internal_error`.
const INTERNAL: &str = "XX000";
/// The server's function that reports a start position which the server has not reached.
const START: &str = "StartReplication";
/// The server's function that reports an invalidated slot.
const ACQUIRE: &str = "ReplicationSlotAcquire";
/// The first pause before connecting again; each failure doubles it.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);
/// The longest pause.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(10);

/// What makes a server keep WAL that has not been received yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Slot {
    /// The slot of this name. It is made if it is missing, and it stays when the session ends.
    Named(SlotName),
    /// A temporary slot, which the server drops at the end of the session.
    Temporary,
    /// No slot: the server may remove WAL that has not been received.
    None,
}

/// Where WAL is received from, and how it is stored.
#[derive(Clone, Debug)]
pub struct Receiving {
    /// Servers of one cluster, in the order in which they are tried: the primary and its standbys.
    pub upstreams: Vec<Dsn>,
    /// The slot that keeps WAL for this archive.
    pub slot: Slot,
    /// How long received WAL may be in memory only. Zero for a synchronous standby: WAL is then stored as soon as it
    /// comes.
    pub tail: Duration,
    /// How the WAL is compressed.
    pub compression: Compression,
}

/// How far a receiver has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The host that WAL is streamed from; `None` while there is no stream.
    pub upstream: Option<String>,
    /// The timeline that is received.
    pub timeline: TimelineId,
    /// The end of the received WAL.
    pub received: Lsn,
    /// The end of the WAL that the store holds durably.
    pub durable: Lsn,
    /// The end of the server's WAL as it was last reported, and the time of that report.
    pub server: Option<(Lsn, PgTimestamp)>,
    /// Bytes of WAL that were received, in all sessions together.
    pub bytes: u64,
    /// The number of gaps in the archived WAL, on all timelines.
    pub gaps: usize,
    /// The last segment that was completed in the archive.
    pub sealed: Option<SegmentName>,
    /// The error that ended the last session; `None` once a new session streams.
    pub error: Option<String>,
}

/// Receives WAL until `stop`. What has been received by then is stored before this function returns. After a lost
/// connection the next upstream is tried, each in turn.
///
/// # Errors
/// Errors that do not go away by waiting: the archive of another cluster, a full store, WAL that is damaged each time
/// it is sent.
pub async fn receive(
    store: Store,
    receiving: &Receiving,
    progress: &watch::Sender<Progress>,
    stop: CancellationToken,
) -> Result<()> {
    let mut schedule = Schedule::doubling(RETRY_DELAY_MIN, RETRY_DELAY_MAX).until(&stop);
    let mut failures = Failures::to("receive WAL");
    let mut unusable = Unusable::default();
    for upstream in receiving.upstreams.iter().cycle() {
        let before = progress.borrow().durable;
        let removed = unusable.removed(receiving.upstreams.len());
        let ended = session::run(&store, upstream, receiving, progress, removed, &stop).await;
        let durable = progress.borrow().durable;
        if durable > before {
            schedule.reset();
            failures.reset();
            unusable = Unusable::default();
        }
        if let (Err(Error::Server(error)), Slot::Named(slot)) = (&ended, &receiving.slot)
            && is_invalidated(error)
        {
            // The next session makes the slot again.
            origin::drop_invalidated(upstream, slot).await?;
            continue;
        }
        if let Err(error) = &ended {
            if lasts(error) {
                return ended;
            }
            if unusable.add(error) {
                // WAL also looks damaged if the archive holds that of a clone: its records are not continued by those
                // of this server.
                let differs = origin::other_wal(&store, upstream, receiving).await.unwrap_or_default();
                let Some(object) = differs else { return ended };
                if let Object::Segment(segment) = object {
                    Archive::open(store).await?.note_refused(segment).await;
                }
                return Err(Error::Differs { object });
            }
            if !stop.is_cancelled() {
                failures.add(&error.with_causes());
            }
        }
        progress.send_modify(|now| {
            now.upstream = None;
            now.error = ended.as_ref().err().map(Error::with_causes);
        });
        if !schedule.wait().await {
            return Ok(());
        }
    }
    Err(Error::Unsupported {
        reason: "none was named".to_owned(),
    })
}

/// The sessions that have ended with damaged or removed WAL since the archive last grew.
#[derive(Default)]
struct Unusable {
    damaged: u32,
    removed: usize,
}

impl Unusable {
    /// Counts a failure. Returns whether damaged WAL has now come too often.
    fn add(&mut self, error: &Error) -> bool {
        if matches!(error, Error::Wal(_)) {
            self.damaged += 1;
        } else if is_removed(error) {
            self.removed += 1;
        }
        self.damaged == DAMAGED_MAX
    }

    fn removed(&self, upstreams: usize) -> Removed {
        match self.removed >= upstreams {
            true => Removed::Everywhere,
            false => Removed::No,
        }
    }
}

/// Whether the server says that it does not have this WAL any more.
fn is_removed(error: &Error) -> bool {
    let Error::Server(synapse_wal_client::Error::Server(error)) = error else {
        return false;
    };
    error.code == REMOVED || error.routine == REMOVED_MEANWHILE
}

/// Whether the server reports that it has invalidated the slot, in the form of PostgreSQL 16 to 18
/// (`ReplicationSlotAcquire`, `replication/slot.c`).
fn is_invalidated(error: &synapse_wal_client::Error) -> bool {
    let synapse_wal_client::Error::Server(error) = error else {
        return false;
    };
    error.code == NOT_IN_STATE && error.routine == ACQUIRE
}

/// Whether the WAL of a standby ends before that of the archive. This error does not last: another server may have more
/// WAL, and this one will get it (`StartReplication`, `replication/walsender.c`).
fn is_behind(error: &synapse_wal_client::Error) -> bool {
    let synapse_wal_client::Error::Server(error) = error else {
        return false;
    };
    error.code == INTERNAL && error.routine == START
}

/// Whether the error would come again at each further attempt.
fn lasts(error: &Error) -> bool {
    match error {
        Error::OtherCluster { .. }
        | Error::OtherVersion { .. }
        | Error::Differs { .. }
        | Error::Unsupported { .. }
        | Error::Text { .. }
        | Error::Object { .. }
        | Error::Crossing { .. }
        | Error::Missing { .. }
        | Error::NoTimeline { .. }
        | Error::NoArchive { .. }
        | Error::NoWalFile { .. } => true,
        // Another writer of this archive has completed the segment, and has deleted the pieces that were being read.
        Error::Store(_) if error.is_not_found() => false,
        Error::Store(error) => error.class() != synapse_backup_store::ErrorClass::Transient,
        Error::Server(cause) => cause.class() != ErrorClass::Transient && !is_removed(error) && !is_behind(cause),
        Error::Wal(_) | Error::File { .. } => false,
    }
}
