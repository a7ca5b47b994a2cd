//! The task that mends orphans: each entry of `synapse.orphans` in an ordinary transaction of this node.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::server::Phase;
use synapse_engine_context::sql;
use synapse_engine_replication::Outcome;
use synapse_engine_statements::{ForeignKey, Until, see_names};
use synapse_wal_retry::Failures;
use synapse_wal_types::ErrorClass;
use tokio::time::Instant;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Transaction};

use super::entry::{self, Entry, Whereabouts};
use super::keys::{self, Keys};
use super::{OrphanCounts, Rule, delete, in_force, note, restore};
use crate::applying::Applying;
use crate::conflicts::Met;

/// How often what could not be done is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How often entries that were reported and stay are looked at again.
const REPORTED_INTERVAL: Duration = Duration::from_secs(5);

const AFTER_VOID: &str = "a write on this node depended on a void commit, which was undone; hint: synapse.orphans \
     shows the references and synapse.voided the commit: point the rows at another row, or delete them";

/// The result for an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Mended {
    /// There is nothing to mend: the referring rows are gone, or the referenced row exists.
    Nothing,
    /// The referenced row was restored.
    Restored,
    /// The referring rows were deleted.
    Deleted,
    /// The referring rows stay as they are, because that is the table's rule.
    Reported,
    /// The referring rows stay as they are while the referenced row is displaced.
    Displaced,
    /// The referring rows stay as they are, for this reason.
    Stuck(String),
}

/// A session, and when it last looked at reported entries.
struct Mender {
    client: Client,
    told_at: Option<Instant>,
}

/// Mends until the daemon stops.
///
/// # Errors
/// None: what cannot be mended now is tried again.
pub fn run(applying: Arc<Applying>) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        let mut mender = None;
        let mut failures = Failures::to("repair foreign keys");
        loop {
            // Shutdown does not wait for a statement: what it would have mended is mended after the next start.
            let round = tokio::select! {
                () = applying.shared.shutdown.cancelled() => return Ok(()),
                round = round(&applying, &mut mender) => round,
            };
            let looked = failures.note(round).unwrap_or(false);
            // While there is nothing to mend, the server gets no queries.
            let rests = looked && *applying.orphans.counts.borrow() == OrphanCounts::default();
            tokio::select! {
                () = applying.shared.shutdown.cancelled() => return Ok(()),
                () = applying.orphans.found.notified() => {}
                () = tokio::time::sleep(RETRY_DELAY), if !rests => {}
            }
        }
    })
}

/// Returns whether all entries were looked at. After a failure the next round connects again.
async fn round(applying: &Applying, mender: &mut Option<Mender>) -> Result<bool, Error> {
    // Before that phase a node may have rows whose deletion it has not heard of yet, and writes nothing by itself.
    if applying.shared.server.phase() != Phase::Streaming {
        return Ok(false);
    }
    let mut here = match mender.take().filter(|mender| !mender.client.is_closed()) {
        Some(here) => here,
        None => Mender::connect(applying).await?,
    };
    here.mend_all(applying).await?;
    *mender = Some(here);
    Ok(true)
}

impl Mender {
    async fn connect(applying: &Applying) -> Result<Self, Error> {
        let client = sql::connect(&applying.shared, "foreign keys").await?;
        // The session has no replication origin and writes no marker. Its transactions are local ones, captured and
        // stamped like any other.
        client.batch_execute(sql::WITHOUT_TRIGGERS).await?;
        Ok(Mender { client, told_at: None })
    }

    /// Mends the waiting entries. When it is time, also looks at the reported ones.
    async fn mend_all(&mut self, applying: &Applying) -> Result<(), Error> {
        self.pass(applying, false).await?;
        if self.told_at.is_none_or(|at| at.elapsed() >= REPORTED_INTERVAL) {
            self.told_at = Some(Instant::now());
            self.pass(applying, true).await?;
        }
        entry::sweep(&self.client).await?;
        let counts = entry::counts(&self.client).await?;
        applying.orphans.counts.send_if_modified(|known| {
            let changed = *known != counts;
            *known = counts;
            changed
        });
        Ok(())
    }

    async fn pass(&mut self, applying: &Applying, told: bool) -> Result<(), Error> {
        let mut after = 0;
        loop {
            let entries = entry::read(&self.client, told, after).await?;
            let Some(last) = entries.last() else { return Ok(()) };
            after = last.id;
            let keys = keys::refresh(applying, &self.client).await?;
            for entry in &entries {
                match self.one(applying, &keys, entry).await {
                    Ok(()) => {}
                    Err(error) if error.class() == ErrorClass::Transient => {
                        tracing::debug!(%error, "cannot repair an orphan; retrying");
                    }
                    Err(error) => entry::mark(&self.client, entry.id, "stuck", Some(&error.to_string())).await?,
                }
                if self.client.is_closed() {
                    return Err(Error::TryAgain("the session was lost".to_owned()));
                }
            }
        }
    }

    /// Mends one entry in one transaction. If it cannot be mended, that is noted in another one.
    async fn one(&mut self, applying: &Applying, keys: &Keys, entry: &Entry) -> Result<(), Error> {
        let (schema, table) = &entry.child;
        // If the foreign key no longer exists, nothing is missing.
        let Some(key) = keys.named(schema, table, &entry.key) else {
            let transaction = self.client.transaction().await?;
            entry::forget(&transaction, entry.id).await?;
            return Ok(transaction.commit().await?);
        };
        let rule = in_force(&self.client, schema, table).await?;
        let mut was_refused = false;
        let (mut transaction, (mended, mut met)) = loop {
            let mut transaction = self.client.transaction().await?;
            entry::hold(&transaction, entry).await?;
            let why = match attempt(applying, &mut transaction, keys, (key, rule), entry).await {
                Err(Error::Sql(error)) if is_definite(&error) => Error::Sql(error).to_string(),
                mended => break (transaction, mended?),
            };
            // Another node's repair may have brought the row since it was looked for. Only a second refusal counts.
            if std::mem::replace(&mut was_refused, true) {
                break (transaction, (Mended::Stuck(why), Met::default()));
            }
            transaction.rollback().await?;
        };
        match &mended {
            Mended::Stuck(why) => {
                transaction.rollback().await?;
                transaction = self.client.transaction().await?;
                entry::hold(&transaction, entry).await?;
                met = match entry.told {
                    true => Met::default(),
                    false => note::note(applying, &mut transaction, key, entry, (rule, Outcome::Both)).await?,
                };
                entry::mark(&transaction, entry.id, "stuck", Some(why)).await?;
            }
            Mended::Nothing | Mended::Restored | Mended::Deleted => entry::forget(&transaction, entry.id).await?,
            Mended::Reported => entry::mark(&transaction, entry.id, "reported", None).await?,
            Mended::Displaced => entry::mark(&transaction, entry.id, "displaced", None).await?,
        }
        transaction.commit().await?;
        applying.conflicts.count(applying.shared.stream.clock.monotonic(), met);
        tell(applying, entry, &mended);
        Ok(())
    }
}

/// Does what the rule says. It does not commit.
async fn attempt(
    applying: &Applying,
    transaction: &mut Transaction<'_>,
    keys: &Keys,
    (key, rule): (&ForeignKey, Rule),
    entry: &Entry,
) -> Result<(Mended, Met), Error> {
    let directory = applying.shared.directory();
    let tables = [&key.parent, &key.child].map(|table| directory.get(&table.schema, &table.name));
    // Names are resolved as for the owner of the table that is written to.
    let table = match rule {
        Rule::RestoreParent => tables[0].or(tables[1]),
        Rule::DeleteChild | Rule::Report => tables[1].or(tables[0]),
    };
    if let Some(table) = table {
        see_names(&*transaction, table, Until::Commit).await?;
    }
    if entry::stands(transaction, key, &entry.refs).await? || !entry::referred(transaction, key, &entry.refs).await? {
        return Ok((Mended::Nothing, Met::default()));
    }
    match entry::whereabouts(transaction, key, &entry.refs).await? {
        Whereabouts::Standing => {
            return Err(Error::TryAgain(
                "the row came back while it was searched for".to_owned(),
            ));
        }
        Whereabouts::Displaced => {
            let met = match entry.told {
                true => Met::default(),
                false => note::note(applying, transaction, key, entry, (rule, Outcome::Both)).await?,
            };
            return Ok((Mended::Displaced, met));
        }
        Whereabouts::Gone => {}
    }
    // No rule fits: the missing row may be about to come with the repeat of its transaction, or may have another key there.
    if entry.void && entry.fresh {
        return Err(Error::TryAgain("the row may still come from another node".to_owned()));
    }
    if entry.void {
        return Ok((Mended::Stuck(AFTER_VOID.to_owned()), Met::default()));
    }
    if rule == Rule::Report && entry.told {
        return Ok((Mended::Reported, Met::default()));
    }
    sql::keep_shards(&applying.shared, transaction.client()).await?;
    let met = note::note(applying, transaction, key, entry, (rule, rule.outcome())).await?;
    let mended = match rule {
        Rule::RestoreParent => restore::restore(transaction, keys, key, entry).await?,
        Rule::DeleteChild => delete::delete(transaction, keys, key, &entry.refs).await?,
        Rule::Report => Mended::Reported,
    };
    Ok((mended, met))
}

/// Whether the server's error persists until somebody changes something. This holds for all errors but locks that were
/// not obtained, deadlocks, and trouble of the server or the connection.
fn is_definite(error: &tokio_postgres::Error) -> bool {
    let Some(code) = error.code().map(SqlState::code) else {
        return false;
    };
    !matches!(code, "40P01" | "40001" | "55P03" | "57014") && !matches!(&code[..2], "08" | "53" | "57" | "58")
}

fn tell(applying: &Applying, entry: &Entry, mended: &Mended) {
    let (schema, table) = &entry.child;
    let key = &entry.key;
    match mended {
        Mended::Nothing => {}
        Mended::Restored => {
            applying.orphans.restored.add(1);
            tracing::info!(schema, table, key, "restored a row that others refer to");
        }
        Mended::Deleted => {
            applying.orphans.deleted.add(1);
            tracing::info!(schema, table, key, "deleted rows that referred to a missing row");
        }
        Mended::Reported | Mended::Displaced | Mended::Stuck(_) if entry.told => {}
        Mended::Reported => tracing::warn!(
            schema,
            table,
            key,
            "rows refer to a missing row; the table's rule is to report them"
        ),
        Mended::Displaced => tracing::warn!(
            schema,
            table,
            key,
            "rows refer to a displaced row, until it comes back or is discarded"
        ),
        Mended::Stuck(why) => tracing::warn!(
            schema,
            table,
            key,
            why,
            "rows refer to a missing row, and cannot be repaired"
        ),
    }
}
