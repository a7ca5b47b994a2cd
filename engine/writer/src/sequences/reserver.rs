//! The writer's session, which reserves numbers ahead of the sessions that draw them.

use std::sync::Arc;

use synapse_engine_failover::DISK_TIMEOUT;
use synapse_engine_failover::sequences::reserve;
use synapse_engine_replication::Members;
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::host::FailoverHost;
use crate::sequences::{drawn, writers_place};

/// After a look at all sequences it rests this many times as long. Sessions that cannot wait for that ask.
const REST: u32 = 50;
/// Whether a session asks, and then the end of the WAL.
const AWAIT: &str = "SELECT synapse.await_draws(), (pg_current_wal_insert_lsn() - '0/0')::int8";

/// The session whose lock tells the server that its sequences count for the cluster.
#[derive(Debug)]
pub(crate) struct Reserver {
    pub(super) session: Client,
    pub(super) epoch: u64,
    /// Until when it waits for the writer's gate to open.
    pub(super) opens_by: Instant,
    /// The members that the last reservation went to.
    told: Option<Arc<Members>>,
    /// Where the WAL ended at the last look at all sequences, and when the next may be.
    looked: (i64, Instant),
}

impl Reserver {
    pub(super) fn new(session: Client, epoch: u64) -> Self {
        Reserver {
            session,
            epoch,
            opens_by: Instant::now() + DISK_TIMEOUT,
            told: None,
            looked: (0, Instant::now()),
        }
    }

    /// Waits a moment for sessions that need numbers, and reserves those.
    pub(super) async fn serve(&mut self, host: &FailoverHost) -> Result<(), Error> {
        let row = self.session.query_typed_one(AWAIT, &[]).await?;
        let (is_asked, wal_end, began): (bool, i64, _) = (row.try_get(0)?, row.try_get(1)?, Instant::now());
        let members = host.local.shared.members();
        let is_told = self
            .told
            .as_ref()
            .is_some_and(|told| told.origins().eq(members.origins()));
        let looks_at_all = !is_told || wal_end != self.looked.0 && began >= self.looked.1;
        if !is_asked && !looks_at_all {
            return Ok(());
        }
        let all = [(&looks_at_all as _, Type::BOOL)];
        let planned = self
            .session
            .query_typed_one("SELECT synapse.plan_reservation($1)", &all)
            .await?;
        if looks_at_all {
            self.looked = (wal_end, began + (began.elapsed() * REST).min(2 * DISK_TIMEOUT));
        }
        let has_placed = host.sequences.loans.make_room(&self.session).await?;
        if planned.try_get(0)? || has_placed || !is_told {
            let ends = drawn::of_writers(&self.session)
                .await?
                .into_iter()
                .map(|(name, _, end)| (name, end));
            reserve(host, self.epoch, ends.collect(), drawn::skips(&self.session).await?)
                .await
                .map_err(Error::Protocol)?;
        }
        self.session
            .batch_execute(&format!("SELECT synapse.confirm_reservation({wal_end})"))
            .await?;
        if !is_told {
            let place = format!("UPDATE synapse.node SET writer_place = {}", writers_place(&host.local));
            self.session.batch_execute(&place).await?;
            self.told = Some(members);
        }
        // A transaction that was open at the takeover may have created more.
        if looks_at_all {
            take(&self.session, false, false).await?;
        }
        Ok(())
    }
}

/// Each call is a transaction, and takes a part of the server's lock table.
pub(super) async fn take(session: &Client, all: bool, scans: bool) -> Result<(), Error> {
    let mut after = Some(0_u32);
    while let Some(last) = after {
        let sql = format!("SELECT synapse.take_sequences({last}, {all}, {scans})");
        after = session.query_typed_one(&sql, &[]).await?.try_get(0)?;
    }
    Ok(())
}
