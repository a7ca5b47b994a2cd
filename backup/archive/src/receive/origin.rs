use synapse_backup_catalog::wal::Contents;
use synapse_backup_catalog::{Coverage, Identity, Object};
use synapse_backup_store::Store;
use synapse_wal_client::{
    Connection, Dsn, Event, Feedback, Kind, PhysicalSlot, PhysicalStart, Session, SlotLife, Started, SystemIdentity,
    WhileActive,
};
use synapse_wal_types::{Lsn, SlotName, TimelineId};
use synapse_wal_xlog::{SegmentName, SegmentSize, TimelineHistory, Version};

use super::intake::Intake;
use super::{Receiving, Slot};
use crate::{Archive, Error, Result};

/// How many bytes before the archive's end are compared with the server's, to find out whether both have the same WAL.
const COMPARED_BYTES: usize = 64 << 10;

/// Whether the servers have removed the WAL that the archive needs next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removed {
    /// As far as is known, a server still has it.
    No,
    /// Each server has answered that it removed this WAL.
    Everywhere,
}

/// A server, the archive of its cluster, and what is needed to go on with that archive.
pub(super) struct Origin {
    pub(super) connection: Connection,
    pub(super) archive: Archive,
    pub(super) slot: Option<SlotName>,
    history: TimelineHistory,
    version: Version,
    server: SystemIdentity,
    /// The number of gaps in the archived WAL.
    pub(super) gaps: usize,
}

impl Origin {
    /// Connects to a server, asks which cluster it belongs to, and opens the archive of that cluster.
    pub(super) async fn open(store: &Store, upstream: &Dsn, receiving: &Receiving) -> Result<Origin> {
        let mut connection = Connection::connect(upstream, Kind::Physical, &Session::default()).await?;
        let (_, identity) = identify(&mut connection).await?;
        let archive = Archive::of(store.clone(), &identity).await?;
        let slot = keep(&mut connection, &receiving.slot).await?;
        // The position is asked for after the slot exists. The slot keeps WAL from this position on, but perhaps not
        // from one that was reported earlier.
        let server = connection.identify_system().await?;
        let history = history(&archive, &mut connection, server.timeline).await?;
        warn_of_rivals(&archive, &server).await?;
        Ok(Origin {
            connection,
            archive,
            slot,
            history,
            version: Version::from_major(identity.major).expect("a known one was found"),
            server,
            gaps: 0,
        })
    }

    /// An intake that goes on where the archived WAL of this server's history ends.
    pub(super) async fn intake(&mut self, receiving: &Receiving, removed: Removed) -> Result<Intake> {
        let coverage = self.archive.coverage().await?;
        let between = |timeline| coverage.stretches(timeline).len().saturating_sub(1);
        self.gaps = coverage.timelines().map(between).sum();
        let at = match (last(&coverage, &self.history), removed) {
            (Some(end), Removed::No) => end,
            (Some(end), Removed::Everywhere) => self.oldest(end).await?,
            (None, _) => self.server.flushed,
        };
        let timeline = self.history.timeline_at(at);
        let segment = SegmentName::at(at, timeline, self.archive.segment_size());
        let contents = Contents {
            system: self.server.system,
            major: self.version.major(),
            timeline,
            start: segment.start(),
        };
        let indexer = self
            .archive
            .indexer(&self.history, segment.start(), self.version)
            .await?;
        let mut intake = Intake::new(self.archive.clone(), contents, receiving.compression, indexer);
        // What was received of this segment before is in pieces of the same timeline. If one of them is missing, the
        // whole segment is received again: the server still has it.
        let (pieces, alone) = (coverage.only(timeline), TimelineHistory::first(timeline));
        if at > segment.start() && pieces.reach(&alone, segment.start()) >= at {
            let mut reading = self.archive.read(&pieces, &alone, segment.start());
            while reading.position() < at {
                let Some(bytes) = reading.next().await? else { break };
                intake.take_again(&bytes).await?;
            }
            let pieces = self.archive.names(&Object::piece_folder(segment)).await?;
            intake.adopt(pieces.into_iter());
        }
        Ok(intake)
    }

    /// The start of the oldest WAL after `end` that this server is known to have: what the slot keeps, else the segment
    /// that is being written now.
    async fn oldest(&mut self, end: Lsn) -> Result<Lsn> {
        let kept = match &self.slot {
            Some(slot) if self.version >= Version::V15 => self.connection.read_physical_slot(slot).await?,
            Some(_) | None => None,
        };
        let kept = kept.and_then(|slot| slot.restart).filter(|restart| *restart > end);
        let oldest = kept.unwrap_or(self.server.flushed);
        let oldest = SegmentName::at(oldest, self.history.timeline(), self.archive.segment_size()).start();
        self.gaps += 1;
        tracing::error!(
            from = %end, to = %oldest,
            "WAL is missing from the archive, and no server has it any more: no restore can cross this gap; take a new base backup"
        );
        Ok(oldest)
    }
}

/// The last archived segment, if the server has other WAL in its place.
pub(super) async fn other_wal(store: &Store, upstream: &Dsn, receiving: &Receiving) -> Result<Option<Object>> {
    let slot = Slot::None;
    let alone = Receiving {
        slot,
        ..receiving.clone()
    };
    let Origin {
        connection,
        archive,
        history,
        server,
        ..
    } = Origin::open(store, upstream, &alone).await?;
    let coverage = archive.coverage().await?;
    let Some(end) = last(&coverage, &history).filter(|end| *end <= server.flushed) else {
        return Ok(None);
    };
    let from = Lsn(end.0.saturating_sub(COMPARED_BYTES as u64));
    let timeline = history.timeline_at(from);
    let started = connection
        .start_physical(PhysicalStart {
            slot: None,
            start: from,
            timeline: Some(timeline),
            feedback: Feedback::all(from),
        })
        .await?;
    let Started::Streaming(mut stream) = started else {
        return Ok(None);
    };
    let mut theirs = Vec::new();
    while theirs.len() < COMPARED_BYTES
        && let Some(event) = stream.next().await?
    {
        if let Event::XLogData { data, .. } = event {
            theirs.extend_from_slice(&data);
        }
    }
    let mut reading = archive.read(&coverage, &history, from);
    let mut ours = Vec::new();
    while let Some(bytes) = reading.next().await? {
        ours.extend(bytes);
    }
    let compared = ours.len().min(theirs.len());
    let segment = SegmentName::at(Lsn(end.0 - 1), timeline, archive.segment_size());
    Ok((ours[..compared] != theirs[..compared]).then_some(Object::Segment(segment)))
}

/// The end of the archived WAL of this history; `None` when nothing is archived yet.
fn last(coverage: &Coverage, history: &TimelineHistory) -> Option<Lsn> {
    let ancestors = history.ancestors().iter().rev().map(|branch| branch.timeline);
    std::iter::once(history.timeline())
        .chain(ancestors)
        .find_map(|timeline| {
            let last = coverage.end(timeline)?;
            Some(history.left_at(timeline).map_or(last, |left| left.min(last)))
        })
}

impl Archive {
    /// Opens the archive of a server's cluster, and makes it if there is none.
    ///
    /// # Errors
    /// As [`Archive::of`], and when the server cannot be asked.
    pub async fn of_server(store: Store, server: &Dsn) -> Result<Archive> {
        let mut connection = Connection::connect(server, Kind::Physical, &Session::default()).await?;
        let (_, identity) = identify(&mut connection).await?;
        Archive::of(store, &identity).await
    }
}

/// Warns if this server writes on a timeline after another one has branched off: an old primary may come back after a
/// failover.
async fn warn_of_rivals(archive: &Archive, server: &SystemIdentity) -> Result<()> {
    let branches = archive.branches(server.timeline).await?;
    let left = branches.iter().filter(|(_, left)| *left < server.flushed);
    if let Some((newer, left)) = left.max() {
        tracing::warn!(
            timeline = %server.timeline, %newer, %left,
            "this server still writes on its old timeline, although another server was promoted; stop the wrong one, and run \
             `wal-archive retire` with its timeline"
        );
    }
    Ok(())
}

/// Makes the slot by which the server keeps its WAL from now on, if one is wanted. Returns its name.
async fn keep(connection: &mut Connection, slot: &Slot) -> Result<Option<SlotName>> {
    let (slot, life) = match slot {
        Slot::Named(slot) => (slot.clone(), SlotLife::Permanent),
        Slot::Temporary => {
            let name = format!("synapse_archive_{}", connection.backend_pid());
            (
                name.parse().expect("letters and digits name a slot"),
                SlotLife::Temporary,
            )
        }
        Slot::None => return Ok(None),
    };
    let reserve_wal = true;
    match connection
        .create_physical_slot(&slot, PhysicalSlot { life, reserve_wal })
        .await
    {
        Ok(_) => tracing::info!(%slot, "created the replication slot that retains WAL for this archive"),
        Err(synapse_wal_client::Error::SlotExists { .. }) => {
            // From PostgreSQL 16 on, a slot that has lost its WAL never keeps any again.
            let is_lost = connection.server_version().major >= 16
                && connection
                    .read_physical_slot(&slot)
                    .await?
                    .is_some_and(|slot| slot.restart.is_none());
            if is_lost {
                drop_lost(connection, &slot).await?;
                let again = PhysicalSlot { life, reserve_wal };
                connection.create_physical_slot(&slot, again).await?;
            }
        }
        Err(error) => return Err(error.into()),
    }
    Ok(Some(slot))
}

/// Drops a slot that the server has invalidated, so that it can be made again.
pub(super) async fn drop_invalidated(upstream: &Dsn, slot: &SlotName) -> Result<()> {
    let mut connection = Connection::connect(upstream, Kind::Physical, &Session::default()).await?;
    drop_lost(&mut connection, slot).await
}

async fn drop_lost(connection: &mut Connection, slot: &SlotName) -> Result<()> {
    tracing::error!(
        %slot,
        "the server has invalidated the replication slot of this archive, and it is created again; if WAL is missing, take a base backup; \
         max_slot_wal_keep_size and idle_replication_slot_timeout limit how long an unused slot retains WAL"
    );
    connection.drop_slot(slot, WhileActive::Fail).await?;
    Ok(())
}

/// Asks a server for its position, and for what identifies its cluster.
async fn identify(connection: &mut Connection) -> Result<(SystemIdentity, Identity)> {
    let server = connection.identify_system().await?;
    let major = u32::from(connection.server_version().major);
    if Version::from_major(major).is_none() {
        return Err(Error::Unsupported {
            reason: format!("it is PostgreSQL {major}; 14 to 18 are supported"),
        });
    }
    let identity = Identity {
        format: Identity::FORMAT,
        system: server.system,
        major,
        segment_bytes: segment_bytes(&connection.show("wal_segment_size").await?)?,
    };
    Ok((server, identity))
}

/// The history of the server's timeline. It is read from the server, and stored in the archive.
async fn history(archive: &Archive, connection: &mut Connection, timeline: TimelineId) -> Result<TimelineHistory> {
    if timeline == TimelineId(1) {
        return Ok(TimelineHistory::first(timeline));
    }
    let file = connection.timeline_history(timeline).await?;
    archive.put(Object::History(timeline), file.content).await.map(|_| ())?;
    archive.history(timeline).await
}

/// `SHOW wal_segment_size` prints a number with its unit.
fn segment_bytes(text: &str) -> Result<u32> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = match &text[digits.len()..] {
        "MB" => Some(1 << 20),
        "GB" => Some(1 << 30),
        "kB" => Some(1 << 10),
        "B" | "" => Some(1),
        _ => None,
    };
    digits
        .parse::<u32>()
        .ok()
        .and_then(|number| number.checked_mul(unit?))
        .filter(|bytes| SegmentSize::new(*bytes).is_ok())
        .ok_or_else(|| Error::Unsupported {
            reason: format!("its wal_segment_size is {text:?}"),
        })
}
