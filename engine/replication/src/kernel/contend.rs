//! Rows that exclude each other: which are displaced, and which writes may let them come back.
//!
//! Tables of the server hold the displaced rows and their blockers. The node's own stream says how both change. A local
//! write of such a row that is read between two changes asks for a re-check of the row, as a marker does. A row that
//! our applier changed may have been written by a local transaction in (verdict, marker]: that asks for a re-check too.

use synapse_engine_identity::{RowId, TableId, TxnId, VersionVector};
use synapse_wal_types::Lsn;

use super::Kernel;
use crate::contenders::DisplacementChange;
use crate::exclusion::{Contender, LastWrite};
use crate::recheck::Recheck;
use crate::registers::Overflow;

impl<O: Overflow> Kernel<O> {
    /// Notes a change of the displaced rows or their blockers. It is called at the start with what the server holds. It
    /// is also called for a local transaction that gave a displaced row up, after its writes are noted.
    pub fn contention(&mut self, change: &DisplacementChange) {
        self.contenders.change(change);
    }

    /// Notes what the transaction of the applier that ends at `end` changed. It is called at the end of
    /// [`Self::marker`].
    pub(super) fn contentions(&mut self, (decided_at, end): (Lsn, Lsn), changes: &[DisplacementChange]) {
        for change in changes {
            self.contenders.change(change);
        }
        let rows: std::collections::BTreeSet<RowId> = changes.iter().flat_map(DisplacementChange::rows).collect();
        for row in rows {
            for lsn in self.registers.own_writes(row, decided_at, end) {
                self.recheck_local(lsn);
            }
        }
    }

    /// A local transaction wrote a row that is displaced or that blocks a displaced one: the row is re-checked.
    pub(super) fn recheck_local(&mut self, lsn: Lsn) {
        if mutant!(RivalsForgotten) {
            return;
        }
        let recheck = Recheck {
            marker: lsn,
            decided_at: Lsn(lsn.0.saturating_sub(1)),
            origin: self.me,
            first: lsn,
            last: lsn,
        };
        let rechecks = &mut self.stamper.state_mut().rechecks;
        if !rechecks.contains(&recheck) {
            rechecks.push(recheck);
            self.unsettled.push_back(recheck);
        }
    }

    /// How many rows are displaced, as far as capture has read the node's own stream.
    #[must_use]
    pub fn displaced(&self) -> usize {
        self.contenders.displaced()
    }

    /// Whether rows of `table` are displaced, or may be soon. Then the table's rows are resolved together with the
    /// displaced ones.
    #[must_use]
    pub fn contended(&self, table: TableId) -> bool {
        let contended = self.contenders.any_of(table) || self.in_flight.iter().any(|f| f.contended.contains(&table));
        contended && !mutant!(DisplacedNotAsked)
    }

    /// What this node tells the peer that it asks for the rows of an undo: all that has taken effect here. The peer may know
    /// nothing of past members any more.
    pub fn position_for_undo(&self) -> VersionVector {
        let all = self.frontier.iter().chain([(self.me, self.stamper.state().last_txn)]);
        all.filter(|(origin, _)| !self.stability.members().is_past(*origin))
            .collect()
    }

    /// What a node with that position has seen. A former member that it leaves out sends it nothing more.
    pub fn seen_at(&self, position: &VersionVector) -> VersionVector {
        let is_over = |origin| position.get(origin) == Lsn::ZERO && !self.stability.members().contains(origin);
        let over = self.frontier.iter().filter(|(origin, _)| is_over(*origin));
        position.iter().chain(over).collect()
    }

    /// Whether a node that undoes void commits must wait for `row` instead of taking it from here. The displaced rows and
    /// those in their way do not all fit into its table. The ones to leave out are those that a write which it has not
    /// `seen` will make again.
    pub fn is_ahead_among_rivals(&mut self, row: RowId, seen: &VersionVector) -> bool {
        let is_to_come = |txn: TxnId| !seen.covers(txn);
        self.contended(row.table) && self.registers_mut().decisive(row).is_some_and(is_to_come)
    }

    /// The transaction that was begun last is going to displace rows of `table`, or to bring some back.
    pub fn contend(&mut self, table: TableId) {
        if let Some(flight) = self.in_flight.back_mut() {
            flight.contended.insert(table);
        }
    }

    /// A row that exists, for the comparison with the rows that exclude it. `recorded` is the recorded time of its last
    /// write, and `displaced` says whether it is displaced now.
    pub fn contender(&mut self, row: RowId, recorded: Option<LastWrite>, displaced: bool) -> Contender {
        let recorded = recorded.filter(|_| !mutant!(TimesForgotten));
        let known = self.registers.last_written(row);
        let unstable = known.is_some_and(|(_, txn)| self.unneeded(txn.origin) < txn.lsn);
        Contender {
            row,
            written: known.map(|(written, _)| written).max(recorded),
            waits: displaced && !unstable,
        }
    }
}
