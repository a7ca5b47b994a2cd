//! Keeps transactions that no other node has, before the rows of this one are replaced.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use synapse_engine_change::Part;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_wal_types::Lsn;

use crate::batch::as_json;
use crate::feed::Next;

/// How many transactions are written at once.
const AT_ONCE: usize = 500;

/// Writes this node's transactions after `after` into `synapse.skipped`. Returns how many there are. It may be repeated.
///
/// # Errors
/// [`Error::Refused`] if one of them is too large to be kept as a row.
pub fn keep_unsent<'a>(shared: &'a Arc<Shared>, after: Lsn, reason: &'a str) -> BoxFuture<'a, Result<u64, Error>> {
    Box::pin(async move {
        let client = sql::connect(shared, "unsent").await?;
        let log = shared.logs.own()?;
        let mut reader = log.read_after(after.max(log.begin()))?;
        let mut kept = 0;
        while let Some(block) = reader.next_block()? {
            let block = Arc::new(synapse_engine_context::feeds::without_messages(block.decode()?));
            let (mut positions, mut changes) = (Vec::new(), Vec::new());
            for at in 0..block.transactions.len() {
                let next = Next {
                    block: Arc::clone(&block),
                    at,
                };
                let lsn = next.stamp().txn.lsn;
                // No client was told of a provisional commit that only this node has, and its endpoint may have repeated it.
                if lsn <= after || next.changes() == 0 || block.transactions[at].term.is_some() {
                    continue;
                }
                if next.part() != Part::Whole {
                    return Err(Error::Refused(format!(
                        "the transaction at {lsn} is too large to be kept in synapse.skipped"
                    )));
                }
                positions.push(lsn.to_string());
                changes.push(as_json(&next));
            }
            let sql = "INSERT INTO synapse.skipped (origin, lsn, reason, changes) \
                 SELECT $1, u.lsn::pg_lsn, $2, u.changes::jsonb FROM unnest($3::text[], $4::text[]) AS u(lsn, changes) \
                 ON CONFLICT (origin, lsn) DO NOTHING";
            let origin = shared.me.to_string();
            for (positions, changes) in positions.chunks(AT_ONCE).zip(changes.chunks(AT_ONCE)) {
                client.execute(sql, &[&origin, &reason, &positions, &changes]).await?;
                kept += positions.len() as u64;
            }
        }
        Ok(kept)
    })
}
