//! The writer's sequences count for the cluster: it takes them over, and reserves their numbers ahead of its sessions.
//!
//! `engine/setup/sql/sequence/writer.sql` is the server's side, and [`synapse_engine_failover::sequences`] has the law.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_failover::sequences::reserve;
use synapse_engine_failover::{DISK_TIMEOUT, Journal, Server};
use synapse_engine_local::config::endpoint::Writes;
use synapse_engine_local::error::Error;
use synapse_engine_local::sql;
use synapse_engine_replication::Members;
use synapse_engine_setup::{guard_tables, has_writer_sequences};
use tokio::time::{Instant, sleep};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::Writer;
use crate::drawn::{self, try_again};
use crate::failing::Failing;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// After a look at all sequences it rests this many times as long. Sessions that cannot wait for that ask.
const REST: u32 = 50;
/// Whether a session asks, and then the end of the WAL.
const AWAIT: &str = "SELECT synapse.await_draws(), (pg_current_wal_insert_lsn() - '0/0')::int8";
/// The update writes WAL, which makes the watch of the sequences look.
const RESIGN: &str = "SELECT pg_advisory_unlock_all(); UPDATE synapse.node SET writer_place = writer_place";
const WATCHDOG: &str = include_str!("../sql/watchdog.sql");

/// The session whose lock tells the server that its sequences count for the cluster.
#[derive(Debug)]
pub(crate) struct Reserver {
    session: Client,
    epoch: u64,
    /// Until when it waits for the writer's gate to open.
    opens_by: Instant,
    /// The members that the last reservation went to.
    told: Option<Arc<Members>>,
    /// Where the WAL ended at the last look at all sequences, and when the next may be.
    looked: (i64, Instant),
}

impl Writer {
    /// Runs for ever on each node that may write.
    pub(crate) async fn reserve_sequences(&self) {
        let (mut failing, mut next_attempt) = (Failing::default(), Instant::now());
        loop {
            let mut slot = self.reserver.lock().await;
            let writes = self.write_gate().is_some();
            let epoch = self.memory.lock().epoch();
            let done = match slot.take() {
                Some(mut it) if it.epoch == epoch && (writes || Instant::now() < it.opens_by) => {
                    if writes {
                        it.opens_by = Instant::now();
                    }
                    let served = self.serve_draws(&mut it).await;
                    *slot = Some(it).filter(|it| !it.session.is_closed());
                    served
                }
                Some(it) => it.session.batch_execute(RESIGN).await.map_err(Error::from),
                None if writes && Instant::now() >= next_attempt => {
                    next_attempt = Instant::now() + RETRY_DELAY;
                    self.begin_reserving(&mut slot, epoch, DISK_TIMEOUT).await
                }
                None => {
                    if !writes {
                        self.state().keep_sequences.clear();
                    }
                    drop(slot);
                    sleep(POLL_INTERVAL).await;
                    continue;
                }
            };
            drop(slot);
            if failing.note("reserve the numbers of sequences", done).is_none() {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// The triggers refuse numbers that are not reserved. So the server itself leaves the writers' numbers if this process dies.
    pub(crate) async fn keep_watchdog(&self) {
        let mut failing = Failing::default();
        loop {
            sleep(5 * POLL_INTERVAL).await;
            if self.write_gate().is_some() && self.state().reserves {
                let watched = async {
                    let session = sql::connect(&self.shared, "sequence watchdog").await?;
                    session
                        .batch_execute("SET client_connection_check_interval = 0")
                        .await?;
                    Ok::<_, Error>(session.batch_execute(WATCHDOG).await?)
                };
                if failing.note("keep the watchdog of sequences", watched.await).is_none() {
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Before the writer's gate opens.
    pub(crate) async fn take_over_sequences(&self, epoch: u64) -> Result<(), Error> {
        // A new cluster waits for all members, so that its ids begin at 1. A failover does not.
        let patience = if epoch == 1 {
            DISK_TIMEOUT
        } else {
            self.tick().min(RETRY_DELAY)
        };
        self.begin_reserving(&mut *self.reserver.lock().await, epoch, patience)
            .await
    }

    async fn begin_reserving(&self, slot: &mut Option<Reserver>, epoch: u64, patience: Duration) -> Result<(), Error> {
        let (reservation, members) = (self.reservation().await.map_err(try_again)?, self.shared.members());
        // In another cell, a node's first windows would lie within that of the writers of `main`.
        let is_alone = members.count() == 1 && self.shared.cell().is_main();
        if self.config.writes != Writes::One || is_alone && !reservation.exists() {
            return Ok(());
        }
        let is_ready = if reservation.exists() {
            has_writer_sequences(&*self.session().await?).await?
        } else {
            self.all_leave_sequences(patience).await?
        };
        if !is_ready {
            return Ok(());
        }
        let session = match slot.take().filter(|it| !it.session.is_closed()) {
            Some(last) => last.session,
            None => sql::connect(&self.shared, "writer's sequences").await?,
        };
        // The server's own clients must not wait for a daemon that is frozen.
        let idle_ms = (2 * (DISK_TIMEOUT + self.config.failover_after)).as_millis();
        let begin = format!(
            "SET idle_session_timeout = {idle_ms}; SELECT synapse.begin_writing({})",
            self.writers_place()
        );
        drawn::note_reserved(&session, &reservation).await?;
        session.batch_execute(&begin).await?;
        let has_lost_members = members.removed().next().is_some() || members.past().next().is_some();
        take(&session, true, has_lost_members && !reservation.exists()).await?;
        if !reservation.exists() {
            guard_tables(&session).await?;
            tracing::info!("sequences follow the writer from now on");
        }
        *slot = Some(Reserver {
            session,
            epoch,
            opens_by: Instant::now() + DISK_TIMEOUT,
            told: None,
            looked: (0, Instant::now()),
        });
        self.state().reserves = true;
        self.announce();
        Ok(())
    }

    /// The cell's own place, which a member gets last. If one has it, each writer takes its own windows, and ids leap.
    fn writers_place(&self) -> u16 {
        let (members, last) = (self.shared.members(), self.shared.config.replication.max_nodes - 1);
        let agreed = self.membership.state();
        let place = agreed
            .and_then(|it| it.writers_place(self.shared.cell()))
            .unwrap_or(last);
        let is_taken = members.iter().any(|(_, member)| member.ordinal == Some(place));
        if is_taken { self.shared.state().ordinal } else { place }
    }

    async fn serve_draws(&self, it: &mut Reserver) -> Result<(), Error> {
        let row = it.session.query_typed_one(AWAIT, &[]).await?;
        let (is_asked, wal_end, began): (bool, i64, _) = (row.try_get(0)?, row.try_get(1)?, Instant::now());
        let members = self.shared.members();
        let is_told = it
            .told
            .as_ref()
            .is_some_and(|told| told.origins().eq(members.origins()));
        let looks_at_all = !is_told || wal_end != it.looked.0 && began >= it.looked.1;
        if !is_asked && !looks_at_all {
            return Ok(());
        }
        let all = [(&looks_at_all as _, Type::BOOL)];
        let planned = it
            .session
            .query_typed_one("SELECT synapse.plan_reservation($1)", &all)
            .await?;
        if looks_at_all {
            it.looked = (wal_end, began + (began.elapsed() * REST).min(2 * DISK_TIMEOUT));
        }
        if planned.try_get(0)? || !is_told {
            let ends = drawn::of_writers(&it.session)
                .await?
                .into_iter()
                .map(|(name, _, end)| (name, end));
            reserve(self, it.epoch, ends.collect()).await.map_err(try_again)?;
        }
        it.session
            .batch_execute(&format!("SELECT synapse.confirm_reservation({wal_end})"))
            .await?;
        if !is_told {
            let place = format!("UPDATE synapse.node SET writer_place = {}", self.writers_place());
            it.session.batch_execute(&place).await?;
            it.told = Some(members);
        }
        // A transaction that was open at the takeover may have created more.
        if looks_at_all {
            take(&it.session, false, false).await?;
        }
        Ok(())
    }
}

/// Each call is a transaction, and takes a part of the server's lock table.
async fn take(session: &Client, all: bool, scans: bool) -> Result<(), Error> {
    let mut after = Some(0_u32);
    while let Some(last) = after {
        let sql = format!("SELECT synapse.take_sequences({last}, {all}, {scans})");
        after = session.query_typed_one(&sql, &[]).await?.try_get(0)?;
    }
    Ok(())
}
