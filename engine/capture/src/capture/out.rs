//! The output of capture: blocks for the journal, and the stamper's state for the syncer.

use synapse_engine_change::Block;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_context::stream::lock;
use synapse_engine_journal::encode_block;
use synapse_wal_types::Lsn;

use super::Capture;

impl Capture {
    /// Closes the open block, notes the transactions that waited for it, and hands the stamper's state to the syncer.
    pub(super) async fn flush(&mut self) -> Result<(), Error> {
        // The captured position has not moved, so there is nothing to flush. This is common within a transaction,
        // because the server sends its rows one by one.
        if !self.full && self.deferred.is_empty() && lock(&self.kernel).stamper().state().captured == self.flushed {
            return Ok(());
        }
        self.write_out()?;
        if let Some((last, ..)) = self.deferred.last() {
            self.until_durable(last.txn.lsn).await?;
        }
        for (stamp, xid, set) in std::mem::take(&mut self.deferred) {
            self.note(&stamp, &set);
            lock(&self.kernel).local_done(&stamp, xid);
        }
        self.relations.forget_outdated();
        let state = lock(&self.kernel).stamper().state().clone();
        self.flushed = state.captured;
        self.shared.stream.captured.send_replace(state.captured);
        if self.full {
            return Ok(());
        }
        let end = self.shared.logs.own()?.end();
        if !std::mem::take(&mut self.durable_first) {
            self.shared.logs.allow_shipping(end);
        }
        self.shared.logs.progress.lock().expect(UNPOISONED).latest = Some(state);
        self.shared.logs.log_appended(self.shared.me);
        Ok(())
    }

    /// Appends the open block if the journal has room.
    fn write_out(&mut self) -> Result<(), Error> {
        // In doubt nothing is applied, so no room would ever come. Ending the doubt needs the journal.
        let logs = &self.shared.logs;
        let disk_is_full = logs.journal.space().is_full();
        let room = (logs.limit_allows_more() && !disk_is_full) || self.shared.is_in_doubt();
        if self.full && room {
            return Err(Error::RoomAgain);
        }
        let mut blocks = Vec::new();
        while let Some(block) = self.builder.finish() {
            blocks.push(block);
        }
        if !room && !self.full && disk_is_full {
            tracing::warn!("the journal's disk is full; the slot retains WAL until there is room");
            self.full = true;
        } else if !room && !self.full {
            tracing::warn!(
                limit_bytes = self.shared.logs.journal.limit_bytes(),
                "the journal has reached its size limit; the slot retains WAL until peers have applied more"
            );
            self.full = true;
        }
        if self.full {
            return Ok(());
        }
        // One transaction may take several blocks. The lock keeps the syncer from writing progress between them.
        let _own = self.shared.logs.progress.lock().expect(UNPOISONED);
        self.append(blocks)
    }

    /// Waits until the own log is durable up to `lsn`. At the journal's limit it does not wait: nothing becomes durable
    /// there and nothing is shipped, and these transactions are stamped again later.
    pub(super) async fn until_durable(&self, lsn: Lsn) -> Result<(), Error> {
        if self.full {
            return Ok(());
        }
        self.shared.logs.log_appended(self.shared.me);
        self.shared.logs.sync_now.notify_one();
        let mut durable = self.shared.logs.durable.subscribe();
        let me = self.shared.me;
        tokio::select! {
            done = durable.wait_for(|durable| durable.get(me) >= lsn) => done.map(|_| ()).map_err(|_| Error::Stopping),
            () = self.shared.shutdown.cancelled() => Err(Error::Stopping),
        }
    }

    pub(super) fn append(&self, blocks: impl IntoIterator<Item = Block>) -> Result<(), Error> {
        let log = self.shared.logs.own()?;
        for block in blocks {
            let block = encode_block(block)?;
            self.shared.logs.journal.space().take(block.bytes().len() as u64)?;
            log.append(&block)?;
        }
        Ok(())
    }
}
