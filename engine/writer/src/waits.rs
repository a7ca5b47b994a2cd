//! Who waits for whom on this server, for the detection of deadlocks between cells.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_context::shared::UNPOISONED;
use synapse_shard_twophase::{Name, Process, ServerProcess, Wait};
use tokio::time::Instant;

use crate::error::Error;
use crate::local::Local;

/// An endpoint names its processes again several times within this time, for as long as they wait.
const NAMED_FOR: Duration = Duration::from_secs(2);
/// So many deadlocks are remembered for operators.
const DEADLOCKS_MAX: usize = 16;
/// A prepared transaction is process 0. The last two say whether the waiter is an applier, and whether a final branch is prepared.
const WAITS: &str = "WITH a AS MATERIALIZED (\
        SELECT pid, leader_pid, wait_event_type, coalesce(extract(epoch FROM xact_start) * 1000000, 0)::int8 AS began, \
               usename = session_user AND application_name LIKE 'synapsed apply %' AS applies FROM pg_stat_activity \
        UNION ALL SELECT 0, NULL, NULL, 0, false) \
    SELECT DISTINCT l.pid::oid, l.began, (extract(epoch FROM waitstart) * 1000000)::int8, b.pid::oid, b.began, l.applies IS TRUE, \
           EXISTS (SELECT FROM pg_prepared_xacts WHERE gid ~ '^synapse part .* (final|carried)$') \
      FROM a w JOIN pg_locks USING (pid) JOIN a l ON l.pid = coalesce(w.leader_pid, w.pid), unnest(pg_blocking_pids(l.pid)) AS blocker \
      JOIN a b ON b.pid = blocker WHERE w.wait_event_type = 'Lock' AND waitstart IS NOT NULL AND NOT granted LIMIT 100000";

/// Reads the waits for locks, and remembers the last deadlocks.
#[derive(Debug)]
pub struct LockWaits {
    local: Arc<Local>,
    /// The transactions of the processes that endpoints have named, and when they last did.
    names: Mutex<BTreeMap<ServerProcess, (Name, Instant)>>,
    deadlocks: Mutex<VecDeque<(Instant, Vec<Wait>)>>,
}

impl LockWaits {
    pub(crate) fn new(local: &Arc<Local>) -> Self {
        LockWaits {
            local: Arc::clone(local),
            names: Mutex::default(),
            deadlocks: Mutex::default(),
        }
    }

    pub(crate) fn note_deadlock(&self, cycle: Vec<Wait>) {
        let mut deadlocks = self.deadlocks.lock().expect(UNPOISONED);
        deadlocks.truncate(DEADLOCKS_MAX - 1);
        deadlocks.push_front((Instant::now(), cycle));
    }

    /// The last deadlocks between cells whose victims have waited on this server, and how long ago they were.
    #[must_use]
    pub fn deadlocks(&self) -> Vec<(Duration, Vec<Wait>)> {
        let aged = |(at, cycle): &(Instant, Vec<Wait>)| (at.elapsed(), cycle.clone());
        self.deadlocks.lock().expect(UNPOISONED).iter().map(aged).collect()
    }

    /// The waits for locks on this server, with the names that endpoints give here and have given lately.
    ///
    /// # Errors
    /// When the server cannot be read.
    pub async fn read(&self, named: Vec<(ServerProcess, Name)>) -> Result<Vec<Wait>, Error> {
        {
            let (mut names, now) = (self.names.lock().expect(UNPOISONED), Instant::now());
            names.retain(|_, (_, heard)| now - *heard < NAMED_FOR);
            names.extend(named.into_iter().map(|(backend, name)| (backend, (name, now))));
        }
        let rows = self.local.shared_rows(WAITS).await?;
        let agreed = self.local.membership.state().unwrap_or_default();
        let is_late = rows.iter().any(|row| row.get(5)) && !self.local.shared.late_turns(&agreed).await?.is_empty();
        let names = self.names.lock().expect(UNPOISONED);
        let wait = |row: &tokio_postgres::Row| {
            let process = |at: usize, is_of_late_commit: bool| {
                let (pid, began) = (row.try_get(at)?, row.try_get(at + 1)?);
                let backend = ServerProcess { pid, began };
                let of = names.get(&backend).map(|(name, _)| *name);
                let of = of.or(is_of_late_commit.then_some(Name::LATE));
                Ok::<_, Error>(Process { backend, of })
            };
            Ok(Wait {
                cell: self.local.shared.cell(),
                waiter: process(0, is_late && row.try_get(5)?)?,
                since: row.try_get(2)?,
                blocker: process(3, row.try_get::<_, u32>(3)? == 0 && row.try_get(6)?)?,
            })
        };
        rows.iter().map(wait).collect()
    }
}
