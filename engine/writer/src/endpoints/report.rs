//! What this node tells each endpoint at each tick, and at each change.

use std::sync::Arc;

use synapse_engine_audit::Seal;
use synapse_engine_failover::quorum;
use synapse_shard_control::{Appended, FromNode, GateState, Report};

use crate::branches::Branches;
use crate::catalog::announce::Announcements;
use crate::cells::{CellView, Listener};
use crate::host::FailoverHost;

/// Collects a report from the parts of this node.
#[derive(Debug)]
pub(crate) struct Reporter {
    pub(crate) host: Arc<FailoverHost>,
    pub(crate) cell: Arc<CellView>,
    pub(crate) branches: Arc<Branches>,
    pub(crate) announcements: Arc<Announcements>,
}

impl Reporter {
    pub(super) fn report(&self, listener: &Listener) -> FromNode {
        let host = &*self.host;
        let (shared, cells) = (&host.local.shared, self.cell.report());
        let (members, has_cells) = (shared.members(), self.cell.knows_other_cells());
        let (unfit, quorum) = (host.health.fitness().why(), quorum::size(host));
        let applied = host.positions.without_past(host.positions.applied().iter());
        let durable = shared.logs.durable.borrow().clone();
        let agreed = has_cells.then(|| host.membership.state()).flatten();
        // The other parts are read under these two locks, so the report has all that was done before a gate opened.
        let memory = host.gates.memory.lock();
        let general = host.gates.general();
        let announced = self.announcements.announced();
        let writer = memory.fence().and_then(|fence| fence.gate.state());
        let mut report = Box::new(Report {
            origin: shared.me,
            database: shared.config.postgres.dsn.database().to_owned(),
            peers: members
                .iter()
                .filter_map(|(node, member)| Some((node, member.address.clone()?)))
                .collect(),
            epoch: memory.epoch(),
            writer: writer.map(|gate| GateState {
                closing: gate.closing || host.exposed.has_any() || has_cells && self.branches.are_unsettled(gate),
                ..gate
            }),
            general: general.gate.as_ref().and_then(|gate| gate.state()),
            unfit: unfit.or_else(|| memory.delayed().map(ToString::to_string)),
            in_doubt: shared.is_in_doubt(),
            provisional: host.terms.wants_marks(),
            leaving: general.leaving,
            synchronous: host.local.is_synchronous(),
            quorum: if memory.count().is_degraded() { 1 } else { quorum },
            weight: host.local.config.weight.get(),
            inherited: memory.inherited().clone(),
            catalog: announced.catalog,
            code: Appended(announced.code),
            passes_signals: Appended(true),
            reserves: Appended(host.sequences.has_reserved()),
            announcement: Appended(Some(announced.open)),
            cell: Appended(shared.cell()),
            cells: Appended(cells),
            seal: Appended(Some(Seal::of(&shared.schema.key).0)),
            carries: Appended(agreed.as_ref().is_some_and(|agreed| agreed.carries(shared.cell()))),
            defaults: Appended(host.membership.defaults()),
            // Both have come with the same version of the schema.
            proves_order: Appended(agreed.is_some_and(|agreed| agreed.knows_carriers(shared.me))),
            other_locale: Appended(host.membership.other_locale()),
            applied,
            durable,
            prepared: Appended(
                host.prepared
                    .names()
                    .filter(|_| general.gate.is_some() || general.leaving),
            ),
            removed: Appended(
                members
                    .removed()
                    .chain(members.past().map(|(origin, _)| origin))
                    .collect(),
            ),
        });
        listener.admit(&mut report);
        FromNode::Report(report)
    }
}
