//! The joined world: rows, failovers with their undo, a journal limit, schema changes, and members that change.
//!
//! It is the world of rows, with tasks beside its events. They run the daemon's writer protocol on that world's servers,
//! journals and metadata log. The rows of an undo, the overdraft of a full journal and the rounds of a schema change are the
//! daemon's code too. The rows must end as they would be without the void commits.

mod clients;
mod cluster;
mod faults;
mod host;
mod limit;
mod process;
mod schema;
mod terms;
mod undo;

use std::collections::BTreeMap;

use synapse_engine_cluster::terms::{Certain, Fate};
use synapse_engine_identity::{CellName, TxnId};

use crate::failover::Mutant;
use crate::history::History;
use crate::options::Options;
use crate::postgres::Table;
use crate::rng::Rng;
use crate::schedule::Micros;
use crate::violation::Law;
use crate::world::World;
pub(crate) use cluster::Cluster;
use cluster::Signal;
pub(crate) use process::Process;
pub(crate) use terms::Terms;

/// What a seed has chosen for the joined world, and what has happened in it. In other worlds it stays empty.
#[derive(Default)]
pub(crate) struct Joined {
    /// How many transactions a journal may hold.
    pub(crate) limit: Option<u64>,
    /// Whether some transactions bypass the writer, or truncate. They are never void, so they may conflict.
    pub(crate) has_conflicts: bool,
    /// The only table that applications write, with many key changes.
    pub(crate) table: Option<Table>,
    pub(crate) transactions_left: u64,
    pub(crate) faults_left: u64,
    /// Whether tasks run.
    pub(crate) is_on: bool,
    /// The term of each provisional commit.
    provisional: BTreeMap<TxnId, u64>,
    history: History,
    /// What events have done to the tasks.
    signals: Vec<Signal>,
}

/// Until when the parts of a node stay down.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct DownUntil {
    pub(crate) daemon: Micros,
    pub(crate) server: Micros,
    pub(crate) capture: Micros,
}

impl Joined {
    pub(crate) fn new(options: &Options, rng: &mut Rng) -> Self {
        if !options.joined {
            return Joined::default();
        }
        Joined {
            limit: rng.one_in(3).then(|| rng.between(8, 40)),
            has_conflicts: rng.one_in(4),
            table: rng.one_in(3).then_some(Table::Toast),
            transactions_left: 5 * options.transactions,
            faults_left: if options.faults { rng.between(1, 5) } else { 0 },
            is_on: true,
            signals: vec![Signal::Begin],
            ..Joined::default()
        }
    }

    fn signal(&mut self, signal: Signal) {
        self.signals.extend(self.is_on.then_some(signal));
    }

    pub(crate) fn end_applier(&mut self, node: usize) {
        self.signal(Signal::ApplierEnds(node));
    }
}

impl World {
    pub(crate) fn has(&self, mutant: Mutant) -> bool {
        self.options.mutant == Some(mutant)
    }

    /// Whether the metadata log has made a commit void.
    pub(crate) fn is_void(&self, txn: TxnId) -> bool {
        let fate = |epoch: &u64| {
            self.metadata
                .state()
                .terms(CellName::MAIN)
                .fate(txn, *epoch, Certain::default())
        };
        self.joined.provisional.get(&txn).map(fate) == Some(Fate::Void)
    }

    /// All is quiet. Checks what clients were told, and ends the tasks.
    pub(crate) fn end_joined(&mut self) {
        self.joined.signal(Signal::End);
        self.joined.is_on = false;
        let (state, history) = (self.metadata.state(), &self.joined.history);
        // A writer that is removed in its term leaves what the others have. What no client was told of may come late.
        let counts = |(txn, epoch): &(&TxnId, &u64)| {
            state.terms(CellName::MAIN).end(txn.origin, **epoch) != Some(synapse_wal_types::Lsn::MAX)
                || history.acknowledged.covers(**txn)
        };
        let provisional = self.joined.provisional.iter().filter(counts);
        match history.judge(
            state.terms(CellName::MAIN),
            &provisional.map(|(txn, epoch)| (*txn, *epoch)).collect(),
        ) {
            Ok(counts) => {
                self.report.add("writers", counts.terms);
                self.report.add("commits acknowledged", counts.acknowledged);
            }
            Err(law) => self.violate(Law::Writer(law), format!("{:?}", state.terms(CellName::MAIN))),
        }
    }
}

#[cfg(test)]
mod tests;
