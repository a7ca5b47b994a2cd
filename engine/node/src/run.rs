//! Runs the daemon: what is started, in which order, and how it ends.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, OptionFuture, join};
use synapse_engine_apply::conflicts;
use synapse_engine_apply::left_behind;
use synapse_engine_apply::orphans;
use synapse_engine_audit::Audit;
use synapse_engine_capture::prune;
use synapse_engine_capture::sync;
use synapse_engine_context::config::Config;
use synapse_engine_context::damage;
use synapse_engine_context::error::Error;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::state::{Join, State};
use synapse_engine_journal::{Error as JournalError, Journal, Options};
use synapse_engine_links::dial;
use synapse_engine_links::journal_recovery;
use synapse_engine_links::ship;
use synapse_engine_policies as policies;
use synapse_engine_policies::sequences;
use synapse_engine_transport::{Acceptor, Endpoint, Hello};
use synapse_wal_retry::{Failures, Schedule, retry};
use synapse_wal_types::ErrorClass;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::archive;
use crate::backups;
use crate::daemon::Daemon;
use crate::drained;
use crate::generation;
use crate::http;
use crate::identity;
use crate::members_table;
use crate::prepare::prepare;
use crate::reload::reload_files;
use crate::removed;
use crate::status::MAKE_ROOM;

/// The first and the longest pause before a failed attempt is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);
/// How long to wait for a journal that is locked. The tasks of a run that has just ended may need that long to release
/// it.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stop waits for clients to leave. Docker kills after ten seconds.
const LEAVE_MAX: Duration = Duration::from_secs(8);

/// Runs a node until `shutdown`. Each notification of `reload` reads the certificates and `[endpoint]` again
/// from their files; existing links go on. The API's token is read at each use and needs no notification.
///
/// # Errors
/// Errors that no retry can remove: an address that is in use, files that cannot be read, a journal that is damaged or
/// locked. Trouble with the server or with peers does not end the daemon, and neither does a full disk: it is reported,
/// and retried.
pub fn run(config: Config, shutdown: CancellationToken, reload: Arc<Notify>) -> BoxFuture<'static, Result<(), Error>> {
    // The compiler generates the code of an async function where its future is used. Because the future is boxed here,
    // the daemon is compiled in this crate, in many codegen units and optimised as the profile says. Otherwise it would
    // be compiled with each program that runs it.
    Box::pin(run_until_shutdown(config, shutdown, reload))
}

async fn run_until_shutdown(config: Config, shutdown: CancellationToken, reload: Arc<Notify>) -> Result<(), Error> {
    // It outlives a resync. Nothing is written before the journal's lock shows that this is the directory's only daemon.
    let audit = Audit::of(&config.node.data_dir, config.node.name.as_str());
    loop {
        let again = match run_once(config.clone(), &audit, &shutdown, Arc::clone(&reload)).await {
            // Most parts wait for room where they are. One that cannot has ended the run, and all is opened again.
            Err(error) if error.is_disk_full() => {
                tracing::error!(%error, "the disk of the data directory is full; starting again; hint: {MAKE_ROOM}");
                match shutdown.run_until_cancelled(tokio::time::sleep(RETRY_DELAY_MAX)).await {
                    Some(()) => continue,
                    None => return Ok(()),
                }
            }
            ended => ended?,
        };
        if !again || shutdown.is_cancelled() {
            return Ok(());
        }
    }
}

/// Runs a node until `stop`, or until it has to start again, as for a resync. Returns whether it has to.
async fn run_once(
    mut config: Config,
    audit: &Audit,
    stop: &CancellationToken,
    reload: Arc<Notify>,
) -> Result<bool, Error> {
    let shutdown = CancellationToken::new();
    // This is checked before anything is made under a name that may be wrong.
    let keys = Arc::new(identity::load(&mut config)?);
    let data_dir = &config.node.data_dir;
    std::fs::create_dir_all(data_dir).map_err(Error::file("create", data_dir))?;
    synapse_engine_context::writers::choose(&mut config)?;
    let (data_dir, state) = (&config.node.data_dir, State::load_or_begin(&config)?);
    let limit = config.replication.journal_limit.0;
    let journal = open_journal(&data_dir.join("journal"), Options::with_limit(limit)).await?;
    for (origin, cut) in journal.cuts() {
        tracing::warn!(%origin, ?cut, "cut off the incomplete end of a journal");
    }
    let api = bind("listen", config.api.listen).await?;
    let monitoring = match config.api.metrics_listen {
        Some(address) => Some(bind("metrics-listen", address).await?),
        None => None,
    };
    let shared = Shared::new(config, state, journal, shutdown.clone())?;
    let daemon = Daemon::new(Arc::new(shared), Arc::clone(&keys), audit.clone());
    let shared = &daemon.shared;
    tracing::info!(node = %shared.me, cluster = %shared.config.cluster.name, "started");
    let tasks = TaskTracker::new();
    tasks.spawn(http::run(Arc::clone(&daemon), api, monitoring));
    tasks.spawn(reload_files(
        Arc::clone(&keys),
        daemon.endpoint.clone(),
        reload,
        shutdown.clone(),
    ));
    let (failed, mut failure) = tokio::sync::mpsc::channel::<Error>(4);
    if let Some(endpoint) = &daemon.endpoint {
        report_failure(
            &tasks,
            &failed,
            tokio::spawn(Arc::clone(endpoint).run(shutdown.clone())),
        );
    }
    tasks.spawn(
        shutdown
            .clone()
            .run_until_cancelled_owned(leave(Arc::clone(&daemon), stop.clone())),
    );
    let ended = tokio::select! {
        ended = live(&daemon, &tasks, &failed) => ended,
        Some(error) = failure.recv() => Err(error),
    };
    shutdown.cancel();
    tasks.close();
    tasks.wait().await;
    tracing::info!("stopped");
    ended?;
    let is_resync = matches!(shared.state().join, Join::Replacing { .. });
    if is_resync && !stop.is_cancelled() {
        tracing::warn!("restarting this node to copy its data from a peer");
    }
    Ok(is_resync || daemon.restarts())
}

/// When the daemon is told to stop, its clients go first: a handover needs the links.
async fn leave(daemon: Arc<Daemon>, stop: CancellationToken) {
    stop.cancelled().await;
    let clients = OptionFuture::from(daemon.endpoint.as_ref().map(|endpoint| endpoint.empty()));
    if tokio::time::timeout(LEAVE_MAX, join(daemon.writer.empty(), clients))
        .await
        .is_err()
    {
        tracing::warn!("the daemon stops before it has handed over");
    }
    daemon.shared.shutdown.cancel();
}

/// Opens the journal. Tasks of the previous run that are still ending may hold its lock for a moment.
async fn open_journal(dir: &Path, options: Options) -> Result<Journal, Error> {
    let failures = Failures::to("open the journal").if_lasting();
    let schedule = Schedule::every(RETRY_DELAY).within(JOURNAL_TIMEOUT);
    let is_locked = |error: &JournalError| matches!(error, JournalError::Locked { .. });
    match retry(failures, schedule, is_locked, || async { Journal::open(dir, options) }).await {
        Err(error @ JournalError::Damaged { .. }) => Err(Error::Refused(format!(
            "the journal is damaged, and no peer's blocks can repair it: {error}; give this node a new data \
             directory, start it, and resync it: {}",
            damage::RESYNC
        ))),
        opened => Ok(opened?),
    }
}

/// Everything that needs the server.
async fn live(
    daemon: &Arc<Daemon>,
    tasks: &TaskTracker,
    failed: &tokio::sync::mpsc::Sender<Error>,
) -> Result<(), Error> {
    let Daemon {
        shared,
        heard,
        applying,
        sequences,
        membership,
        ..
    } = &**daemon;
    tasks.spawn(crate::audit::run(Arc::clone(daemon)));
    // A backup that is asked for while the server is away has to fail, not to wait.
    report_failure(tasks, failed, tokio::spawn(backups::run(Arc::clone(daemon))));
    let Some(major) = prepared(shared).await else {
        return Ok(());
    };
    if open_metadata(daemon).await?.is_none() {
        return Ok(());
    }
    links(daemon, tasks, major).await?;
    let of_daemon = Arc::clone(daemon);
    let unusable = Box::new(move || crate::status::unusable(&of_daemon));
    for task in [
        tokio::spawn(Arc::clone(&daemon.writer).run(unusable)),
        tokio::spawn(sync::run(Arc::clone(shared))),
        tokio::spawn(prune::run(Arc::clone(shared))),
        tokio::spawn(journal_recovery::run(Arc::clone(shared))),
        tokio::spawn(conflicts::run(Arc::clone(shared))),
        tokio::spawn(policies::request::run(Arc::clone(shared), Arc::clone(heard))),
        tokio::spawn(orphans::run(Arc::clone(applying))),
        tokio::spawn(left_behind::run(Arc::clone(applying))),
        tokio::spawn(sequences::run(Arc::clone(sequences))),
        tokio::spawn(Arc::clone(membership).run()),
        tokio::spawn(Arc::clone(&daemon.schema).run()),
        tokio::spawn(Arc::clone(&daemon.moves).run()),
        tokio::spawn(Arc::clone(&daemon.feeds).run()),
        tokio::spawn(crate::invited::run(Arc::clone(daemon))),
        tokio::spawn(removed::run(Arc::clone(daemon))),
        tokio::spawn(members_table::run(Arc::clone(daemon))),
    ] {
        report_failure(tasks, failed, task);
    }
    beside_replication(daemon, tasks, failed);
    match synapse_engine_join::join(shared, membership).await {
        Err(Error::Stopping) => return Ok(()),
        joined => joined?,
    }
    shared
        .shutdown
        .run_until_cancelled(membership.until_past_is_checked())
        .await;
    report_failure(tasks, failed, tokio::spawn(drained::run(Arc::clone(daemon))));
    let mut schedule = backoff(shared);
    while !shared.shutdown.is_cancelled() {
        let since = tokio::time::Instant::now();
        match generation::run(daemon).await {
            Ok(()) | Err(Error::Stopping | Error::RoomAgain) => continue,
            // Without the damaged block the registers cannot be rebuilt, and without them nothing can be applied.
            Err(Error::Journal(error @ JournalError::Damaged { .. })) => match damage::mended(shared, error).await {
                Ok(()) | Err(Error::Stopping) => continue,
                Err(error) => trouble(shared, &error),
            },
            Err(error) => trouble(shared, &error),
        }
        if since.elapsed() > RETRY_DELAY_MAX {
            schedule.reset();
        }
        if !schedule.wait().await {
            break;
        }
    }
    Ok(())
}

fn beside_replication(daemon: &Arc<Daemon>, tasks: &TaskTracker, failed: &tokio::sync::mpsc::Sender<Error>) {
    for task in [
        tokio::spawn(archive::run(Arc::clone(daemon))),
        tokio::spawn(crate::nameplate::run(Arc::clone(daemon))),
        tokio::spawn(crate::checks::run(Arc::clone(daemon))),
        tokio::spawn(crate::writers::run(Arc::clone(daemon))),
    ] {
        report_failure(tasks, failed, task);
    }
}

/// Opens the metadata log as soon as the disk has room for it. Returns `None` if the daemon is stopped first.
async fn open_metadata(daemon: &Daemon) -> Result<Option<()>, Error> {
    let (shared, mut schedule) = (&daemon.shared, backoff(&daemon.shared));
    while !shared.shutdown.is_cancelled() {
        match daemon.membership.open().await {
            Err(error) if error.is_disk_full() => trouble(shared, &error),
            opened => return opened.map(Some),
        }
        if !schedule.wait().await {
            break;
        }
    }
    Ok(None)
}

/// Has `task` counted among `tasks`, and its error sent to `failed`.
fn report_failure(
    tasks: &TaskTracker,
    failed: &tokio::sync::mpsc::Sender<Error>,
    task: tokio::task::JoinHandle<Result<(), Error>>,
) {
    let failed = failed.clone();
    tasks.spawn(async move {
        if let Err(error) = task.await.expect("a task of the daemon does not panic") {
            // The first error ends the daemon. Later ones must not wait for a reader: the daemon waits for this task.
            let _ = failed.try_send(error);
        }
    });
}

fn trouble(shared: &Shared, error: &Error) {
    if error.class() == ErrorClass::Transient {
        let said = if error.is_disk_full() {
            format!("{error}; hint: {MAKE_ROOM}")
        } else {
            error.to_string()
        };
        let before = shared.server.trouble.lock().expect(UNPOISONED).replace(said.clone());
        if before != Some(said) {
            tracing::warn!(%error, "replication was interrupted; retrying");
        }
        shared.server.enter(Phase::Starting);
        return;
    }
    let error = damage::with_fitting_hint(shared, error.to_string());
    let before = shared.server.enter(Phase::Stopped(error.clone()));
    // The attempt is repeated every few seconds, but the same error is logged only once.
    if !matches!(before, Phase::Stopped(said) if said == error) {
        tracing::error!(%error, "replication has stopped on this node until an operator fixes the cause");
    }
}

fn backoff(shared: &Shared) -> Schedule {
    Schedule::doubling(RETRY_DELAY, RETRY_DELAY_MAX).until(&shared.shutdown)
}

/// Prepares the database, and retries until it succeeds. Returns the server's major version, or `None` if the daemon is
/// stopped first.
async fn prepared(shared: &Arc<Shared>) -> Option<u16> {
    let mut schedule = backoff(shared);
    loop {
        match shared.shutdown.run_until_cancelled(prepare(shared)).await? {
            Ok(major) => return Some(major),
            Err(error) => trouble(shared, &error),
        }
        if !schedule.wait().await {
            return None;
        }
    }
}

/// This node's end of links. `pg_major` is 0 if the server's version is not known.
pub(crate) fn link_endpoint(daemon: &Daemon, pg_major: u16) -> Result<Endpoint, Error> {
    let (shared, keys) = (&daemon.shared, Arc::clone(&daemon.keys));
    let hello = Hello {
        software: env!("CARGO_PKG_VERSION").to_owned(),
        protocols: synapse_engine_transport::PROTOCOLS,
        cluster: shared.config.cluster.name.clone(),
        cell: shared.cell(),
        node: shared.me.node,
        incarnation: shared.me.incarnation,
        pg_major,
    };
    let options = synapse_engine_transport::Options::default();
    Ok(Endpoint::new(hello, keys, options, shared.shutdown.clone())?)
}

async fn links(daemon: &Daemon, tasks: &TaskTracker, pg_major: u16) -> Result<(), Error> {
    let (shared, post) = (&daemon.shared, &daemon.membership.post);
    let endpoint = link_endpoint(daemon, pg_major)?;
    let acceptor = Acceptor::bind(shared.config.cluster.listen, endpoint.clone()).await?;
    let endpoints = Arc::clone(&daemon.writer.endpoints);
    let tunnels = Box::new(move |tunnel| Arc::clone(&endpoints).serve(tunnel));
    tasks.spawn(ship::run(Arc::clone(shared), Arc::clone(post), acceptor, tunnels));
    tasks.spawn(dial::run(Arc::clone(shared), Arc::clone(post), endpoint));
    Ok(())
}

pub(crate) async fn bind(key: &str, address: SocketAddr) -> Result<TcpListener, Error> {
    TcpListener::bind(address)
        .await
        .map_err(|error| Error::Refused(format!("[api] {key} {address}: {error}; hint: choose a free port")))
}

#[cfg(test)]
mod tests;
