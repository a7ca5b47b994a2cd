//! deliver: finds the transactions to apply next. Each must be deliverable by itself.

use std::rc::Rc;

use synapse_engine_change::{Block, Change};
use synapse_engine_identity::{Origin, TxnId};
use synapse_engine_replication::{Delivery, MarkerKind, Monotonic, Recheck};
use synapse_wal_types::Lsn;

use super::Phase;
use crate::catalog::datum;
use crate::postgres::{Migrated, Table};
use crate::violation::Law;
use crate::world::{Event, World};

impl World {
    /// Looks for something to apply, and schedules the next look.
    pub(crate) fn work(&mut self, node: usize) {
        let run = self.nodes[node].run;
        let now = self.now();
        let is_in_doubt = self.nodes[node].is_in_doubt();
        let Some(daemon) = self.daemon(node) else { return };
        let idle = now >= daemon.again_at
            && !is_in_doubt
            && daemon.job.is_none()
            && daemon.phase == Phase::Running
            && daemon.read_first.is_none();
        if idle {
            let recheck = daemon.kernel.next_recheck();
            match recheck {
                Some(recheck) if !daemon.rechecked.contains(&recheck.marker) => self.begin_recheck(node, &recheck),
                Some(_) | None if self.steward.pauses(node) && self.rng.percent(90) => {}
                Some(_) | None => self.begin_batch(node),
            }
        }
        let found = self.nodes[node]
            .daemon
            .as_ref()
            .is_some_and(|daemon| daemon.job.is_some());
        let typical = if found { 300 } else { self.unhurried(300) };
        let delay = self.rng.latency(typical);
        self.schedule.after(delay, Event::Work { node, run });
    }

    fn begin_batch(&mut self, node: usize) {
        let peers = self.nodes.len() - 1;
        let start = self.rng.index(peers);
        for turn in 0..peers {
            let peer = (start + turn) % peers;
            let origin = self.nodes[peer + usize::from(peer >= node)].origin;
            let blocks = self.deliverable(node, origin);
            if !blocks.is_empty() {
                self.begin_job(node, MarkerKind::Batch, origin, blocks);
                return;
            }
        }
    }

    /// The next transactions of `origin`, durable here or not. Each is deliverable by itself.
    fn deliverable(&mut self, node: usize, origin: Origin) -> Vec<Rc<Block>> {
        let now = Monotonic(self.now());
        let decided = self.nodes[node].decide_fates(origin);
        let n = &self.nodes[node];
        let (Some(daemon), Some(log)) = (n.daemon.as_ref(), n.disk.logs.get(&origin)) else {
            return Vec::new();
        };
        let mut after = daemon.kernel.frontier().get(origin);
        let mut blocks: Vec<Rc<Block>> = Vec::new();
        let (mut held, mut lost) = (false, false);
        while blocks.len() < daemon.merge_max {
            let Some(block) = log.next(after).filter(|block| block.transactions[0].lsn <= decided) else {
                break;
            };
            let block = &n.terms.effective(block);
            after = block.transactions[0].lsn;
            match daemon.kernel.delivery(&block.stamp(0), now) {
                Delivery::Duplicate => continue,
                Delivery::WaitsFor(_, _) => break,
                Delivery::Lost => {
                    lost = true;
                    break;
                }
                Delivery::Held { .. } => {
                    held = true;
                    break;
                }
                Delivery::Now => {}
            }
            let alone = !truncated(block).is_empty() || block.transactions[0].resends() || migration(block).is_some();
            if alone && !blocks.is_empty() {
                break;
            }
            blocks.push(Rc::clone(block));
            if alone {
                break;
            }
        }
        if lost && self.daemon(node).is_some_and(|daemon| daemon.kernel.lost(origin)) {
            self.report.add("lost with another", 1);
        }
        if held {
            self.report.add("held", 1);
        }
        blocks
    }

    fn begin_recheck(&mut self, node: usize, recheck: &Recheck) {
        let n = &self.nodes[node];
        let mut blocks = Vec::new();
        let mut after = Lsn(recheck.first.0.saturating_sub(1));
        while let Some(block) = n.disk.logs.get(&recheck.origin).and_then(|log| log.next(after)) {
            after = block.transactions[0].lsn;
            if after > recheck.last {
                break;
            }
            blocks.push(n.terms.effective(block));
        }
        let (origin, lsn) = (recheck.origin, recheck.last);
        if origin == n.origin && n.disk.end(origin) < lsn {
            self.nodes[node].process.is_awaited = true;
            return;
        }
        // The marker of an undo asks for a re-check of the void commits, which may be pruned.
        if blocks.is_empty() && n.terms.voided.contains(&TxnId { origin, lsn }) {
            return self
                .daemon(node)
                .into_iter()
                .for_each(|daemon| daemon.kernel.recheck_done(recheck));
        }
        if blocks.is_empty() {
            self.violate(Law::NoError, format!("the journal lacks what {recheck:?} needs"));
            return;
        }
        self.begin_job(node, MarkerKind::Recheck { of: recheck.marker }, recheck.origin, blocks);
    }
}

/// The state to which a transaction changes the schema.
pub(super) fn migration(block: &Block) -> Option<Migrated> {
    block.changes_of(0).find_map(|change| match change {
        Change::Insert { relation, new } if relation.name == Table::Changes.name() => Migrated::ALL
            .into_iter()
            .find(|to| datum(new.get(0)) == Some(Some(*to as u64))),
        Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } | Change::Truncate { .. } => None,
    })
}

pub(super) fn truncated(block: &Block) -> Vec<Table> {
    let table = |change: Change<'_>| match change {
        Change::Truncate { relation, .. } => Table::named(&relation.name),
        Change::Insert { .. } | Change::Update { .. } | Change::Delete { .. } => None,
    };
    block.changes_of(0).filter_map(table).collect()
}
