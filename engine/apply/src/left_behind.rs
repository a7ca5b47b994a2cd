//! Resends TOAST values that an UPDATE of the key did not send, if another write conflicted with it. [`Resends`] decides
//! which rows are due.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::future::{BoxFuture, try_join_all};
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::Request;
use synapse_engine_context::sent_again::SentAgain;
use synapse_engine_context::server::Phase;
use synapse_engine_context::shared::{Shared, UNPOISONED};
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_context::{captured, sql};
use synapse_engine_identity::{ColumnId, RowId};
use synapse_engine_links::peer_rpc::ask_one;
use synapse_engine_plan::{Found, Resends, Sent, Unsent};
use synapse_engine_statements::{Until, act_as_owner, send_again};
use synapse_wal_retry::Failures;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::Client;

use crate::applying::Applying;
use crate::walk;

/// The pause between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// How long a member may take to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// After rounds have failed for this long, the journals keep nothing for the rows any more. They wait in memory only.
const KEEP_TIMEOUT: Duration = Duration::from_secs(600);

/// The rows whose values are still to be sent.
#[derive(Debug, Default)]
pub(crate) struct LeftBehind {
    /// It is locked after the kernel.
    resends: Mutex<Resends>,
    more: Notify,
}

impl LeftBehind {
    /// Takes the rows that a transaction of the applier has found. It must be committed.
    pub(crate) fn take_from(&self, rows: &mut Vec<Unsent>, kernel: &Mutex<NodeKernel>) {
        if !rows.is_empty() {
            let mut kernel = lock(kernel);
            self.resends().add(&mut kernel, rows.drain(..));
            self.more.notify_one();
        }
    }

    /// Takes the rows that were found while the registers were rebuilt.
    pub(crate) fn restart(&self, kernel: &mut NodeKernel, found: Found) {
        self.resends().restart(kernel, found);
        self.more.notify_one();
    }

    fn resends(&self) -> MutexGuard<'_, Resends> {
        self.resends.lock().expect(UNPOISONED)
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
    let what = "write column values again after a conflict over a changed key, so nodes may differ in them";
    let (mut failures, mut succeeded) = (Failures::to(what).if_lasting(), Instant::now());
    loop {
        while applying.left_behind.resends().is_empty() {
            applying.left_behind.more.notified().await;
            failures.reset();
            succeeded = Instant::now();
        }
        if failures.note(round(applying).await).is_some() {
            succeeded = Instant::now();
        }
        if succeeded.elapsed() > KEEP_TIMEOUT
            && let Some(kernel) = applying.shared.stream.kernel()
        {
            lock(&kernel).keep_after(None);
        }
        sleep(ROUND_INTERVAL).await;
    }
}

async fn round(applying: &Arc<Applying>) -> Result<(), Error> {
    let (shared, left_behind) = (&applying.shared, &applying.left_behind);
    let kernel = shared
        .stream
        .kernel()
        .filter(|_| shared.server.phase() == Phase::Streaming);
    let kernel = kernel.ok_or_else(|| Error::TryAgain("this node is starting".to_owned()))?;
    let round = {
        let kernel = lock(&kernel);
        left_behind.resends().begin(&kernel)
    };
    let (following, of) = (Arc::clone(applying), round.clone());
    let followed = tokio::task::spawn_blocking(move || {
        walk::changes(&following.shared, &of.after, &of.known, |journalled| {
            following.left_behind.resends().follow(&of, journalled);
            Ok(())
        })
    });
    followed.await.map_err(|error| Error::TryAgain(error.to_string()))??;
    let journalled = shared.logs.own()?.end();
    let (due, mut sent) = (left_behind.resends().due(&round, journalled), Vec::new());
    let done = send_all(shared, &due, &mut sent).await;
    let mut kernel = lock(&kernel);
    left_behind.resends().end(&mut kernel, round, &sent);
    done
}

/// `sent` gets the rows that capture has read. A row that fails does not hold up the others.
async fn send_all(shared: &Arc<Shared>, due: &[Unsent], sent: &mut Vec<(RowId, Sent)>) -> Result<(), Error> {
    if due.is_empty() {
        return Ok(());
    }
    require_able_peers(shared).await?;
    // Its transactions are captured as local ones, and no trigger acts on what it writes.
    let mut client = sql::connect(shared, "values left behind").await?;
    client.batch_execute(sql::WITHOUT_TRIGGERS).await?;
    let (mut committed, mut outcome) = (Vec::new(), Ok(()));
    for unsent in due {
        match send(shared, &mut client, unsent).await {
            Ok(sent) => committed.push((unsent.row, sent)),
            Err(error) => outcome = Err(error),
        }
    }
    captured::last(shared, &client).await?;
    if let rows @ 1.. = committed.iter().filter(|(_, sent)| *sent == Sent::Values).count() {
        tracing::info!(
            rows,
            "wrote column values again, because nodes may differ in them after a conflict over a changed key"
        );
    }
    *sent = committed;
    outcome
}

/// A member of version 0.1.0 would let the values win against an application's writes.
async fn require_able_peers(shared: &Arc<Shared>) -> Result<(), Error> {
    let mut peers = shared.nodes();
    peers.remove(&shared.me.node);
    if peers.len() < shared.peers_expected() {
        return Err(Error::TryAgain("not all members are known yet".to_owned()));
    }
    let asked = peers.into_iter().map(async |node| {
        match timeout(ANSWER_TIMEOUT, ask_one(shared, node, Request::KnowsResends)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(Error::TryAgain(format!(
                "{node} does not answer, or runs version 0.1.0; hint: start it, upgrade it, or remove it from the cluster"
            ))),
        }
    });
    try_join_all(asked).await.map(drop)
}

/// One row in a transaction: it holds no lock while it waits for another.
async fn send(shared: &Shared, client: &mut Client, unsent: &Unsent) -> Result<Sent, Error> {
    let Some(table) = shared.directory().by_id(unsent.row.table).map(Arc::clone) else {
        return Ok(Sent::Nothing);
    };
    let columns: Vec<ColumnId> = unsent
        .columns
        .iter()
        .copied()
        .filter(|id| table.at(*id).writable)
        .collect();
    if columns.is_empty() {
        return Ok(Sent::Nothing);
    }
    let named = table.key.iter().chain(&columns).map(|id| table.at(*id).name.clone());
    let message = SentAgain {
        columns: named.collect(),
    };
    let transaction = client.transaction().await?;
    message.announce(shared, transaction.client()).await?;
    sql::keep_shards(shared, transaction.client()).await?;
    act_as_owner(&transaction, &table, Until::Commit).await?;
    let exists = send_again(transaction.client(), &table, &unsent.key.row(), &columns).await?;
    if shared.is_in_doubt() {
        return Err(Error::TryAgain("this node is undoing void commits".to_owned()));
    }
    transaction.commit().await?;
    Ok(if exists { Sent::Values } else { Sent::Nothing })
}
