//! Writes transactions that were too large for memory from the spool into the journal.

use synapse_engine_context::error::Error;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::stream::lock;
use synapse_engine_journal::Parts;
use synapse_wal_pgoutput::Committed;

use super::{Capture, stream, transaction};

impl Capture {
    /// Writes a transaction that is too large for memory from the spool into blocks of its own.
    pub(super) async fn large(
        &mut self,
        committed: &Committed,
        term: Option<u64>,
        stream: stream::Stream,
    ) -> Result<(), Error> {
        self.flush().await?;
        let (stamped, journalled) = self.stamp(committed, term);
        let stamp = &stamped.stamp;
        let writes = !journalled && !self.full;
        let transaction = transaction(&self.shared, committed, term, stamp);
        let is_write = !transaction.resends();
        let mut parts = Parts::new(self.shared.me, transaction);
        let mut any = false;
        self.shared.logs.progress.lock().expect(UNPOISONED).within_parts = true;
        for chunk in stream.replay() {
            let chunk = chunk?;
            any = true;
            self.relations.check(&chunk)?;
            self.count(chunk.len());
            if is_write && !stamped.durable_first {
                self.note(stamp, &chunk);
            }
            let mut blocks = Vec::new();
            if writes {
                parts.push(&chunk, 0..chunk.len(), &mut blocks)?;
            }
            drop(chunk);
            self.append(blocks)?;
        }
        if any && writes {
            self.durable_first |= stamped.durable_first;
            self.append([parts.finish()])?;
        }
        self.shared.logs.progress.lock().expect(UNPOISONED).within_parts = false;
        if any && stamped.durable_first {
            self.until_durable(stamp.txn.lsn).await?;
            for chunk in stream.replay().filter(|_| is_write) {
                self.note(stamp, &chunk?);
            }
        }
        if any {
            lock(&self.kernel).local_done(stamp, committed.xid);
        } else {
            lock(&self.kernel).nothing_up_to(committed.end_lsn);
        }
        stream.remove()?;
        self.flush().await
    }
}
