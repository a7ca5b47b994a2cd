use synapse_backup_catalog::{Heard, Object};
use synapse_backup_store::Store;
use synapse_wal_client::{Dsn, Event, Feedback, PhysicalStart, Reply, Started, Stream};
use synapse_wal_types::Lsn;
use tokio::sync::watch;
use tokio::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

use super::intake::{Intake, Stored};
use super::origin::{Origin, Removed};
use super::{Progress, Receiving};
use crate::archive::now;
use crate::{Archive, Error, Result};

/// How often the server is asked for the end of its WAL. While the server is quiet, the answer is stored: any moment up
/// to then can be restored.
const HEARD_INTERVAL: Duration = Duration::from_secs(30);

/// Receives one timeline in one session, until the stream ends.
pub(super) async fn run(
    store: &Store,
    upstream: &Dsn,
    receiving: &Receiving,
    progress: &watch::Sender<Progress>,
    removed: Removed,
    stop: &CancellationToken,
) -> Result<()> {
    let mut origin = Origin::open(store, upstream, receiving).await?;
    let intake = origin.intake(receiving, removed).await?;
    let (start, timeline) = (intake.received(), intake.timeline());
    let started = origin
        .connection
        .start_physical(PhysicalStart {
            slot: origin.slot.clone(),
            start,
            timeline: Some(timeline),
            feedback: Feedback::all(start),
        })
        .await?;
    let Started::Streaming(stream) = started else {
        // The server has just been promoted. The next session goes on with its new timeline.
        return Ok(());
    };
    progress.send_modify(|now| {
        now.upstream = Some(upstream.to_string());
        now.timeline = timeline;
        now.gaps = origin.gaps;
        now.received = start;
        now.durable = now.durable.max(start);
        now.error = None;
    });
    tracing::info!(%timeline, %start, "receiving WAL");
    let mut session = Running {
        archive: origin.archive,
        intake,
        stream,
        progress,
        durable: start,
        heard: None,
    };
    session.go(receiving.tail, stop).await
}

struct Running<'a> {
    archive: Archive,
    intake: Intake,
    stream: Stream,
    progress: &'a watch::Sender<Progress>,
    durable: Lsn,
    heard: Option<Heard>,
}

impl Running<'_> {
    async fn go(&mut self, tail: Duration, stop: &CancellationToken) -> Result<()> {
        let mut ask = tokio::time::interval(HEARD_INTERVAL);
        // When the WAL that is only in memory has to be handed to the store.
        let mut due: Option<Instant> = None;
        loop {
            if due.is_none() && self.intake.has_tail() {
                due = Some(Instant::now() + tail);
            }
            let full = self.intake.is_full();
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                stored = self.intake.stored() => self.acknowledge(stored?).await?,
                () = at(due), if due.is_some() && !full => {
                    self.intake.store_tail();
                    due = None;
                }
                _ = ask.tick() => self.ask().await?,
                event = self.stream.next(), if !full => match event? {
                    Some(event) => self.take(event).await?,
                    None => break,
                },
            }
        }
        let Running { intake, progress, .. } = self;
        let mut last = None;
        intake
            .drain(|stored| {
                note(progress, stored);
                last = Some(stored.end);
            })
            .await?;
        if let Some(end) = last {
            self.durable = end;
            // If the server is gone, the next session tells it the position.
            let _ = self.stream.status(Feedback::all(end), now(), Reply::NotNeeded).await;
        }
        Ok(())
    }

    async fn take(&mut self, event: Event) -> Result<()> {
        let heard = match event {
            Event::XLogData {
                start,
                end,
                clock,
                data,
            } => {
                if start != self.intake.received() {
                    return Err(Error::Unsupported {
                        reason: format!("it sent WAL from {start}, and {} was expected", self.intake.received()),
                    });
                }
                self.intake.take(&data).await?;
                Heard { end, time: clock }
            }
            Event::Keepalive { wal_end, clock, .. } => Heard {
                end: wal_end,
                time: clock,
            },
        };
        self.progress.send_modify(|now| {
            now.bytes += self.intake.received().bytes_since(now.received);
            now.received = self.intake.received();
            now.server = Some((heard.end, heard.time));
        });
        // Only if everything up to that end has been received does the report show that there was no more WAL.
        if heard.end == self.intake.received() {
            self.intake.heard(heard);
            self.heard = Some(heard);
        }
        Ok(())
    }

    /// Tells the server which WAL is stored. The slot may then release it, and commits that wait for this standby can
    /// return.
    async fn acknowledge(&mut self, stored: Stored) -> Result<()> {
        note(self.progress, stored);
        self.durable = self.durable.max(stored.end);
        self.stream
            .status(Feedback::all(self.durable), now(), Reply::NotNeeded)
            .await?;
        Ok(())
    }

    /// Stores the last report of a quiet server, and asks for the next one.
    async fn ask(&mut self) -> Result<()> {
        if let Some(heard) = self.heard.take().filter(|heard| heard.end == self.durable) {
            let object = Object::Heard(self.intake.timeline());
            self.archive.replace_json(object, &heard).await?;
        }
        self.stream
            .status(Feedback::all(self.durable), now(), Reply::Wanted)
            .await?;
        Ok(())
    }
}

fn note(progress: &watch::Sender<Progress>, stored: Stored) {
    progress.send_modify(|now| {
        now.durable = now.durable.max(stored.end);
        now.sealed = stored.segment.or(now.sealed);
    });
}

async fn at(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}
