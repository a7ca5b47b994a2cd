//! What clients and peers have seen, and the laws that it must keep.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_cluster::terms::{Certain, Fate, Terms};
use synapse_engine_identity::{TxnId, VersionVector};

use crate::failover::Counts;

/// A law of the writer protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum Law {
    /// Statements pass at most one fence.
    #[error("one writer at a time")]
    OneWriter,
    /// Each later writer begins with every acknowledged commit.
    #[error("nothing acknowledged is missing")]
    NothingIsMissing,
    /// No commit becomes void that a client was told of, or that a peer has applied.
    #[error("what was seen stands")]
    WhatWasSeenStands,
    /// Each later writer begins with every provisional commit that stands.
    #[error("nothing arrives late")]
    NothingArrivesLate,
    /// A read sees every commit that was acknowledged before it began.
    #[error("no read is stale")]
    NoReadIsStale,
    /// No session of an endpoint sees a void commit.
    #[error("no read is void")]
    NoReadIsVoid,
    /// When a majority runs and is linked, a commit is acknowledged without an operator.
    #[error("writes resume")]
    WritesResume,
    /// A writer that is slow keeps its lease, and failovers that follow each other back off.
    #[error("load causes no failover")]
    LoadCausesNoFailover,
    /// With `return-after`, the running node with the highest priority becomes the writer.
    #[error("the writer returns")]
    WriterReturns,
    /// A number of a sequence is above all that earlier writers have given.
    #[error("ids only grow")]
    IdsOnlyGrow,
}

#[derive(Default)]
pub(crate) struct History {
    /// The last acknowledged commit of each node.
    pub(crate) acknowledged: VersionVector,
    pub(crate) undone: usize,
    told: BTreeSet<TxnId>,
    applied: BTreeSet<TxnId>,
    read: BTreeSet<TxnId>,
    /// What the writer of each term had applied at its beginning.
    began: BTreeMap<u64, VersionVector>,
    broken: BTreeSet<Law>,
}

impl History {
    pub(crate) fn require(&mut self, law: Law, holds: bool) {
        self.broken.extend((!holds).then_some(law));
    }

    /// The first law that is broken so far.
    pub(crate) fn broken(&self) -> Option<Law> {
        self.broken.first().copied()
    }

    pub(crate) fn acknowledge(&mut self, txn: TxnId) {
        self.acknowledged.advance(txn.origin, txn.lsn);
        self.told.insert(txn);
    }

    pub(crate) fn commits(&self) -> usize {
        self.told.len()
    }

    pub(crate) fn applied(&mut self, txn: TxnId) {
        self.applied.insert(txn);
    }

    pub(crate) fn read(&mut self, txn: TxnId) {
        self.read.insert(txn);
    }

    pub(crate) fn begin(&mut self, epoch: u64, inherited: &VersionVector) {
        self.began.entry(epoch).or_insert_with(|| inherited.clone());
    }

    /// `provisional` has the term of each provisional commit.
    pub(crate) fn judge(&self, terms: &Terms, provisional: &BTreeMap<TxnId, u64>) -> Result<Counts, Law> {
        let mut broken = self.broken.clone();
        for (txn, epoch) in provisional {
            let fate = terms.fate(*txn, *epoch, Certain::default());
            let is_missed = self.began.range(epoch + 1..).any(|(_, had)| !had.covers(*txn));
            let is_told = self.told.contains(txn);
            let laws = [
                (Law::NothingIsMissing, is_told && is_missed),
                (
                    Law::WhatWasSeenStands,
                    fate == Fate::Void && (is_told || self.applied.contains(txn)),
                ),
                (Law::NothingArrivesLate, fate == Fate::Stands && is_missed),
                (Law::NoReadIsVoid, fate == Fate::Void && self.read.contains(txn)),
            ];
            broken.extend(laws.into_iter().filter_map(|(law, is)| is.then_some(law)));
        }
        let counts = Counts {
            terms: self.began.len(),
            undone: self.undone,
            acknowledged: self.told.len(),
        };
        broken.first().map_or(Ok(counts), |law| Err(*law))
    }
}
