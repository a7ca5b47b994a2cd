//! The kernel puts the parts together: it holds what one node knows, and makes its decisions.

mod contend;
mod forget;
mod heartbeat;
mod holders;
mod members;
mod orphans;
mod remember;

pub use holders::Holders;

use std::collections::{BTreeSet, HashSet, VecDeque};
use std::sync::Arc;

use synapse_engine_identity::{Epoch, Hlc, Origin, RowId, Stamp, TableId, VersionVector, Write};
use synapse_wal_types::{Lsn, PgTimestamp, Xid};

use crate::clock::{Clocks, Monotonic};
use crate::contenders::{Contenders, DisplacementChange};
use crate::late::{InProgress, Recent};
use crate::marker::{Barrier, Marker, MarkerKind};
use crate::members::Members;
use crate::recheck::Recheck;
use crate::registers::{Overflow, Registers, Verdict};
use crate::rules::{Policies, Rules};
use crate::stability::Stability;
use crate::stamper::{Progress, Stamped, Stamper};
use forget::Forgetting;
use remember::Ahead;

/// Maximum number of rows of an in-flight transaction that are remembered one by one. Of a larger transaction the
/// kernel remembers only that it has many rows.
const ROWS_REMEMBERED_MAX: usize = 200_000;
/// How many markers are remembered with their place in the stream. A snapshot is younger than the oldest of them when
/// it is asked about.
const HISTORY_MAX: usize = 4_096;

/// The configuration of a kernel.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// How far a time may lie ahead of the majority's clock, in microseconds.
    pub clock_skew_max_micros: u64,
    /// Maximum number of registers kept in memory, one per row.
    pub registers_max: usize,
}

/// Whether a transaction of a peer may be applied now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Yes.
    Now,
    /// It was applied already.
    Duplicate,
    /// Not yet: this transaction of another origin must be applied first.
    WaitsFor(Origin, Lsn),
    /// Never, and neither can any later transaction of its origin. It saw a transaction that was lost with a removed
    /// member. Its own node was removed too, else it would still hold that transaction.
    Lost,
    /// Not yet: its time is too far ahead of the majority's clock.
    Held {
        /// The transaction's time.
        hlc: Hlc,
    },
}

/// A transaction of the applier, from its first verdict until capture reads its marker.
#[derive(Debug)]
struct InFlight {
    kind: MarkerKind,
    origin: Origin,
    last: Lsn,
    /// How far capture had read at its first verdict.
    decided_at: Lsn,
    /// The rows that it writes; `None` when there are too many.
    rows: Option<HashSet<RowId>>,
    /// Whether capture has since read a local transaction that wrote one of these rows.
    suspect: bool,
    /// Tables in which it displaces rows, or brings displaced rows back.
    contended: BTreeSet<TableId>,
}

/// The state by which a transaction of the applier is decided. It is frozen at the first verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decided {
    /// How far capture had read.
    pub at: Lsn,
    /// Capture has read every transaction with an xid below this one, so rows that such a transaction wrote last are
    /// known. `None`: no row is known.
    pub horizon: Option<Xid>,
    /// The epoch of the policies in force.
    pub epoch: Epoch,
}

/// One node's knowledge. It does no IO and has no clock: its caller, the daemon or the simulator, tells it what
/// happened and asks what to do.
#[derive(Debug)]
pub struct Kernel<O> {
    me: Origin,
    limits: Limits,
    clocks: Clocks,
    stamper: Stamper,
    registers: Registers<O>,
    recent: Recent,
    frontier: VersionVector,
    stability: Stability,
    forgetting: Forgetting,
    /// What is forgotten according to the durable progress.
    forgotten: VersionVector,
    in_flight: VecDeque<InFlight>,
    /// Markers that capture has read since the last durable progress. After a crash each of them would be re-checked.
    unsettled: VecDeque<Recheck>,
    /// Re-checks that the last durable progress names. After a crash they would be run.
    durable_rechecks: Vec<Recheck>,
    /// What was applied from each of these positions of the stream on. Only the latest changes are kept.
    history: VecDeque<(Lsn, Arc<VersionVector>)>,
    contenders: Contenders,
    /// Writes that were applied before the start and saw local transactions which capture has yet to read again.
    ahead: Ahead,
}

impl<O: Overflow> Kernel<O> {
    /// The kernel of a node that continues from `progress` (durable in its journal) and `frontier` (read from the
    /// server). `members` includes the node itself.
    pub fn new(
        me: Origin,
        members: Arc<Members>,
        limits: Limits,
        mut progress: Progress,
        mut frontier: VersionVector,
        overflow: O,
    ) -> Self {
        if mutant!(AppliedFromServer) {
            progress.applied.join(&frontier);
        }
        if mutant!(FrontierForgotten) {
            frontier = VersionVector::new();
        }
        let clocks = Clocks::new(me.node, members.count());
        let mut stability = Stability::new(Arc::default());
        stability.follow(members, &frontier);
        stability.own(me, progress.captured, &progress.applied);
        let durable_rechecks = progress.rechecks.clone();
        let captured = progress.captured;
        let forgotten = progress.forgotten.clone();
        let mut registers = Registers::new(me, limits.registers_max, overflow);
        registers.make_anew(progress.dropped.clone());
        let stamper = Stamper::new(me, progress);
        Kernel {
            me,
            limits,
            clocks,
            history: VecDeque::from([(captured, Arc::clone(stamper.applied()))]),
            stamper,
            registers,
            recent: Recent::default(),
            frontier,
            stability,
            forgetting: Forgetting::default(),
            forgotten,
            in_flight: VecDeque::new(),
            unsettled: VecDeque::new(),
            durable_rechecks,
            contenders: Contenders::default(),
            ahead: Ahead::default(),
        }
    }

    /// This node.
    pub const fn me(&self) -> Origin {
        self.me
    }

    /// The stamper: positions and times of this node's own stream.
    pub const fn stamper(&self) -> &Stamper {
        &self.stamper
    }

    /// The registers.
    pub const fn registers(&self) -> &Registers<O> {
        &self.registers
    }

    /// The registers, for resolving rows.
    pub const fn registers_mut(&mut self) -> &mut Registers<O> {
        &mut self.registers
    }

    /// For each origin, the last transaction that is committed here.
    pub const fn frontier(&self) -> &VersionVector {
        &self.frontier
    }

    /// The transactions that the registers know: this node's own as far as they are captured, others' up to the frontier.
    pub fn known(&self) -> VersionVector {
        let others = self.frontier.iter().filter(|(origin, _)| *origin != self.me);
        others.chain([(self.me, self.stamper.state().captured)]).collect()
    }

    /// The first of these transactions that is still to be applied here. What past members have left is applied, also if
    /// nothing else is known of them any more.
    pub fn lacks(&self, wanted: &VersionVector) -> Option<(Origin, Lsn)> {
        let members = self.stability.members();
        let mut lacks = wanted.iter().filter(|(origin, lsn)| self.frontier.get(*origin) < *lsn);
        lacks.find(|(origin, _)| !members.is_past(*origin))
    }

    /// What a query here sees, with this node's own transactions as far as they are captured.
    pub fn applied(&self) -> VersionVector {
        let mut applied = self.frontier.clone();
        applied.advance(self.me, self.stamper.state().last_txn);
        applied
    }

    /// Whether these transactions are [`Self::applied`], or are lost with removed members.
    pub fn has_applied(&self, wanted: &VersionVector) -> bool {
        let applied = self.applied();
        let mut lacks = wanted.iter().filter(|(origin, lsn)| applied.get(*origin) < *lsn);
        lacks.all(|(origin, _)| self.stability.has_arrived(origin))
    }

    /// What every member has applied.
    pub const fn stability(&self) -> &Stability {
        &self.stability
    }

    /// The clocks of all members.
    pub const fn clocks(&self) -> &Clocks {
        &self.clocks
    }

    /// The policies that are known.
    pub const fn policies(&self) -> &Policies {
        self.registers.policies()
    }

    /// From `epoch` on `table` has these rules.
    pub fn learn(&mut self, epoch: Epoch, table: TableId, rules: Rules) {
        self.registers.policies_mut().learn(epoch, table, rules);
    }

    // Capture: what this node's own stream says, in its order.

    /// The next local transaction that capture reads sets the policies of this epoch, so its stamp carries the epoch.
    pub fn raise(&mut self, epoch: Epoch) {
        if mutant!(PolicyNotRaised) {
            return;
        }
        let state = self.stamper.state_mut();
        state.epoch = state.epoch.max(epoch);
    }

    /// Stamps a local transaction that capture begins to read. Its writes are noted with [`Self::note_local`], and it
    /// counts as read after [`Self::local_done`].
    pub fn stamp_local(&mut self, end: Lsn, commit: PgTimestamp, now: Monotonic) -> Stamped {
        let (clocks, skew) = (&self.clocks, self.limits.clock_skew_max_micros);
        self.stamper.local(end, commit, |time| clocks.believe(time, skew, now))
    }

    /// Capture reads a local transaction again that the journal already holds. The transaction keeps its stamp.
    pub fn known_local(&mut self, stamp: &Stamp) {
        self.stamper.known_local(stamp);
    }

    /// Notes a write of a local transaction.
    pub fn note_local(&mut self, stamp: &Stamp, write: &Write) {
        let op = self.registers.said(write);
        self.registers.note(stamp, write.row, &op);
        for flight in &mut self.in_flight {
            flight.suspect |= flight.rows.as_ref().is_none_or(|rows| rows.contains(&write.row));
        }
        if self.contenders.contains(write.row) {
            self.recheck_local(stamp.txn.lsn);
        }
    }

    /// Notes a TRUNCATE in a local transaction.
    pub fn note_local_truncate(&mut self, stamp: &Stamp, table: TableId) {
        self.registers.note_truncate(stamp, table);
        for flight in &mut self.in_flight {
            flight.suspect |= flight
                .rows
                .as_ref()
                .is_none_or(|rows| rows.iter().any(|row| row.table == table));
        }
        if self.contenders.any_of(table) {
            self.recheck_local(stamp.txn.lsn);
        }
    }

    /// All of a local transaction has been noted. `xid` is its own, not a subtransaction's.
    pub fn local_done(&mut self, stamp: &Stamp, xid: Xid) {
        self.recent.read(xid);
        self.stamper.local_done(stamp.txn.lsn);
        self.catch_up();
    }

    /// Of the transactions that a new snapshot would not see, those that have committed. A row that was looked up
    /// before they became visible may exist although it was not found.
    pub fn late(&self, in_progress: &[InProgress]) -> Vec<Xid> {
        self.recent.late(in_progress)
    }

    /// Capture has read the marker of a transaction of our applier. `contentions` is what the transaction changed in
    /// the displaced rows and their blockers.
    pub fn marker(&mut self, end: Lsn, marker: &Marker, contentions: &[DisplacementChange]) {
        let at = self
            .in_flight
            .iter()
            .position(|f| f.kind == marker.kind && f.origin == marker.origin && f.last == marker.last);
        // Nothing is remembered of a transaction from an earlier run, so its rows are re-checked.
        let suspect = at
            .and_then(|at| self.in_flight.remove(at))
            .is_none_or(|flight| flight.suspect);
        let suspect = suspect && !mutant!(RecheckDropped);
        if self.in_flight.is_empty() {
            // All that was decided has committed. On an idle cluster no later transaction would say so.
            self.registers.begin();
        }
        self.stamper.marker(end, marker);
        self.history.push_back((end, Arc::clone(self.stamper.applied())));
        if self.history.len() > HISTORY_MAX {
            self.history.pop_front();
        }
        let rechecks = &mut self.stamper.state_mut().rechecks;
        if let MarkerKind::Recheck { of } = marker.kind {
            rechecks.retain(|r| r.marker != of);
        }
        let recheck = Recheck {
            marker: end,
            decided_at: marker.decided_at,
            origin: marker.origin,
            first: marker.first,
            last: marker.last,
        };
        if suspect {
            rechecks.push(recheck);
        }
        self.unsettled.push_back(recheck);
        self.contentions((marker.decided_at, end), contentions);
    }

    /// The journal holds this state durably: after a crash the node continues from it, and not from an earlier one.
    /// Only now does the state count for stability, because after a crash everything later is read and decided again.
    pub fn progress_durable(&mut self, progress: &Progress) {
        self.stability.own(self.me, progress.captured, &progress.applied);
        self.durable_rechecks.clone_from(&progress.rechecks);
        self.forgotten.join(&progress.forgotten);
        while self.unsettled.front().is_some_and(|r| r.marker <= progress.captured) {
            self.unsettled.pop_front();
        }
    }

    /// Capture has read a barrier.
    pub fn barrier(&mut self, end: Lsn, barrier: Barrier) {
        self.stamper.barrier_read(end, barrier);
    }

    /// The stream holds nothing of interest up to `lsn`.
    pub fn nothing_up_to(&mut self, lsn: Lsn) {
        self.stamper.nothing_up_to(lsn);
    }

    /// What this node had applied of other origins at position `lsn` of its own stream. `None` when capture has not
    /// read that far, or when the position is no longer remembered.
    pub fn applied_at(&self, lsn: Lsn) -> Option<&VersionVector> {
        if lsn > self.stamper.state().captured {
            return None;
        }
        let at = self.history.partition_point(|(end, _)| *end <= lsn);
        Some(&self.history.get(at.checked_sub(1)?)?.1)
    }

    // Delivery: what comes from peers.

    /// Whether a transaction of a peer may be applied now.
    pub fn delivery(&self, stamp: &Stamp, now: Monotonic) -> Delivery {
        let origin = stamp.txn.origin;
        let members = self.stability.members();
        // What a past member has left is applied here, or lost with other removed members.
        if self.frontier.covers(stamp.txn) || members.is_past(origin) {
            return Delivery::Duplicate;
        }
        if mutant!(CausalCheckDropped) {
            return Delivery::Now;
        }
        let missing = |&(k, lsn): &(Origin, Lsn)| {
            k != origin && k != self.me && self.frontier.get(k) < lsn && !members.is_past(k)
        };
        if let Some((k, lsn)) = stamp.context.iter().find(missing) {
            return match members.cut(k) {
                Some(cut) if cut < lsn => Delivery::Lost,
                Some(_) | None => Delivery::WaitsFor(k, lsn),
            };
        }
        match self.clocks.holds(stamp.hlc, self.limits.clock_skew_max_micros, now) {
            true => Delivery::Held { hlc: stamp.hlc },
            false => Delivery::Now,
        }
    }

    /// Begins to decide a transaction of the applier that carries transactions of `origin` up to `last`.
    pub fn begin(&mut self, kind: MarkerKind, origin: Origin, last: Lsn) -> Decided {
        let rows = Some(HashSet::new());
        self.registers.begin();
        self.in_flight.push_back(InFlight {
            kind,
            origin,
            last,
            decided_at: self.stamper.state().captured,
            rows,
            suspect: false,
            contended: BTreeSet::new(),
        });
        Decided {
            at: self.stamper.state().captured,
            horizon: self.stamper.horizon(),
            epoch: self.stamper.state().epoch,
        }
    }

    /// Decides one write of the transaction that was begun last.
    pub fn decide(&mut self, stamp: &Stamp, write: &Write) -> Verdict {
        self.remember(write.row);
        let op = self.registers.said(write);
        self.registers.decide(stamp, write.row, &op)
    }

    /// Decides one write of the transaction that was begun last, where the copy of its table already holds the write.
    /// Returns whether the row has to be resolved through the exact path. If not, nothing is to be written.
    pub fn decide_copied(&mut self, stamp: &Stamp, write: &Write, copy: &VersionVector) -> bool {
        self.remember(write.row);
        let op = self.registers.said(write);
        self.registers.decide_copied(stamp, write.row, &op, copy)
    }

    /// Decides a TRUNCATE in the transaction that was begun last, and returns the rows that survive it. The table is
    /// locked, and capture has read a barrier that was committed under the lock.
    pub fn decide_truncate(&mut self, stamp: &Stamp, table: TableId) -> Vec<RowId> {
        self.registers.note_truncate(stamp, table);
        self.registers.survivors(table)
    }

    /// Remembers a row of the transaction that was begun last.
    pub fn remember(&mut self, row: RowId) {
        let Some(flight) = self.in_flight.back_mut() else {
            return;
        };
        if let Some(rows) = &mut flight.rows {
            rows.insert(row);
            if rows.len() > ROWS_REMEMBERED_MAX {
                flight.rows = None;
            }
        }
    }

    /// The transaction that was begun last has committed. For a batch, the frontier now includes the transaction with
    /// this stamp.
    pub fn committed(&mut self, stamp: &Stamp) {
        self.frontier.advance(stamp.txn.origin, stamp.txn.lsn);
        self.stability
            .applied(stamp.txn.origin, stamp.txn.lsn, &stamp.context, &self.frontier);
    }

    /// Capture has read everything that was committed before the start. From PostgreSQL 16 on, a transaction that was
    /// interrupted at its commit may count in the server's progress although its rows are missing. The stream is the
    /// truth, so the frontier is set back to what the stream says. Returns each origin that was counted too far, with
    /// the position that was counted and the position that is really applied.
    pub fn correct_frontier(&mut self) -> Vec<(Origin, Lsn, Lsn)> {
        let applied = self.stamper.applied();
        let ahead =
            |&(origin, counted): &(Origin, Lsn)| Lsn::ZERO < applied.get(origin) && applied.get(origin) < counted;
        let ahead: Vec<_> = self
            .frontier
            .iter()
            .filter(ahead)
            .map(|(o, lsn)| (o, lsn, applied.get(o)))
            .collect();
        let corrected = |(origin, lsn)| match ahead.iter().find(|(o, ..)| *o == origin) {
            Some((_, _, applied)) => (origin, *applied),
            None => (origin, lsn),
        };
        self.frontier = self.frontier.iter().map(corrected).collect();
        ahead
    }

    /// The transaction that was begun last was rolled back.
    pub fn given_up(&mut self) {
        self.in_flight.pop_back();
        if mutant!(NotGivenUp) {
            return;
        }
        self.registers.give_up();
    }

    /// The next re-check to run, if any.
    pub fn next_recheck(&self) -> Option<Recheck> {
        self.stamper.state().rechecks.first().copied()
    }

    /// Whether this row of a re-check's batch has to be resolved again.
    pub fn needs_recheck(&mut self, recheck: &Recheck, row: RowId) -> bool {
        self.registers.written_here(row, recheck.decided_at, recheck.marker)
    }

    /// A re-check found no rows to resolve, so nothing has to be committed for it.
    pub fn recheck_done(&mut self, recheck: &Recheck) {
        self.stamper.state_mut().rechecks.retain(|r| r != recheck);
    }
}

#[cfg(test)]
mod tests;
