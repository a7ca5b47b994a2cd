//! What this node tells each endpoint at each tick, and at each change.

use std::sync::atomic::Ordering;

use synapse_engine_audit::Seal;
use synapse_engine_failover::quorum;
use synapse_shard_control::{Appended, FromNode, GateState, Report};

use crate::cells::Listener;
use crate::endpoints::certificates;
use crate::host::FailoverHost;
use crate::term;

/// Collects a report from the parts of this node.
pub(super) fn report(host: &FailoverHost, listener: &Listener) -> FromNode {
    let local = &*host.local;
    let (shared, cells) = (&local.shared, host.cell.report());
    let (members, has_cells) = (shared.members(), host.cell.knows_other_cells());
    let (unfit, quorum) = (host.health.fitness(local).why(), quorum::size(host));
    let applied = host.positions.without_past(host.positions.applied().iter());
    let durable = shared.logs.durable.borrow().clone();
    let agreed = has_cells.then(|| local.membership.state()).flatten();
    let is_current = shared.schema.knows_carriers.load(Ordering::Relaxed);
    let (hba, certifies) = (host.roles.hba.report(), certificates::can_issue(local));
    // The other parts are read under these two locks, so the report has all that was done before a gate opened.
    let memory = local.gates.memory.lock();
    let general = local.gates.general();
    let announced = host.announcements.announced();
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
            closing: gate.closing || host.exposed.has_any() || has_cells && host.branches.are_unsettled(gate),
            ..gate
        }),
        general: general.gate.as_ref().and_then(|gate| gate.state()),
        unfit: unfit.or_else(|| memory.delayed().map(ToString::to_string)),
        in_doubt: shared.is_in_doubt(),
        provisional: term::wants_marks(local),
        leaving: general.leaving,
        synchronous: local.is_synchronous(),
        quorum: if memory.count().is_degraded() { 1 } else { quorum },
        weight: local.config.weight.get(),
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
        defaults: Appended(local.membership.defaults()),
        // Both have come with the same version of the schema.
        proves_order: Appended(is_current || agreed.is_some_and(|agreed| agreed.knows_carriers(shared.me))),
        other_locale: Appended(local.membership.other_locale()),
        imports: Appended(local.import.runs()),
        region: Appended(shared.config.node.region.clone()),
        round_trip: Appended(local.membership.round_trips.longest()),
        hba: Appended(Some(hba)),
        certifies: Appended(certifies),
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
