//! Runs one generation: from a connection to the server until it is lost. It reads back what the node knew, catches up
//! with the node's own stream, and then applies peers' transactions.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_apply::applier::{Applier, take_origins};
use synapse_engine_apply::applying::Applying;
use synapse_engine_apply::displaced;
use synapse_engine_apply::rebuild;
use synapse_engine_capture::Capture;
use synapse_engine_capture::confirm;
use synapse_engine_context::clock;
use synapse_engine_context::damage;
use synapse_engine_context::error::Error;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::logs::OwnProgress;
use synapse_engine_context::policy_rows::{self, PolicyRow};
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_identity::{Origin, VersionVector};
use synapse_engine_journal::DiskOverflow;
use synapse_engine_replication::{Kernel, Limits, Monotonic, Progress};
use synapse_engine_statements::Session;
use synapse_wal_client::{
    Connection, DecodingMemory, Feedback, Kind, LogicalStart, OriginFilter, Session as Walsender, Streaming,
};
use synapse_wal_types::Lsn;
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::daemon::Daemon;
use crate::prepare::same_server;

/// The most bytes that a register takes in memory: a row and its one write, in a map that has just grown. With a
/// million registers each takes 183 bytes, as the example `registers` of the journal measures.
const REGISTER_BYTES: u64 = 208;
/// What the metadata log takes, whatever it holds. Most of it is for statistics of sled, which it reserves and never fills.
const METADATA_BYTES: u64 = 24 << 20;
/// The name under which the server knows this node's stream. `synchronous_standby_names` may contain it.
pub(crate) const CAPTURE: &str = "synapsed capture";
/// How many bytes of transactions in progress the server may hold before it streams them.
const DECODING_BYTES: u64 = 16 << 20;
/// How often the log repeats that peers must bring what the journal lacks.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the registers are asked whether their disk is full. They take memory meanwhile.
const REGISTERS_INTERVAL: Duration = Duration::from_millis(200);

/// Runs one generation. Returns the error that ended it.
pub(crate) async fn run(daemon: &Daemon) -> Result<(), Error> {
    let shared = &daemon.shared;
    let stop = shared.shutdown.child_token();
    daemon.schema.recall_mode().await?;
    let ended = generation(daemon, &stop).await;
    stop.cancel();
    shared.stream.set_kernel(None);
    ended
}

/// The server has forgotten the WAL up to `confirmed`, so the journal must have captured that far.
fn reaches_slot(shared: &Shared, captured: Lsn, confirmed: Lsn) -> Result<(), Error> {
    if confirmed <= captured {
        return Ok(());
    }
    if let Some(lost) = shared.logs.own()?.progress_lost() {
        return Err(Error::Refused(format!(
            "{} is damaged at byte {}, and no copy exists of this node's progress up to {confirmed}; hint: save \
             unreplicated rows with pg_dump, and resync this node: {}",
            lost.path.display(),
            lost.offset,
            damage::RESYNC
        )));
    }
    Err(Error::Refused(format!(
        "the journal ends at {captured}, and the slot was confirmed up to {confirmed}: the data directory was lost or \
             restored; hint: save unreplicated rows with pg_dump, and resync this node: \
             {}",
        damage::RESYNC
    )))
}

async fn generation(daemon: &Daemon, stop: &CancellationToken) -> Result<(), Error> {
    let Daemon { shared, applying, .. } = daemon;
    shared.server.enter(Phase::Starting);
    let mut client = sql::connect(shared, "catalogue").await?;
    applying.refresh(&mut client).await?;
    let progress = rebuild::progress(shared)?.ok_or_else(|| {
        Error::Refused(
            "the journal holds no progress; hint: save unreplicated rows with pg_dump, and resync this node".to_owned(),
        )
    })?;
    let known = progress.captured.max(shared.logs.own()?.end());
    same_server(shared, &client, known).await?;
    let slot = synapse_engine_setup::slot_state(&client, &shared.server.slot).await?;
    let confirmed = slot.and_then(|s| s.confirmed_flush).unwrap_or(Lsn::ZERO);
    reaches_slot(shared, progress.captured, confirmed)?;
    let sessions = take_origins(shared).await?;
    let frontier: VersionVector = sessions.values().map(|s| (s.origin(), s.progress())).collect();
    let whole = journal_lacks(shared, &frontier)?.is_none();
    let captured_before = progress.captured;
    let written = Some(progress.clone());
    // Rebuilding the kernel may take long, and the links have to be served meanwhile.
    let policies = policy_rows::read(&client).await?;
    let apart = synapse_engine_statements::read_apart(&client).await?;
    let kernel = tokio::task::block_in_place(|| remember(applying, progress, frontier.clone(), &policies))?;
    displaced::learn(shared, &mut lock(&kernel), &apart);
    // If the last generation ended while it wrote a large transaction in parts, that transaction is read and written
    // again.
    shared.logs.own()?.drop_unfinished()?;
    *shared.logs.progress.lock().expect(UNPOISONED) = OwnProgress {
        written,
        ..OwnProgress::default()
    };
    shared.stream.captured.send_replace(captured_before);
    shared.stream.confirmed.send_replace(captured_before);
    shared.stream.sent.send_replace(captured_before);
    let known = rebuild::known_stamps(shared, captured_before)?;
    let encoding = encoding(&client).await?;
    let capture = Capture::new(
        Arc::clone(shared),
        Arc::clone(&daemon.heard),
        Arc::clone(&kernel),
        client,
        known,
    );
    let mut tasks = capturing(shared, stop, capture, confirmed, encoding).await;
    tasks.spawn(until_registers_do_not_fit(Arc::clone(&kernel)));
    let ended = if whole {
        shared.stream.set_kernel(Some(Arc::clone(&kernel)));
        // Peers may have linked while the kernel was being rebuilt.
        shared.tell_members();
        apply(applying, stop, kernel, sessions, &mut tasks).await
    } else {
        // The registers are incomplete, so nothing is decided by them, and the kernel is not published. Capture runs
        // all the same: peers may be waiting for what this node's own journal has lost, as this node waits for them.
        tokio::select! {
            Some(ended) = tasks.join_next() => ended.expect("capture and confirming do not panic"),
            ended = journal_covers(shared, &frontier) => ended,
            error = went_back(shared) => Err(error),
        }
    };
    // Capture runs on a thread of its own, which nothing else stops.
    stop.cancel();
    tasks.shutdown().await;
    ended
}

/// Starts the tasks that read this node's stream and confirm it.
async fn capturing(
    shared: &Arc<Shared>,
    stop: &CancellationToken,
    capture: Capture,
    confirmed: Lsn,
    encoding: String,
) -> JoinSet<Result<(), Error>> {
    let mut tasks = JoinSet::new();
    let (opened, writer) = oneshot::channel();
    let (shared_too, stop_too) = (Arc::clone(shared), stop.clone());
    tasks.spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime =
            runtime.map_err(|error| Error::TryAgain(format!("cannot start the thread of capture: {error}")))?;
        runtime.block_on(async {
            let (reader, writer) = stream(&shared_too, confirmed, encoding).await?.split();
            let _ = opened.send(writer);
            tokio::select! {
                () = stop_too.cancelled() => Ok(()),
                ended = capture.run(reader) => ended,
            }
        })
    });
    if let Ok(writer) = writer.await {
        tasks.spawn(confirm::run(Arc::clone(shared), writer, confirmed));
    }
    tasks
}

/// Applies until something fails.
async fn apply(
    applying: &Arc<Applying>,
    stop: &CancellationToken,
    kernel: Arc<Mutex<NodeKernel>>,
    sessions: BTreeMap<Origin, Session>,
    tasks: &mut JoinSet<Result<(), Error>>,
) -> Result<(), Error> {
    let shared = &applying.shared;
    let applier = Applier::new(Arc::clone(applying), kernel, sessions, stop.clone());
    // The applier runs in a task, like its sessions. If it were awaited on the main thread, each wake-up would cross
    // threads, and it waits for the server several times per batch.
    tasks.spawn(async move { applier.await?.run().await });
    let settling = tokio::spawn(synapse_engine_join::finish_join(Arc::clone(shared), stop.clone()));
    let ended = tokio::select! {
        Some(ended) = tasks.join_next() => ended.expect("capture, confirming and applying do not panic"),
        () = shared.shutdown.cancelled() => Ok(()),
        error = went_back(shared) => Err(error),
    };
    settling.abort();
    // The task was aborted. How it ended does not matter.
    let _ = settling.await;
    ended
}

/// Ends the generation when the disk takes no more registers. That frees their memory and their files.
async fn until_registers_do_not_fit(kernel: Arc<Mutex<NodeKernel>>) -> Result<(), Error> {
    loop {
        next_tick(REGISTERS_INTERVAL).await;
        lock(&kernel).registers().overflow().check()?;
    }
}

/// Waits until a peer turns out to hold transactions that this server has never made.
async fn went_back(shared: &Shared) -> Error {
    let mut went_back = shared.server.went_back.subscribe();
    // The sending half is in `shared`, so this ends only with a reason.
    let why = went_back.wait_for(Option::is_some).await.map(|why| why.clone());
    why.ok().flatten().map_or(Error::Stopping, Error::Refused)
}

/// The first origin of which more is applied here than the journal holds, with the end of its log and the position up
/// to which it is applied.
fn journal_lacks(shared: &Shared, frontier: &VersionVector) -> Result<Option<(Origin, Lsn, Lsn)>, Error> {
    for (origin, applied) in frontier.iter() {
        let end = shared.logs.journal.log(origin)?.end();
        if end < applied {
            return Ok(Some((origin, end, applied)));
        }
    }
    Ok(None)
}

/// Waits until the journal holds everything that is applied here, because the registers are rebuilt from it.
async fn journal_covers(shared: &Shared, frontier: &VersionVector) -> Result<(), Error> {
    for (origin, applied) in frontier.iter() {
        let log = shared.logs.journal.log(origin)?;
        let mut grown = shared.logs.growth.of(origin);
        let mut said = tokio::time::interval(JOURNAL_TIMEOUT);
        while log.end() < applied {
            tokio::select! {
                () = shared.shutdown.cancelled() => return Err(Error::Stopping),
                _ = grown.changed() => {}
                _ = said.tick() => {
                    let end = log.end();
                    tracing::warn!(%origin, %end, %applied, "a crash cut off the journal; waiting for a peer that has the missing transactions");
                }
            }
        }
    }
    Ok(())
}

fn remember(
    applying: &Applying,
    progress: Progress,
    frontier: VersionVector,
    policies: &[PolicyRow],
) -> Result<Arc<Mutex<NodeKernel>>, Error> {
    let shared = &applying.shared;
    let replication = &shared.config.replication;
    let skew = u64::try_from(replication.max_clock_skew.as_micros()).unwrap_or(u64::MAX);
    // Registers may take a third of the memory. Blocks, batches and the spool's chunks need the rest.
    let registers = replication.memory_limit.0.saturating_sub(METADATA_BYTES) / 3 / REGISTER_BYTES;
    let limits = Limits {
        clock_skew_max_micros: skew,
        registers_max: usize::try_from(registers).unwrap_or(usize::MAX),
    };
    // The overflow is rebuilt from the journals, together with the registers.
    let overflow = DiskOverflow::open(&shared.config.node.data_dir.join("registers"))?;
    let mut kernel = Kernel::new(shared.me, shared.members(), limits, progress, frontier, overflow);
    // A member's current incarnation is known from its log or from its link.
    for origin in shared.logs.journal.origins() {
        if origin != shared.me {
            kernel.observe_incarnation(origin);
        }
    }
    policy_rows::learn(shared, &mut kernel, policies);
    let rows = rebuild::registers(applying, &mut kernel)?;
    tracing::info!(rows, "rebuilt the registers from the journal");
    hear_again(shared, &mut kernel);
    Ok(Arc::new(Mutex::new(kernel)))
}

/// Gives a new kernel the peers' last heartbeats. A kernel without any trusts this node's own clock, and that may be
/// the one that is wrong.
fn hear_again(shared: &Shared, kernel: &mut NodeKernel) {
    let now = shared.stream.clock.monotonic();
    kernel.own_clock(clock::now_hlc(), now);
    for (beat, at) in shared.peers().values().filter_map(|peer| peer.beat.as_ref()) {
        if let Some(heartbeat) = &beat.stamper {
            let ago = u64::try_from(at.elapsed().as_micros()).unwrap_or(u64::MAX);
            kernel.heard(heartbeat, Monotonic(now.0.saturating_sub(ago)));
        }
    }
}

async fn encoding(client: &tokio_postgres::Client) -> Result<String, Error> {
    let row = client
        .query_one("SELECT current_setting('server_encoding')", &[])
        .await?;
    let encoding: String = row.try_get(0)?;
    Ok(if encoding == "SQL_ASCII" {
        encoding
    } else {
        "UTF8".to_owned()
    })
}

async fn stream(shared: &Shared, confirmed: Lsn, client_encoding: String) -> Result<synapse_wal_client::Stream, Error> {
    let dsn = &shared.config.postgres.dsn;
    let name = dsn.application_name().unwrap_or(CAPTURE).to_owned();
    let session = Walsender {
        client_encoding,
        decoding_memory: Some(DecodingMemory::from_bytes(DECODING_BYTES)),
        parameters: vec![("application_name".to_owned(), name)],
        ..Walsender::default()
    };
    let connection = Connection::connect(dsn, Kind::Logical, &session).await?;
    let start = LogicalStart {
        publications: vec![synapse_engine_setup::PUBLICATION.to_owned()],
        streaming: Streaming::On,
        messages: true,
        binary: false,
        two_phase: false,
        origin: OriginFilter::Any,
        feedback: Feedback {
            write: Lsn::ZERO,
            flush: confirmed,
            // What the other nodes have is not known yet.
            apply: Lsn::ZERO,
        },
    };
    Ok(connection.start_logical(&shared.server.slot, confirmed, start).await?)
}
