//! The state of the daemon's slots on the server. It is read in the background as long as somebody asks for it.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_setup::{SlotState, slot_state};
use synapse_wal_retry::Failures;
use synapse_wal_types::Lsn;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tokio_postgres::Client;

use super::databases::OtherDatabases;
use super::tablespaces::FullTablespaces;

/// The least time between two readings.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A reading that is older than this is not shown as long as a new one may come.
const OLD: Duration = Duration::from_secs(3);
/// How long to wait for a new reading. The status has to work also when the server is slow.
const READING_TIMEOUT: Duration = Duration::from_millis(500);
/// A server that takes longer for a reading hangs.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// The last reading of the slots.
#[derive(Debug, Default)]
pub(crate) struct SlotWatch {
    seen: watch::Sender<Seen>,
    asked: Notify,
}

/// One reading and its time.
#[derive(Debug, Default)]
struct Seen {
    at: Option<Instant>,
    /// When the next reading began, while it is on its way.
    asking_since: Option<Instant>,
    reading: Reading,
}

/// What the server has said. It is empty if the server could not be asked.
#[derive(Debug, Default)]
struct Reading {
    slot: Option<SlotState>,
    archive: ToArchive,
    advice: Vec<String>,
    full_disk: Option<String>,
}

/// The server's side of archiving. A receiver that cannot store hears nothing of it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ToArchive {
    /// The end of the WAL that the server would send.
    pub(crate) flushed: Option<Lsn>,
    /// The archive's slot, once it exists.
    pub(crate) slot: Option<SlotState>,
}

impl Seen {
    fn is_fresh(&self) -> bool {
        self.at.is_some_and(|at| at.elapsed() < OLD)
    }
}

impl SlotWatch {
    /// Asks for a new reading, and waits for it briefly if the last one is old.
    pub(crate) async fn refresh(&self) {
        let mut seen = self.seen.subscribe();
        self.asked.notify_one();
        // If no new reading comes in time, the last one is shown.
        let _ = tokio::time::timeout(READING_TIMEOUT, seen.wait_for(Seen::is_fresh)).await;
    }

    /// The slot as it was read last; `None` while the server cannot be asked.
    pub(crate) fn seen(&self) -> Option<SlotState> {
        self.seen.borrow().reading.slot.clone()
    }

    /// The same for the archive.
    pub(crate) fn archive(&self) -> ToArchive {
        self.seen.borrow().reading.archive.clone()
    }

    /// The problem of a server that hangs. Its connections stay open, so nothing else notices.
    pub(crate) fn silence(&self) -> Option<String> {
        let hangs = self.seen.borrow().asking_since?.elapsed() > SILENCE_MAX;
        hangs.then(|| {
            "PostgreSQL does not answer, although it is connected; hint: look at its processes, disk and memory"
                .to_owned()
        })
    }

    /// The problem of a server that has no room for its tables.
    pub(crate) fn full_disk(&self) -> Option<String> {
        self.seen.borrow().reading.full_disk.clone()
    }

    /// What an operator should know of the database.
    pub(crate) fn advice(&self) -> Vec<String> {
        self.seen.borrow().reading.advice.clone()
    }

    /// Reads the slot when asked, until the daemon stops.
    pub(crate) async fn run(&self, shared: &Arc<Shared>) {
        let (mut client, mut databases) = (None, OtherDatabases::default());
        let mut tablespaces = FullTablespaces::default();
        let mut failures = Failures::to("read the state of the replication slot").if_lasting();
        let reading = async {
            loop {
                self.seen.send_modify(|seen| seen.asking_since = Some(Instant::now()));
                let reading = failures
                    .note(look(shared, &mut client, &mut databases, &mut tablespaces).await)
                    .unwrap_or_default();
                self.seen.send_replace(Seen {
                    at: Some(Instant::now()),
                    asking_since: None,
                    reading,
                });
                tokio::time::sleep(POLL_INTERVAL).await;
                self.asked.notified().await;
            }
        };
        shared.shutdown.run_until_cancelled(reading).await;
    }
}

async fn look(
    shared: &Shared,
    client: &mut Option<Client>,
    databases: &mut OtherDatabases,
    tablespaces: &mut FullTablespaces,
) -> Result<Reading, Error> {
    let connected = match client.take() {
        Some(connected) => connected,
        None => sql::connect(shared, "status").await?,
    };
    let slot = slot_state(&connected, &shared.server.slot).await?;
    let archive = match &shared.config.archive {
        Some(section) => ToArchive {
            flushed: flushed(&connected).await?,
            slot: slot_state(&connected, &section.slot).await?,
        },
        None => ToArchive::default(),
    };
    let mut advice = Vec::from_iter(
        synapse_engine_setup::advice(&connected)
            .await?
            .into_iter()
            .map(str::to_owned),
    );
    advice.extend(databases.warning(shared, &connected).await?);
    advice.extend(consumers(&connected).await?);
    let full_disk = tablespaces.problem(&connected).await?;
    *client = Some(connected);
    Ok(Reading {
        slot,
        archive,
        advice,
        full_disk,
    })
}

/// A slot of one server shows what that server has written, and not what the cluster has committed.
async fn consumers(client: &Client) -> Result<Option<String>, Error> {
    let sql = "SELECT pg_catalog.string_agg(slot_name, ', ' ORDER BY slot_name) FROM pg_catalog.pg_replication_slots \
        WHERE database = pg_catalog.current_database() AND NOT temporary AND slot_name !~ '^(synapse_|pg_[0-9]+_sync_)'";
    let names: Option<String> = client.query_one(sql, &[]).await?.try_get(0)?;
    Ok(names.map(|names| {
        format!(
            "these replication slots read this server alone, so they can get commits that a failover undoes, and miss rows \
             of other nodes: {names}; hint: let their consumers read a feed instead, with `synapsectl feed create`"
        )
    }))
}

/// `None` on a standby.
async fn flushed(client: &Client) -> Result<Option<Lsn>, Error> {
    let sql =
        "SELECT CASE WHEN NOT pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_current_wal_flush_lsn()::text END";
    let text: Option<String> = client.query_one(sql, &[]).await?.try_get(0)?;
    Ok(text.and_then(|text| text.parse().ok()))
}
