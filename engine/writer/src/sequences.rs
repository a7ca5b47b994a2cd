//! The writer's sequences count for the cluster: it takes them over, and reserves their numbers ahead of its sessions.
//!
//! `engine/setup/sql/sequence/writer.sql` is the server's side, and [`synapse_engine_failover::sequences`] has the law.

pub(crate) mod drawn;
pub(crate) mod follower;
pub(crate) mod lender;
mod reservation;
mod reserver;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use synapse_engine_context::config::endpoint::Writes;
use synapse_engine_context::idle::next_tick;
use synapse_engine_context::sql;
use synapse_engine_failover::DISK_TIMEOUT;
use synapse_engine_identity::fill_in_locks;
use synapse_engine_setup::{guard_tables, has_writer_sequences};
use synapse_wal_retry::Failures;
use tokio::time::{Instant, sleep};

use crate::error::Error;
use crate::host::FailoverHost;
use crate::local::Local;
use crate::sequences::drawn::Draws;
use crate::sequences::lender::Loans;
use crate::sequences::reservation::ReservationFile;
use crate::sequences::reserver::{Reserver, take};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The update writes WAL, which makes the watch of the sequences look.
const RESIGN: &str = "SELECT pg_advisory_unlock_all(); UPDATE synapse.node SET writer_place = writer_place";
const WATCHDOG: &str = include_str!("../sql/watchdog.sql");

/// This node's sequences, as a writer and as a member.
#[derive(Debug)]
pub(crate) struct Sequences {
    pub(crate) file: Arc<ReservationFile>,
    pub(crate) draws: Draws,
    pub(crate) loans: Arc<Loans>,
    reserver: tokio::sync::Mutex<Option<Reserver>>,
    has_reserved: AtomicBool,
}

impl Sequences {
    pub(crate) fn new(local: &Local) -> Self {
        Sequences {
            file: ReservationFile::new(&local.shared.config.node.data_dir, local.shared.me.incarnation),
            draws: Draws::default(),
            loans: Arc::default(),
            reserver: tokio::sync::Mutex::default(),
            has_reserved: AtomicBool::new(false),
        }
    }

    /// Whether this node has reserved numbers as a writer.
    pub(crate) fn has_reserved(&self) -> bool {
        self.has_reserved.load(Ordering::SeqCst)
    }

    /// Runs for ever on each node that may write.
    pub(crate) async fn reserve(&self, host: &FailoverHost) {
        let local = &*host.local;
        let mut failures = Failures::to("reserve the numbers of sequences").if_lasting();
        let (mut next_attempt, mut gates) = (Instant::now(), local.gates.changed.subscribe());
        loop {
            let mut slot = self.reserver.lock().await;
            let writes = local.gates.writer().is_some();
            let epoch = local.gates.memory.lock().epoch();
            let done = match slot.take() {
                Some(mut reserver) if reserver.epoch == epoch && (writes || Instant::now() < reserver.opens_by) => {
                    if writes {
                        reserver.opens_by = Instant::now();
                    }
                    let served = reserver.serve(host).await;
                    *slot = Some(reserver).filter(|reserver| !reserver.session.is_closed());
                    served
                }
                Some(reserver) => reserver.session.batch_execute(RESIGN).await.map_err(Error::from),
                None if writes && Instant::now() >= next_attempt => {
                    next_attempt = Instant::now() + RETRY_DELAY;
                    self.begin_reserving(host, &mut slot, epoch, DISK_TIMEOUT).await
                }
                None => {
                    if !writes {
                        self.draws.forget_missing();
                    }
                    drop(slot);
                    tokio::select! {
                        _ = gates.changed() => {}
                        () = next_tick(5 * POLL_INTERVAL) => {}
                    }
                    continue;
                }
            };
            drop(slot);
            if failures.note(done).is_none() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// The triggers refuse numbers that are not reserved. So the server itself leaves the writers' numbers if this process dies.
    pub(crate) async fn keep_watchdog(&self, local: &Local) {
        let mut failures = Failures::to("keep the watchdog of sequences").if_lasting();
        loop {
            next_tick(5 * POLL_INTERVAL).await;
            if local.gates.writer().is_some() && self.has_reserved() {
                let watched = async {
                    let session = sql::connect(&local.shared, "sequence watchdog").await?;
                    session
                        .batch_execute("SET client_connection_check_interval = 0")
                        .await?;
                    Ok::<_, Error>(session.batch_execute(&fill_in_locks(WATCHDOG)).await?)
                };
                if failures.note(watched.await).is_none() {
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Runs before the writer's gate opens.
    pub(crate) async fn take_over(&self, host: &FailoverHost, epoch: u64) -> Result<(), Error> {
        // A new cluster waits for all members, so that its ids begin at 1. A failover does not.
        let patience = if epoch == 1 {
            DISK_TIMEOUT
        } else {
            host.local.tick().min(RETRY_DELAY)
        };
        self.begin_reserving(host, &mut *self.reserver.lock().await, epoch, patience)
            .await
    }

    async fn begin_reserving(
        &self,
        host: &FailoverHost,
        slot: &mut Option<Reserver>,
        epoch: u64,
        patience: Duration,
    ) -> Result<(), Error> {
        let local = &*host.local;
        let reservation = self.file.stored().await.map_err(Error::Protocol)?;
        let members = local.shared.members();
        // In another cell, a node's first windows would lie within that of the writers of `main`.
        let is_alone = members.count() == 1 && local.shared.cell().is_main() && !self.loans.are_made();
        if local.config.writes != Writes::One || is_alone && !reservation.exists() {
            return Ok(());
        }
        let is_ready = if reservation.exists() {
            has_writer_sequences(&*local.session().await?).await?
        } else {
            self.draws.all_leave_to_writers(host, patience).await?
        };
        if !is_ready {
            return Ok(());
        }
        let session = match slot.take().filter(|reserver| !reserver.session.is_closed()) {
            Some(last) => last.session,
            None => sql::connect(&local.shared, "writer's sequences").await?,
        };
        // The server's own clients must not wait for a daemon that is frozen.
        let idle_ms = (2 * (DISK_TIMEOUT + local.config.failover_after)).as_millis();
        let begin = format!(
            "SET idle_session_timeout = {idle_ms}; SELECT synapse.begin_writing({})",
            writers_place(local)
        );
        self.loans.read(&session).await?;
        drawn::note_reserved(&session, &reservation).await?;
        session.batch_execute(&begin).await?;
        let has_lost_members = members.removed().next().is_some() || members.past().next().is_some();
        take(&session, true, has_lost_members && !reservation.exists()).await?;
        if !reservation.exists() {
            guard_tables(&session).await?;
            tracing::info!("sequences follow the writer from now on");
        }
        *slot = Some(Reserver::new(session, epoch));
        self.has_reserved.store(true, Ordering::SeqCst);
        local.gates.announce();
        Ok(())
    }
}

/// The cell's own place, which a member gets last. If one has it, each writer takes its own windows, and ids leap.
fn writers_place(local: &Local) -> u16 {
    let (members, last) = (local.shared.members(), local.shared.config.replication.max_nodes - 1);
    let agreed = local.membership.state();
    let place = agreed
        .and_then(|agreed| agreed.writers_place(local.shared.cell()))
        .unwrap_or(last);
    let is_taken = members.iter().any(|(_, member)| member.ordinal == Some(place));
    if is_taken { local.shared.state().ordinal } else { place }
}
