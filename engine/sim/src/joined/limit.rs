//! The journal's limit, in transactions. It must decide as `engine/capture` does.

use synapse_engine_replication::{JournalBytes, Report};

use crate::disk::Log;
use crate::node::Node;
use crate::world::World;

impl Node {
    fn journal_bytes(&self, limit: u64) -> JournalBytes {
        let size = |log: &Log| log.blocks().count() as u64;
        JournalBytes {
            own: self.disk.logs.get(&self.origin).map_or(0, size),
            all: self.disk.logs.values().map(size).sum(),
            limit,
        }
    }
}

impl World {
    /// Stops journalling when there is no room. Returns whether capture has to read again what it has left out.
    pub(crate) fn look_for_room(&mut self, node: usize) -> bool {
        let (Some(limit), n) = (self.joined.limit, &mut self.nodes[node]) else {
            return false;
        };
        let bytes = n.journal_bytes(limit);
        // In doubt nothing is applied, so no room would ever come.
        let has_room = bytes.all < limit || bytes.own < n.process.ceiling || n.is_in_doubt();
        // A copy in this world needs all of the donor's transactions in its journal.
        let has_room = has_room || self.steward.pauses(node);
        let Some(daemon) = n.daemon.as_mut() else { return false };
        self.report
            .add("journals filled", usize::from(!daemon.full && !has_room));
        daemon.full |= !has_room;
        daemon.full && has_room
    }

    /// Whether the applier has looked for a local transaction that is not journalled. It tries again later then.
    pub(crate) fn gives_way(&mut self, node: usize) -> bool {
        let process = &mut self.nodes[node].process;
        let lacks = process.lacks_own.take();
        process.is_awaited |= lacks;
        self.report.add("own writes awaited", usize::from(lacks));
        lacks
    }

    /// Lets the own log grow over the limit, if waiting cannot bring room.
    pub(crate) fn overdraw(&mut self, node: usize) {
        let n = &mut self.nodes[node];
        let (Some(limit), Some(daemon)) = (self.joined.limit, &n.daemon) else {
            return;
        };
        let written = n.disk.logs.get(&n.origin).and_then(|log| log.last_progress(false));
        let applied = daemon.kernel.stamper().state().applied.clone();
        let mut reports: Vec<Report> = n
            .process
            .heartbeats
            .values()
            .map(|it| Report::of_peer(it, &applied))
            .collect();
        reports.push(Report {
            origin: n.origin,
            journalled: written.map(|progress| progress.last_txn).unwrap_or_default(),
            applied,
        });
        let bytes = n.journal_bytes(limit);
        if std::mem::take(&mut n.process.is_awaited) || n.server.quorum_blocks(daemon.apply) {
            n.process.overdraft.note_blocked_applier();
        }
        let ceiling = n.process.overdraft.ceiling_bytes(bytes, &n.members, &reports);
        self.report.add(
            "overdrafts",
            usize::from(std::mem::replace(&mut n.process.ceiling, ceiling) < ceiling),
        );
    }
}
