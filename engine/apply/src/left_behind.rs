//! Writes TOAST values again that an UPDATE of the key did not send, if another write conflicted with it.
//!
//! The law: such a write does not win against a later write of an application. It is made only after a conflict, and
//! only when this node has applied all that every member has committed. What is committed elsewhere from then on is
//! newer than its stamp, unless this node has seen something newer still. It carries no other column
//! ([`synapse_engine_local::sent_again`]).

mod caught_up;
mod rows;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_identity::VersionVector;
use synapse_engine_local::error::Error;
use synapse_engine_local::sent_again::SentAgain;
use synapse_engine_local::shared::{Shared, UNPOISONED};
use synapse_engine_local::sql;
use synapse_engine_local::stream::{NodeKernel, lock};
use synapse_engine_session::{Until, act_as_owner, send_again};
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::applying::Applying;
use crate::walk;
use caught_up::{Behind, caught_up};
use rows::Rows;
pub(crate) use rows::{Found, Unsent};

/// How often what could not be done is tried again.
const AGAIN_EVERY: Duration = Duration::from_secs(1);
/// After so many rows this node makes sure again that it has caught up.
const ROUND_ROWS_MAX: u64 = 64;
/// How often the log says that rows cannot be sent.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// The rows whose values are still to be sent.
#[derive(Debug, Default)]
pub(crate) struct LeftBehind {
    waiting: Mutex<Waiting>,
    more: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    rows: Rows,
    /// The rows have followed the key changes of the transactions up to here.
    followed: VersionVector,
}

/// Why a round has not sent its rows.
#[derive(Debug, thiserror::Error)]
enum Unable {
    #[error(transparent)]
    Behind(#[from] Behind),
    #[error(transparent)]
    Failed(#[from] Error),
}

impl LeftBehind {
    /// Takes the rows that a transaction of the applier has found. It must be committed.
    pub(crate) fn take_from(&self, rows: &mut Vec<Unsent>, kernel: &Mutex<NodeKernel>) {
        if !rows.is_empty() {
            let known = walk::known(&lock(kernel));
            self.add(std::mem::take(rows), known);
        }
    }

    /// Adds rows under the keys that they have after the transactions `known`.
    pub(crate) fn add(&self, rows: Vec<Unsent>, known: VersionVector) {
        let mut waiting = self.waiting();
        if waiting.rows.is_empty() {
            waiting.followed = known;
        }
        for unsent in rows {
            waiting.rows.add(unsent);
        }
        self.more.notify_one();
    }

    /// Follows the rows through the key changes that this node has come to know since the last call.
    fn follow(&self, shared: &Shared) -> Result<(), Error> {
        let Some(kernel) = shared.stream.kernel() else {
            return Ok(());
        };
        let known = walk::known(&lock(&kernel));
        let after = self.waiting().followed.clone();
        let mut visited = VersionVector::new();
        walk::changes(shared, &after, &known, |stamp, mapping, change| {
            self.waiting().rows.follow(mapping, change);
            visited.advance(stamp.txn.origin, stamp.txn.lsn);
            Ok(())
        })?;
        self.waiting().followed.join(&visited);
        Ok(())
    }

    fn is_empty(&self) -> bool {
        self.waiting().rows.is_empty()
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().expect(UNPOISONED)
    }
}

/// Sends these values until the daemon stops.
///
/// # Errors
/// None: what cannot be sent now is tried again.
pub fn run(applying: Arc<Applying>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let shutdown = &applying.shared.shutdown;
        shutdown.run_until_cancelled(send_for_ever(&applying)).await;
        Ok(())
    })
}

async fn send_for_ever(applying: &Arc<Applying>) {
    let mut warn_at = None;
    loop {
        while applying.left_behind.is_empty() {
            applying.left_behind.more.notified().await;
        }
        match round(applying).await {
            Ok(rows) => {
                warn_at = None;
                tracing::info!(
                    rows,
                    "wrote column values again, because nodes may differ in them after a conflict over a changed key"
                );
            }
            Err(error) => {
                // It is usual to lag for a moment.
                let grace = match error {
                    Unable::Behind(_) => WARN_EVERY,
                    Unable::Failed(_) => Duration::ZERO,
                };
                if *warn_at.get_or_insert(Instant::now() + grace) <= Instant::now() {
                    warn_at = Some(Instant::now() + WARN_EVERY);
                    tracing::warn!(
                        %error,
                        "cannot write column values again after a conflict over a changed key, so nodes may differ in them; retrying"
                    );
                }
                tokio::time::sleep(AGAIN_EVERY).await;
            }
        }
    }
}

/// Returns the number of rows that no longer wait.
async fn round(applying: &Arc<Applying>) -> Result<u64, Unable> {
    let (shared, left_behind) = (&applying.shared, &applying.left_behind);
    let is_caught_up = caught_up(shared).await;
    // Also while this node is behind: the journals forget what all members have applied.
    let following = Arc::clone(applying);
    let followed = tokio::task::spawn_blocking(move || following.left_behind.follow(&following.shared));
    followed.await.map_err(|error| Error::TryAgain(error.to_string()))??;
    is_caught_up?;
    let mut client = connect(shared).await?;
    for sent in 0..ROUND_ROWS_MAX {
        let Some(unsent) = left_behind.waiting().rows.take() else {
            return Ok(sent);
        };
        if let Err(error) = send(shared, &mut client, &unsent).await {
            left_behind.waiting().rows.add(unsent);
            return Err(error.into());
        }
    }
    Ok(ROUND_ROWS_MAX)
}

/// One row in a transaction: it holds no lock while it waits for another.
async fn send(shared: &Shared, client: &mut Client, unsent: &Unsent) -> Result<(), Error> {
    let Some((table, columns)) = unsent.now(shared) else {
        return Ok(());
    };
    let named = table.key.iter().chain(&columns).map(|id| table.at(*id).name.clone());
    let message = SentAgain {
        columns: named.collect(),
    };
    let transaction = client.transaction().await?;
    message.announce(shared, transaction.client()).await?;
    act_as_owner(&transaction, &table, Until::Commit).await?;
    send_again(transaction.client(), &table, &unsent.key.row(), &columns).await?;
    Ok(transaction.commit().await?)
}

/// A session whose transactions are captured as local ones; no trigger acts on what it writes.
async fn connect(shared: &Shared) -> Result<Client, Error> {
    let client = sql::connect(shared, "values left behind").await?;
    client.batch_execute(sql::WITHOUT_TRIGGERS).await?;
    Ok(client)
}
