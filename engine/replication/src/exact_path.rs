//! The exact path: the steps of one transaction of the applier, from its statements to its commit.

use synapse_engine_identity::RowId;

/// How often rows that keep changing under the applier are tried before the transaction is rolled back and decided
/// anew.
const ROUNDS_MAX: u32 = 8;

/// What the caller does next. It answers with an [`Event`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Lock these rows, in this order, in a statement of its own.
    Lock(Vec<RowId>),
    /// Commit a barrier with this id on the side session, and wait until capture has read it.
    Barrier(u64),
    /// Ask the registers for the targets of these rows, write them, and report the rows that appeared or went away
    /// since the rows were locked.
    Write(Vec<RowId>),
    /// Wait for transactions that had committed before rows were locked for the first time, but were not visible then.
    AwaitLate,
    /// Commit.
    Commit,
    /// Roll back; the transactions are decided anew.
    GiveUp,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The guarded statements ran; these rows dropped out.
    Executed(Vec<RowId>),
    /// The rows are locked, as far as they exist.
    Locked,
    /// Capture has read the barrier.
    BarrierRead,
    /// The targets were written.
    Written {
        /// Rows that were not written because they appeared or went away meanwhile. They are locked again.
        again: Vec<RowId>,
        /// Rows that should be deleted and were not found. Nothing was done about them.
        absent: Vec<RowId>,
    },
    /// Nothing had to be waited for: everything that had committed was visible.
    NoneLate,
    /// What had committed late is visible now.
    LateVisible,
}

/// The exact path of one transaction.
#[derive(Debug)]
pub struct ExactPath {
    contested: Vec<RowId>,
    rows: Vec<RowId>,
    /// Rows that were not found, but that a transaction which is not visible yet may have inserted.
    absent: Vec<RowId>,
    /// Whether such transactions were waited for: once is enough, because later ones are found by a re-check.
    awaited: bool,
    barrier: u64,
    rounds: u32,
}

impl ExactPath {
    /// A transaction with these contested rows, whose barriers are numbered from `barrier`.
    #[must_use]
    pub fn new(contested: Vec<RowId>, barrier: u64) -> Self {
        ExactPath {
            contested,
            rows: Vec::new(),
            absent: Vec::new(),
            awaited: false,
            barrier,
            rounds: 0,
        }
    }

    /// What follows `event`.
    pub fn advance(&mut self, event: Event) -> Action {
        match event {
            Event::Executed(dropped) => {
                let mut rows = std::mem::take(&mut self.contested);
                rows.extend(dropped);
                self.lock(rows)
            }
            Event::Locked if mutant!(BarrierNotAwaited) => Action::Write(self.rows.clone()),
            Event::Locked => Action::Barrier(self.barrier),
            Event::BarrierRead => Action::Write(self.rows.clone()),
            Event::Written { again, absent } => {
                self.barrier += 1;
                if self.awaited || absent.is_empty() || mutant!(LateNotAwaited) {
                    return self.lock(again);
                }
                self.awaited = true;
                (self.rows, self.absent) = (again, absent);
                Action::AwaitLate
            }
            Event::NoneLate => {
                let again = std::mem::take(&mut self.rows);
                self.lock(again)
            }
            Event::LateVisible => {
                let mut rows = std::mem::take(&mut self.rows);
                rows.append(&mut self.absent);
                self.lock(rows)
            }
        }
    }

    fn lock(&mut self, mut rows: Vec<RowId>) -> Action {
        // Every applier locks in the same order, so that two never wait for each other.
        rows.sort_unstable();
        rows.dedup();
        self.rows = rows;
        if self.rows.is_empty() {
            return Action::Commit;
        }
        self.rounds += 1;
        if self.rounds > ROUNDS_MAX {
            Action::GiveUp
        } else {
            Action::Lock(self.rows.clone())
        }
    }
}

#[cfg(test)]
mod tests;
