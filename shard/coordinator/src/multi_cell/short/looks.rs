//! A *look* is what one snapshot of a server shows of its commits, its shards and its schema. A connection keeps its last one.
//!
//! A look is the mark of the law **in order** for any read that is sent later, and the first of the two snapshots for
//! [`Snapshot::agree`]. While no transaction ends, the server only says that its last look still holds.

use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_map::Snapshot;
use synapse_shard_relay::Bound;

use crate::multi_cell::snapshots::snapshot;

/// `$1` is the last look's transactions. Both values are NULL in a session whose statements need the usual way.
const LOOK: &str = "SELECT it, CASE WHEN it OPERATOR(pg_catalog.<>) $1 THEN synapse.look() END \
    FROM (SELECT CASE WHEN pg_catalog.starts_with(pg_catalog.current_setting('transaction_isolation'), 'read ') \
    AND pg_catalog.current_setting('array_nulls')::pg_catalog.bool THEN pg_catalog.pg_current_snapshot()::pg_catalog.text END \
    OFFSET 0) AS own (it)";
/// The number under which connections keep that statement.
const LOOK_ID: u128 = 1;

/// What the last short query has left on a server connection.
#[derive(Debug, Default)]
pub struct LastLook {
    pub(super) look: Option<Arc<Look>>,
    /// Whether a transaction has ended on its server between the last two queries. One will before the next, too.
    pub(super) is_busy: bool,
}

#[derive(Debug)]
pub(super) struct Look {
    /// The text of `pg_current_snapshot()`. It changes with each transaction that ends, and never comes again.
    transactions: Box<str>,
    /// The first id that has not ended, with all after it.
    next: u64,
    /// The earlier ones that have not ended.
    running: Vec<u64>,
    /// Those that have begun to commit, and are not visible yet.
    committing: Vec<u64>,
    /// Differs after each change of the schema, and on each other server.
    pub(super) schema: Box<str>,
    pub(super) snapshot: Snapshot,
}

/// The statement for a look. With `last`, the server computes it only if a transaction has ended since.
pub(super) fn question(last: Option<&Look>) -> Bound {
    let known = last.map_or("", |look| &look.transactions);
    Bound::of(LOOK, &[known.as_bytes()]).kept_as(Some(LOOK_ID))
}

fn numbers(list: &str) -> Option<Vec<u64>> {
    list.split_terminator(',').map(|number| number.parse().ok()).collect()
}

impl Look {
    /// Reads the values of the answer to [`question`].
    pub(super) fn of(cell: CellName, values: &[Option<&str>], last: Option<&Arc<Look>>) -> Option<Arc<Self>> {
        let (transactions, rest) = match *values {
            [Some(transactions), Some(rest)] => (transactions, rest),
            [Some(transactions), None] => return last.filter(|last| *last.transactions == *transactions).cloned(),
            _ => return None,
        };
        let (next, running) = transactions.split_once(':')?.1.split_once(':')?;
        let (schema, rest) = rest.split_once('/')?;
        let (committing, shown) = rest.split_once('/')?;
        Some(Arc::new(Look {
            transactions: transactions.into(),
            next: next.parse().ok()?,
            running: numbers(running)?,
            committing: numbers(committing)?,
            schema: schema.into(),
            snapshot: snapshot(cell, shown.as_bytes())?,
        }))
    }

    /// Whether a transaction has ended since that look.
    pub(super) fn follows_an_end(&self, earlier: &Look) -> bool {
        self.transactions != earlier.transactions
    }

    /// Whether it may show a commit that has begun after that look. A rollback looks the same.
    pub(super) fn may_show_new_commit(&self, mark: &Look) -> bool {
        let mut unseen = mark.running.iter().copied().chain(mark.next..self.next);
        unseen.any(|id| !self.running.contains(&id) && !mark.committing.contains(&id))
    }
}

#[cfg(test)]
mod tests;
