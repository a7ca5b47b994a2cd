//! Reads from the journals what happened before the daemon started: registers, and stamps that were given already.

use std::collections::VecDeque;
use std::sync::Arc;

use synapse_engine_change::Change;
use synapse_engine_context::error::Error;
use synapse_engine_context::messages;
use synapse_engine_context::schema;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::stream::NodeKernel;
use synapse_engine_identity::Stamp;
use synapse_engine_plan::{Found, Journalled, writes_of};
use synapse_engine_replication::Progress;
use synapse_wal_types::Lsn;

use crate::applying::Applying;
use crate::walk;

/// The last durable state of the stamper; `None` in a new journal.
pub fn progress(shared: &Shared) -> Result<Option<Progress>, Error> {
    let Some(last) = shared.logs.own()?.last_progress()? else {
        return Ok(None);
    };
    let progress = messages::decode(&last.payload).map_err(|error| {
        Error::Refused(format!(
            "the progress in this node's journal cannot be read ({error}): another version wrote it; hint: run that version, or resync this node: synapsectl node join --from PEER --replace-local --confirm"
        ))
    })?;
    Ok(Some(progress))
}

/// Stamps of this node's transactions after `captured`. These transactions are in the journal, and capture reads them
/// from the stream again.
pub fn known_stamps(shared: &Shared, captured: Lsn) -> Result<VecDeque<Stamp>, Error> {
    let mut reader = shared.logs.own()?.read_after(captured)?;
    let mut stamps = VecDeque::new();
    while let Some(block) = reader.next_block()? {
        let block = block.decode()?;
        let all = (0..block.transactions.len()).map(|at| block.stamp(at));
        stamps.extend(all.filter(|stamp| stamp.txn.lsn > captured));
    }
    Ok(stamps)
}

/// Notes every write that the journals hold and that is not forgotten: this node's own up to its progress, others' up
/// to the frontier. They are noted in the order of their hybrid times, which respects causality.
pub fn registers(applying: &Applying, kernel: &mut NodeKernel) -> Result<u64, Error> {
    let shared = &applying.shared;
    let (forgotten, known) = (kernel.stamper().state().forgotten.clone(), kernel.known());
    let (mut noted, mut found) = (0, Found::default());
    walk::changes(shared, &forgotten, &known, |journalled| {
        let Journalled {
            stamp,
            mapping,
            change,
            is_resent,
        } = journalled;
        if let Some(table) = schema::settled(change, &shared.numbers) {
            kernel.registers_mut().settle(table);
        }
        if let Change::Truncate { .. } = change {
            kernel.remember_truncate(stamp, mapping.table().id);
        }
        let rules = Arc::clone(kernel.policies().at(mapping.table().id, stamp.epoch));
        for write in writes_of(mapping, change, &rules)
            .into_iter()
            .flatten()
            .filter(|_| !is_resent)
        {
            kernel.remember_write(stamp, &write);
            noted += 1;
        }
        found.note(kernel, journalled);
        Ok(kernel.registers().overflow().check()?)
    })?;
    applying.left_behind.restart(kernel, found);
    kernel.drop_again();
    Ok(noted)
}
