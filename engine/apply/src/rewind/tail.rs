//! Reads this node's stream behind the end of its term, and asks a peer for what the stream lacks.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use synapse_engine_change::{Change, Part};
use synapse_engine_context::damage::{self, RESYNC};
use synapse_engine_context::error::{AskError, Error};
use synapse_engine_context::messages::{Answer, Request, StandingRows};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::{NodeKernel, lock};
use synapse_engine_identity::{NodeId, VersionVector};
use synapse_engine_links::peer_rpc::ask;
use synapse_engine_plan::Mapping;
use synapse_engine_plan::undo::{Touched, Undo, Without};
use synapse_engine_setup::{SCHEMA, is_protocol_table};
use synapse_engine_statements::{Whole, writable};
use synapse_wal_types::{Lsn, Xid};

use crate::batch::Failure;
use crate::columns::{key_texts, shape};
use crate::feed::Next;

/// About what a row takes in memory besides its values, for each column.
const COLUMN_BYTES: u64 = 128;
/// Keys in one request.
const KEYS_MAX: usize = 200;

/// The void commits of a term, and how to take them back.
#[derive(Default)]
pub(super) struct Tail {
    /// Of a large one only the first part.
    pub(super) void: Vec<Next>,
    pub(super) undo: Undo,
    /// Changes that stand, and came after a void commit. They may rest on its rows.
    pub(super) later: usize,
    bytes: u64,
}

pub(super) fn impossible(why: &str) -> Error {
    Error::Refused(format!("{why}; hint: resync this node: {RESYNC}"))
}

/// The ids of the void commits of a term.
pub(super) async fn void_ids(shared: &Shared, epoch: u64, end: Lsn) -> Result<BTreeSet<Xid>, Error> {
    let (log, mut ids) = (shared.logs.own()?, BTreeSet::new());
    let mut reader = log.read_after(end.min(log.end()).max(log.begin()))?;
    while let Some(block) = damage::next_block(shared, &mut reader).await? {
        let transactions = block.decode()?.transactions.into_iter();
        ids.extend(
            transactions
                .filter(|it| it.term == Some(epoch) && it.lsn > end)
                .map(|it| it.xid),
        );
        tokio::task::consume_budget().await;
    }
    Ok(ids)
}

impl Tail {
    /// A void carrier of one of the transactions in `carried` needs no undo: that transaction is rolled back.
    pub(super) async fn read(
        shared: &Shared,
        kernel: &Mutex<NodeKernel>,
        (epoch, end): (u64, Lsn),
        carried: &BTreeSet<Xid>,
    ) -> Result<Tail, Failure> {
        let (log, mut tail) = (shared.logs.own()?, Tail::default());
        let mut reader = log.read_after(end.max(log.begin())).map_err(Error::from)?;
        while let Some(block) = damage::next_block(shared, &mut reader).await? {
            let mut block = shared.decode(&block)?;
            for txn in &mut block.transactions {
                if txn.term == Some(epoch) && carried.contains(&txn.xid) {
                    txn.changes.end = txn.changes.start;
                }
            }
            let block = Arc::new(block);
            let is_void = |at: &usize| block.transactions[*at].term == Some(epoch);
            let behind = (0..block.transactions.len()).filter(|at| block.transactions[*at].lsn > end);
            if behind
                .clone()
                .any(|at| is_void(&at) && !block.transactions[at].changes.is_empty())
            {
                tail.spend(
                    shared,
                    block.changes.bytes() as u64 + COLUMN_BYTES * block.changes.parts().2.len() as u64,
                )?;
            }
            for at in behind {
                tail.take(
                    shared,
                    kernel,
                    Next {
                        block: Arc::clone(&block),
                        at,
                    },
                    is_void(&at),
                )?;
            }
            tokio::task::consume_budget().await;
        }
        Ok(tail)
    }

    fn spend(&mut self, shared: &Shared, bytes: u64) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes > shared.config.replication.memory_limit.0 / 2 {
            return Err(Error::Refused(format!(
                "their rows need more than half of [replication] memory-limit; hint: raise it, or resync this node: {RESYNC}"
            )));
        }
        Ok(())
    }

    fn take(&mut self, shared: &Shared, kernel: &Mutex<NodeKernel>, next: Next, is_void: bool) -> Result<(), Failure> {
        let directory = shared.directory();
        if !is_void && !self.void.is_empty() {
            self.later += next.changes();
        }
        for change in next.block.changes_of(next.at) {
            let relation = change.relation();
            let is_ours = relation.schema == SCHEMA && !is_protocol_table(&relation.name);
            if is_void && (is_ours || matches!(change, Change::Truncate { .. })) {
                return Err(impossible(&format!(
                    "one of them has changed or truncated {}.{}",
                    relation.schema, relation.name
                ))
                .into());
            }
            let table = directory.get(&relation.schema, &relation.name);
            let Some(table) = table.filter(|table| is_void || self.undo.0.contains_key(&table.id)) else {
                continue;
            };
            let mapping = Mapping::of_applied(relation, table).map_err(|error| impossible(&error.to_string()))?;
            if is_void {
                let stamp = next.stamp();
                self.undo.void(&mapping, &change, (stamp.txn, stamp.hlc));
            } else {
                let rules = Arc::clone(lock(kernel).policies().at(table.id, next.stamp().epoch));
                self.undo.standing(&mapping, &change, &rules)?;
            }
        }
        if is_void && matches!(next.part(), Part::Whole | Part::Middle(0)) {
            self.void.push(next);
        }
        Ok(())
    }

    /// Fetches the unknown rows from a peer that has applied all that this node has. They may hold later writes too. Applying
    /// those again does no harm: a table with counters, or without a key, has old rows in the stream. A row whose key has changed
    /// since is absent, and the key change fetches it.
    pub(super) async fn complete(&mut self, shared: &Arc<Shared>, applied: &VersionVector) -> Result<(), Error> {
        let (mut undo, mut why) = (std::mem::take(&mut self.undo), Vec::new());
        for peer in shared.nodes().into_iter().filter(|node| *node != shared.me.node) {
            let fetched = async {
                for touched in undo.0.values_mut() {
                    self.fetch(shared, peer, touched, applied).await?;
                }
                Ok::<_, Error>(())
            };
            let Err(error) = fetched.await else {
                self.undo = undo;
                return Ok(());
            };
            why.push(error.to_string());
        }
        Err(Error::TryAgain(format!("no node gives their rows: {}", why.join("; "))))
    }

    async fn fetch(
        &mut self,
        shared: &Arc<Shared>,
        peer: NodeId,
        touched: &mut Touched,
        applied: &VersionVector,
    ) -> Result<(), Error> {
        let table = &touched.table;
        let columns = writable(table);
        let mut unknown: Vec<_> = touched
            .rows
            .values_mut()
            .filter(|(_, row)| matches!(row, Without::Unknown))
            .collect();
        for rows in unknown.chunks_mut(KEYS_MAX) {
            let wanted = StandingRows {
                table: shape(table, &columns),
                keys: rows.iter().map(|(key, _)| key_texts(table, &key.row())).collect(),
                applied: applied.clone(),
            };
            let (mut asked, mut found) = (ask(shared, peer, Request::StandingRows(wanted)).await?, Vec::new());
            while let Some(Answer::RowTexts(row)) = asked.next().await? {
                self.spend(
                    shared,
                    row.iter().flatten().flatten().map(|text| text.len() as u64).sum(),
                )?;
                found.push(row.map(|texts| Whole::of(table.columns.len(), columns.iter().copied().zip(texts))));
            }
            // The peer vouches for the rows only by ending without an error.
            if found.len() != rows.len() {
                return Err(AskError::unexpected_answer(peer).into());
            }
            for ((_, without), row) in rows.iter_mut().zip(found) {
                *without = row.map_or(Without::Absent, Without::Known);
            }
        }
        Ok(())
    }
}
