//! Transactions that are not applied or are taken back, kept for an operator.

use postgres_types::Type;
use synapse_engine_identity::TxnId;
use synapse_wal_types::PgTimestamp;

use crate::array::{Time, Typed, typed};
use crate::error::Result;
use crate::transaction::Transaction;

impl Transaction<'_> {
    /// Notes that `txn` is skipped, and what it would have changed (`changes` is JSON text). With the commit of this
    /// transaction the origin's progress moves past it.
    pub async fn skip(&mut self, txn: TxnId, reason: &str, changes: &str) -> Result<()> {
        let sql = "INSERT INTO synapse.skipped (origin, lsn, reason, changes) \
             VALUES ($1, $2::text::pg_lsn, $3, $4::text::jsonb) ON CONFLICT (origin, lsn) DO NOTHING";
        let (origin, lsn) = (txn.origin.to_string(), txn.lsn.to_string());
        let values = [&origin, &lsn, reason, changes];
        self.run("note a skipped transaction", sql, &typed(&values, Type::TEXT))
            .await?;
        Ok(())
    }

    /// Notes that this transaction takes back a void commit of this node.
    pub async fn void(&mut self, txn: TxnId, committed_at: PgTimestamp, changes: &str) -> Result<()> {
        let sql = "INSERT INTO synapse.voided VALUES ($1, $2::pg_lsn, $3, $4::jsonb)";
        let (origin, lsn, at) = (txn.origin.to_string(), txn.lsn.to_string(), Time(committed_at));
        let parameters: [Typed<'_>; 4] = [
            (&origin, Type::TEXT),
            (&lsn, Type::TEXT),
            (&at, Type::TIMESTAMPTZ),
            (&changes, Type::TEXT),
        ];
        self.run("note a void commit", sql, &parameters).await?;
        Ok(())
    }
}
