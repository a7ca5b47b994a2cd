//! What became of a commit whose answer was lost.
//!
//! A transaction's id alone proves nothing: after a crash the server gives an id that has not reached the WAL to another one.

use std::collections::BTreeMap;
use std::sync::Mutex;

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::sql;
use synapse_engine_identity::Origin;
use synapse_engine_journal::Log;
use synapse_shard_control::{Doubt, Outcome};
use synapse_wal_types::Lsn;
use tokio_postgres::error::SqlState;

use crate::error::Error;
use crate::host::FailoverHost;

/// The status, and whether the commit came after a moment.
const STATUS: &str = "SELECT pg_xact_status($1::text::xid8), \
    extract(epoch FROM pg_xact_commit_timestamp($1::text::xid8::xid)) * 1000000 > $2::int8";

/// The latest `Hold` of each peer: the run of its server, and how far it had read in that.
#[derive(Debug, Default)]
pub(crate) struct Vouchers(Mutex<BTreeMap<Origin, (u64, Lsn)>>);

impl Vouchers {
    pub(crate) fn vouch(&self, origin: Origin, server_run: u64, until: Lsn) {
        let mut all = self.0.lock().expect(UNPOISONED);
        let vouched = all.entry(origin).or_default();
        if until >= vouched.1 {
            *vouched = (server_run, until);
        }
    }
}

/// Looks a commit up on the server and in the journal.
pub(crate) async fn find(host: &FailoverHost, doubt: Doubt) -> Result<Outcome, Error> {
    if let Some(epoch) = doubt.term {
        return provisional_outcome(host, doubt, epoch).await;
    }
    if doubt.origin == host.local.shared.me {
        return own_outcome(host, doubt).await;
    }
    let vouched = host.vouchers.0.lock().expect(UNPOISONED).get(&doubt.origin).copied();
    match vouched {
        Some((server_run, until)) if server_run == doubt.server_run => search(host, doubt, until).await,
        Some(_) | None => Ok(Outcome::Unknown),
    }
}

/// Once its term has ended, any node can tell that has the stream up to the end.
async fn provisional_outcome(host: &FailoverHost, doubt: Doubt, epoch: u64) -> Result<Outcome, Error> {
    let (end, standing) = {
        let fates = host.local.shared.fates.borrow();
        (
            fates.terms().end(doubt.origin, epoch),
            fates.standing(doubt.origin, epoch),
        )
    };
    if end.is_none() && doubt.origin == host.local.shared.me {
        return Ok(match own_outcome(host, doubt).await? {
            Outcome::Committed(lsn) if lsn > host.local.shared.fates.borrow().standing(doubt.origin, epoch) => {
                Outcome::Unknown
            }
            known @ (Outcome::Committed(_) | Outcome::Aborted | Outcome::Unknown) => known,
        });
    }
    let log = host.local.shared.logs.journal.log(doubt.origin)?;
    let has_all = end.is_some_and(|end| log.end() >= end);
    Ok(match search(host, doubt, standing).await? {
        Outcome::Unknown if has_all && log.begin() <= doubt.after => Outcome::Aborted,
        Outcome::Committed(_) if is_invisible(host, doubt).await? => Outcome::Unknown,
        found @ (Outcome::Committed(_) | Outcome::Aborted | Outcome::Unknown) => found,
    })
}

/// Whether the process of a commit on this node's server still waits for the quorum.
async fn is_invisible(host: &FailoverHost, doubt: Doubt) -> Result<bool, Error> {
    if doubt.origin != host.local.shared.me
        || doubt.server_run != host.local.server_run()
        || host.local.gates.writer().is_none()
    {
        return Ok(false);
    }
    let session = host.local.session().await?;
    let row = session.query_one(STATUS, &[&doubt.xid.to_string(), &0_i64]).await?;
    Ok(row.try_get::<_, Option<&str>>(0)? == Some("in progress"))
}

async fn own_outcome(host: &FailoverHost, doubt: Doubt) -> Result<Outcome, Error> {
    let session = host.local.session().await?;
    let run = sql::server_run(&session).await?.cast_signed();
    let restarted = run.cast_unsigned() != doubt.server_run;
    let row = match session.query_one(STATUS, &[&doubt.xid.to_string(), &run]).await {
        // "transaction ID is in the future"
        Err(error) if error.code() == Some(&SqlState::INVALID_PARAMETER_VALUE) => return Ok(Outcome::Aborted),
        row => row?,
    };
    match (row.try_get(0)?, restarted, row.try_get(1)?) {
        (Some("aborted"), _, _) | (Some("committed"), true, Some(true)) => return Ok(Outcome::Aborted),
        (Some("committed"), _, Some(_)) => {}
        _ => return Ok(Outcome::Unknown),
    }
    if doubt.term.is_some() && !restarted {
        if let stands @ Outcome::Committed(_) = search(host, doubt, host.local.shared.standing()).await? {
            return Ok(stands);
        }
        host.exposed.note(&host.local.gates);
    }
    let last = host.positions.committed().await?.get(doubt.origin);
    // After two crashes the time misleads. The id has then gone to a transaction of the daemon, which the journal lacks.
    Ok(match search(host, doubt, last).await? {
        Outcome::Unknown if !restarted => Outcome::Committed(last),
        found @ (Outcome::Committed(_) | Outcome::Aborted | Outcome::Unknown) => found,
    })
}

async fn search(host: &FailoverHost, doubt: Doubt, until: Lsn) -> Result<Outcome, Error> {
    let log = host.local.shared.logs.journal.log(doubt.origin)?;
    tokio::task::spawn_blocking(move || search_log(&log, doubt, until))
        .await
        .map_err(|_| Error::Stopping)?
}

fn search_log(log: &Log, doubt: Doubt, until: Lsn) -> Result<Outcome, Error> {
    let mut reader = log.read_after(doubt.after.max(log.begin()))?;
    while let Some(block) = reader.next_block()?.filter(|block| block.header().first <= until) {
        let mut within = block.decode()?.transactions.into_iter().filter(|txn| {
            doubt.after < txn.lsn && txn.lsn <= until && doubt.term.is_none_or(|term| txn.term == Some(term))
        });
        if let Some(found) = within.find(|txn| u64::from(txn.xid.0) == doubt.xid & u64::from(u32::MAX)) {
            return Ok(Outcome::Committed(found.lsn));
        }
    }
    Ok(Outcome::Unknown)
}
