//! Local changes in the form that the kernel uses.

use std::sync::Arc;

use synapse_engine_change::{Change, ChangeSet};
use synapse_engine_context::stream::NodeKernel;
use synapse_engine_context::{feeds, schema};
use synapse_engine_identity::Stamp;
use synapse_engine_plan::writes_of;

use super::relations::Relations;

/// Tells the kernel every change of `set`, under `stamp`.
pub(super) fn note(kernel: &mut NodeKernel, stamp: &Stamp, relations: &Relations, set: &ChangeSet) {
    for change in set.iter(0..set.len()).filter(|it| !feeds::is_message(it.relation())) {
        if let Some(table) = schema::settled(&change, &relations.shared.numbers) {
            kernel.registers_mut().settle(table);
        }
        let mapping = relations.mapping(change.relation());
        if let Change::Truncate { .. } = change {
            kernel.note_local_truncate(stamp, mapping.table().id);
            continue;
        }
        let rules = Arc::clone(kernel.policies().at(mapping.table().id, stamp.epoch));
        for write in writes_of(mapping, &change, &rules).into_iter().flatten() {
            kernel.note_local(stamp, &write);
        }
    }
}
