//! The rows whose TOAST values nodes may differ in, because a key change left them behind and met another write
//! (`docs/internals/decisions/0016-values-left-behind.md`).
//!
//! Resent values yield to every write that their sender had not seen. So a row waits here until one of its attempts is
//! stable, and no such write has come. The work goes in rounds: [`Resends::begin`], [`Resends::follow`] for each change
//! in the journals, [`Resends::due`], the sending, and [`Resends::end`].

mod found;

use std::collections::BTreeMap;
use std::sync::Arc;

use synapse_engine_change::{Change, Value};
use synapse_engine_identity::{ColumnId, Origin, RowId, Stamp, VersionVector};
use synapse_engine_replication::{Kernel, Overflow};
use synapse_wal_types::Lsn;

use crate::{Mapping, Whole, left_behind, rows_of};
pub use found::Found;

/// A change in a journal.
#[derive(Clone, Copy, Debug)]
pub struct Journalled<'a> {
    /// The stamp of its transaction.
    pub stamp: &'a Stamp,
    /// Its columns in the local table.
    pub mapping: &'a Mapping,
    /// The change.
    pub change: &'a Change<'a>,
    /// Whether it only resends values.
    pub is_resent: bool,
}

/// A row with columns in which nodes may have different values, and whose values are in no journal.
#[derive(Clone, Debug)]
pub struct Unsent {
    /// The row.
    pub row: RowId,
    /// The values of its key.
    pub key: Whole,
    /// Those columns.
    pub columns: Vec<ColumnId>,
}

impl Unsent {
    /// The row that a key change brings without all of its values, or whose values are resent.
    #[must_use]
    pub fn by(journalled: Journalled<'_>) -> Option<Unsent> {
        let Journalled { mapping, change, .. } = journalled;
        let Change::Update { old, new, .. } = *change else {
            return None;
        };
        let row = match journalled.is_resent {
            true => rows_of(mapping, change)[0],
            false => left_behind(mapping, change),
        }?;
        let (table, values) = (mapping.table(), mapping.whole(old, new));
        let is_sent = |id: &ColumnId| values[usize::from(id.0)] != Value::Unchanged;
        let is_meant = |id: &ColumnId| is_sent(id) == journalled.is_resent && !table.key.contains(id);
        Some(Unsent {
            row,
            key: Whole::of(table.columns.len(), []).with(&mapping.key_row(new)),
            columns: mapping.columns().filter(is_meant).collect(),
        })
    }
}

/// What has become of a row that was due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sent {
    /// Its values are committed.
    Values,
    /// It does not exist here. A concurrent write may still bring it back.
    Nothing,
}

#[derive(Debug)]
enum State {
    Due,
    Sending,
    /// The attempt had seen these transactions of other nodes, and is not later than this node's position.
    Sent(Sent, Arc<VersionVector>),
}

/// The rows that wait.
#[derive(Debug, Default)]
pub struct Resends {
    rows: BTreeMap<RowId, (Unsent, State)>,
    /// The rows have followed the transactions up to here.
    followed: VersionVector,
    /// This node's position after its last attempt.
    attempted: Lsn,
    /// Counts the kernels. A round that began with an earlier one has no effect.
    generation: u64,
}

/// What a node knew when a round began.
#[derive(Clone, Debug)]
pub struct Round {
    /// The round follows the transactions after these positions.
    pub after: VersionVector,
    /// And up to these.
    pub known: VersionVector,
    stable: VersionVector,
    members: Vec<Origin>,
    me: Origin,
    generation: u64,
}

impl Resends {
    /// Whether no row waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Adds the rows that a committed transaction of the applier has found.
    pub fn add<O: Overflow>(&mut self, kernel: &mut Kernel<O>, rows: impl IntoIterator<Item = Unsent>) {
        let was_empty = self.is_empty();
        rows.into_iter().for_each(|unsent| self.put(unsent, State::Due));
        if was_empty && !self.is_empty() {
            self.followed = kernel.known();
            kernel.keep_after(Some(kernel.stamper().state().forgotten.clone()));
        }
    }

    /// The registers were rebuilt. The next round follows all that the journals hold.
    pub fn restart<O: Overflow>(&mut self, kernel: &mut Kernel<O>, found: Found) {
        let mut waiting = std::mem::take(&mut self.rows);
        for (unsent, attempt) in found.rows {
            self.put(
                unsent,
                attempt.map_or(State::Due, |seen| State::Sent(Sent::Values, Arc::new(seen))),
            );
        }
        // A full journal lacks the latest attempts.
        self.rows.append(&mut waiting);
        self.followed = kernel.stamper().state().forgotten.clone();
        kernel.keep_after((!self.is_empty()).then(|| self.followed.clone()));
        self.generation += 1;
    }

    fn put(&mut self, mut unsent: Unsent, state: State) {
        if let Some((known, _)) = self.rows.remove(&unsent.row) {
            unsent.columns.extend(known.columns);
            unsent.columns.sort_unstable();
            unsent.columns.dedup();
        }
        self.rows.insert(unsent.row, (unsent, state));
    }

    /// Begins a round.
    #[must_use]
    pub fn begin<O: Overflow>(&self, kernel: &Kernel<O>) -> Round {
        let (known, stability) = (kernel.known(), kernel.stability());
        let stable = known
            .iter()
            .map(|(origin, lsn)| (origin, lsn.min(stability.stable(origin))));
        Round {
            after: self.followed.clone(),
            stable: stable.collect(),
            known,
            members: stability.members().origins().collect(),
            me: kernel.me(),
            generation: self.generation,
        }
    }

    /// Takes the next change of a round, in the order of hybrid times.
    pub fn follow(&mut self, round: &Round, journalled: Journalled<'_>) {
        let Journalled {
            stamp, mapping, change, ..
        } = journalled;
        if round.generation != self.generation {
            return;
        }
        self.followed.advance(stamp.txn.origin, stamp.txn.lsn);
        let (me, rows) = (round.me, rows_of(mapping, change));
        // Of two nodes that have resent at once, only the greater one repeats it.
        let counts = stamp.txn.origin < me || stamp.txn.origin != me && !journalled.is_resent;
        let meet = |state: &mut State| {
            if let State::Sent(sent, seen) = state
                && counts
                && !seen.covers(stamp.txn)
                && (*sent == Sent::Nothing || stamp.context.get(me) < seen.get(me))
            {
                *state = State::Due;
            }
        };
        if let Change::Truncate { .. } = change {
            let of_table = self.rows.iter_mut().filter(|(row, _)| row.table == mapping.table().id);
            of_table.for_each(|(_, (_, state))| meet(state));
        }
        for row in rows.iter().flatten() {
            self.rows.entry(*row).and_modify(|(_, state)| meet(state));
        }
        // A row that changes its key takes its values along, so it waits under the new key too.
        if let [Some(from), Some(_)] = rows
            && self.rows.contains_key(&from)
            && let Some(unsent) = Unsent::by(journalled)
            && !matches!(self.rows.get(&unsent.row), Some((_, State::Sent(_, seen))) if seen.covers(stamp.txn))
        {
            self.put(unsent, State::Due);
        }
    }

    /// All changes of the round are followed. Returns the rows to send now.
    ///
    /// `journalled` is the end of this node's own log. Nothing is sent while a full journal lacks the last attempt: attempts
    /// would pile up, and each would make the greater nodes repeat theirs.
    pub fn due(&mut self, round: &Round, journalled: Lsn) -> Vec<Unsent> {
        if round.generation != self.generation || journalled < self.attempted {
            return Vec::new();
        }
        let is_stable = |seen: &VersionVector| round.members.iter().all(|of| seen.get(*of) <= round.stable.get(*of));
        let mut due = Vec::new();
        self.rows.retain(|_, (unsent, state)| match state {
            State::Sent(_, seen) => !is_stable(seen),
            State::Due | State::Sending => {
                *state = State::Sending;
                due.push(unsent.clone());
                true
            }
        });
        due
    }

    /// Ends a round, after capture has read what it has sent. Rows that were due and are not in `sent` stay due.
    pub fn end<O: Overflow>(&mut self, kernel: &mut Kernel<O>, round: Round, sent: &[(RowId, Sent)]) {
        if sent.iter().any(|(_, sent)| *sent == Sent::Values) {
            self.attempted = kernel.stamper().state().last_txn;
        }
        if round.generation != self.generation {
            return;
        }
        let others = round.known.iter().filter(|(origin, _)| *origin != round.me);
        let seen = Arc::new(others.chain([(round.me, kernel.stamper().state().last_txn)]).collect());
        for (row, sent) in sent {
            if let Some((_, state @ State::Sending)) = self.rows.get_mut(row) {
                *state = State::Sent(*sent, Arc::clone(&seen));
            }
        }
        // After a crash a row is found again by its conflict, or by its last attempt.
        if !self.rows.values().any(|(_, state)| matches!(state, State::Sending)) {
            kernel.keep_after((!self.is_empty()).then_some(round.stable));
        }
    }
}
