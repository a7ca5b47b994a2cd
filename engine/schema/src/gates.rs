//! Makes applications wait before a fenced table, while the daemon's sessions pass. `setup/sql/ddl/fence.sql` says how.
//!
//! No law rests on a gate. Without one, a writer meets the fence and gets SQLSTATE 40001.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::sql;
use tokio::time::Instant;
use tokio_postgres::Client;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Each gate takes a connection.
const GATES_MAX: usize = 16;
/// How long transactions that came before a gate may take. All others wait meanwhile.
const BUSY_MAX: Duration = Duration::from_secs(3);
/// These sessions must not wait for each other. The settings open the gates of a daemon that dies or hangs.
const SET_UP: &str = "SELECT pg_advisory_unlock_all(); SET synchronous_commit = off; \
    SET idle_in_transaction_session_timeout = '5s'; SET client_connection_check_interval = '200ms'";

/// The gates of one turn. They open when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Gates {
    anchor: Option<(Arc<Client>, DropGuard)>,
    shut: Vec<((u32, bool), DropGuard)>,
}

impl Gates {
    /// Shuts gates before tables, each for readers too or not. Returns whether the transactions that used them have ended.
    pub(crate) async fn shut(&mut self, shared: &Shared, spare: &Spare, tables: &[(u32, bool)]) -> Result<bool, Error> {
        let Some(anchor) = self.anchor(shared, spare).await? else {
            return Ok(true);
        };
        let new = tables
            .iter()
            .filter(|table| self.shut.iter().all(|(shut, _)| shut != *table));
        let mut sessions = Vec::new();
        for table in new.take(GATES_MAX - self.shut.len()).copied().collect::<Vec<_>>() {
            sessions.extend(spare.take(shared).await?.map(|client| (table, client)));
        }
        let deadline = Instant::now() + BUSY_MAX;
        let mut gates = Vec::new();
        for (table, client) in sessions {
            if !until(&anchor, "anchor", table, deadline).await? {
                return Ok(false);
            }
            gates.push((table, queue(&anchor, client, table, spare.clone()).await?));
        }
        // A transaction that holds one table is let through to another one. So each is looked at twice.
        for (table, _) in gates.iter().chain(&gates[..gates.len().saturating_sub(1)]) {
            if !until(&anchor, "idle", *table, deadline).await? {
                return Ok(false);
            }
        }
        self.shut.extend(gates);
        Ok(true)
    }

    async fn anchor(&mut self, shared: &Shared, spare: &Spare) -> Result<Option<Arc<Client>>, Error> {
        if self.anchor.as_ref().is_none_or(|(client, _)| client.is_closed()) {
            let Some(client) = spare.take(shared).await? else {
                return Ok(None);
            };
            client.batch_execute("BEGIN").await?;
            let open = CancellationToken::new();
            tokio::spawn(logged(let_daemon_pass(
                Arc::clone(&client),
                open.clone(),
                spare.clone(),
            )));
            self.anchor = Some((client, open.drop_guard()));
        }
        Ok(self.anchor.as_ref().map(|(client, _)| Arc::clone(client)))
    }
}

/// Sessions that wait for the next turn. Connecting takes longer than all else, and changes come in runs.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spare(Arc<Mutex<Vec<Arc<Client>>>>);

impl Spare {
    /// `None` if the server has no connection left.
    async fn take(&self, shared: &Shared) -> Result<Option<Arc<Client>>, Error> {
        let kept = self.0.lock().expect(UNPOISONED).pop();
        if let Some(client) = kept.filter(|client| !client.is_closed()) {
            return Ok(Some(client));
        }
        match sql::connect(shared, "gate").await {
            Ok(client) => {
                client.batch_execute(SET_UP).await?;
                Ok(Some(Arc::new(client)))
            }
            Err(error) => {
                tracing::warn!(%error, "writers of a fenced table get errors instead of waiting");
                Ok(None)
            }
        }
    }

    fn keep(&self, client: Arc<Client>) {
        self.0.lock().expect(UNPOISONED).push(client);
    }

    pub(crate) fn close(&self) {
        self.0.lock().expect(UNPOISONED).clear();
    }
}

async fn until(anchor: &Client, act: &str, (table, readers): (u32, bool), deadline: Instant) -> Result<bool, Error> {
    loop {
        let sql = format!("SELECT WHERE synapse.gate('{act}', {table}, {readers})");
        let done = !anchor.query_typed(&sql, &[]).await?.is_empty();
        if done || Instant::now() > deadline {
            return Ok(done);
        }
    }
}

/// Returns when `client` stands in the queue of the table's lock.
async fn queue(
    anchor: &Arc<Client>,
    client: Arc<Client>,
    (table, readers): (u32, bool),
    spare: Spare,
) -> Result<DropGuard, Error> {
    let pid: i32 = client.query_one("SELECT pg_backend_pid()", &[]).await?.try_get(0)?;
    let (open, canceller) = (CancellationToken::new(), Arc::clone(anchor));
    let guard = open.clone().drop_guard();
    let waits = tokio::spawn(logged(async move {
        let waiting = async {
            client
                .batch_execute(&format!("SELECT synapse.gate('wait', {table}, {readers})"))
                .await
        };
        let mut signalled = false;
        let cancelling = async {
            open.cancelled().await;
            // A signal that comes before the statement is lost.
            loop {
                tokio::time::sleep(Duration::from_millis(20)).await;
                signalled = true;
                canceller.execute("SELECT pg_cancel_backend($1)", &[&pid]).await?;
            }
        };
        let ended = tokio::select! {
            ended = waiting => ended,
            failed = cancelling => failed,
        };
        // A late signal would meet the session's next use.
        if !signalled {
            spare.keep(client);
        }
        Ok(ended?)
    }));
    let stands = format!("SELECT WHERE cardinality(pg_blocking_pids({pid})) > 0");
    while !waits.is_finished() && anchor.query_typed(&stands, &[]).await?.is_empty() {}
    Ok(guard)
}

async fn let_daemon_pass(anchor: Arc<Client>, open: CancellationToken, spare: Spare) -> Result<(), Error> {
    let pass = anchor.prepare("SELECT synapse.let_daemon_pass()").await?;
    while !open.is_cancelled() && anchor.query_one(&pass, &[]).await?.try_get(0)? {}
    anchor.batch_execute("ROLLBACK").await?;
    open.cancelled().await;
    spare.keep(anchor);
    Ok(())
}

async fn logged(task: impl Future<Output = Result<(), Error>>) {
    if let Err(error) = task.await {
        tracing::info!(%error, "a gate has opened early");
    }
}
