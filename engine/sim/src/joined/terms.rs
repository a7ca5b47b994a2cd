//! What a node knows of provisional commits. It must decide as `engine/context/src/provisional.rs` does.

use std::collections::BTreeSet;
use std::rc::Rc;

use synapse_engine_change::Block;
use synapse_engine_cluster::terms::{Certain, Fate, OwnTerm};
use synapse_engine_identity::{CellName, Origin, TxnId};
use synapse_wal_types::Lsn;

use super::schema::Turn;
use crate::node::Node;
use crate::postgres::{Commit, Tag};
use crate::world::World;

/// What outlives a daemon.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    pub(super) own: Option<OwnTerm>,
    /// The void commits that have no effect in this node's database.
    pub(crate) voided: BTreeSet<TxnId>,
    /// The schema change that is open on this node's server.
    pub(super) turn: Option<Turn>,
    /// The schema change for which its table is fenced.
    pub(super) fenced_for: Option<Turn>,
}

impl Terms {
    /// What a node that joins takes from this one.
    pub(crate) fn copy(&self) -> Terms {
        Terms {
            voided: self.voided.clone(),
            fenced_for: self.fenced_for,
            ..Terms::default()
        }
    }

    /// A transaction as it has taken effect here: a void one is empty.
    pub(crate) fn effective(&self, block: &Rc<Block>) -> Rc<Block> {
        let (origin, txn) = (block.origin, &block.transactions[0]);
        if txn.term.is_none() || !self.voided.contains(&TxnId { origin, lsn: txn.lsn }) {
            return Rc::clone(block);
        }
        let mut block = Block::clone(block);
        block.transactions[0].changes = 0..0;
        Rc::new(block)
    }
}

impl Node {
    pub(super) fn certain(&self, writer: Origin) -> Certain {
        self.process.certain.get(&writer).copied().unwrap_or_default()
    }

    pub(super) fn hear_certain(&mut self, writer: Origin, certain: Certain) {
        let known = self.process.certain.entry(writer).or_default();
        *known = certain.max(*known);
    }

    /// How far this node's own transactions are known to stand.
    pub(crate) fn standing(&self) -> Lsn {
        self.terms.own.map_or(Lsn::MAX, |OwnTerm { epoch, .. }| {
            let certain = Some(self.certain(self.origin)).filter(|certain| certain.epoch == epoch);
            let end = self.agreed.terms(CellName::MAIN).end(self.origin, epoch);
            end.or(certain.map(|certain| certain.until)).unwrap_or_default()
        })
    }

    /// Whether the fate of all provisional commits of this node is known.
    pub(crate) fn has_term_ended(&self) -> bool {
        let end = |epoch| self.agreed.terms(CellName::MAIN).end(self.origin, epoch);
        self.terms.own.is_none_or(|term| end(term.epoch).is_some())
    }

    /// Whether the database may show rows of a void commit.
    pub(crate) fn is_in_doubt(&self) -> bool {
        let is_in_doubt = |term: OwnTerm| term.is_in_doubt(self.process.epoch, self.process.resumed, self.standing());
        self.terms.own.is_some_and(is_in_doubt)
    }

    /// Whether all provisional commits that capture has read here stand, or are undone.
    pub(super) fn has_only_standing(&self) -> bool {
        !self.is_in_doubt() && self.process.provisional <= self.standing()
    }

    /// Whether it can tell a peer which of its values may be void.
    pub(crate) fn may_answer(&self) -> bool {
        self.is_in_doubt() || self.has_only_standing()
    }

    /// Whether no undo, no quorum and no schema change is under way.
    pub(crate) fn is_at_rest(&self) -> bool {
        // A full journal lacks the last ones, and they need the protocol's tasks too.
        let last = self
            .daemon
            .as_ref()
            .map(|daemon| daemon.kernel.stamper().state().last_txn);
        !self.is_in_doubt()
            && self.standing() >= self.shippable().max(last.unwrap_or_default())
            && self.terms.turn.is_none()
    }

    /// Whether it may be copied, or leave.
    pub(crate) fn is_settled(&self) -> bool {
        self.has_only_standing() && self.terms.turn.is_none() && self.daemon.as_ref().is_some_and(|daemon| !daemon.full)
    }

    pub(crate) fn has_undone(&self) -> bool {
        self.terms.voided.iter().any(|txn| txn.origin == self.origin)
    }

    /// Notes the void commits that an origin's journal has next. Returns how far the fate of its transactions is known.
    pub(crate) fn decide_fates(&mut self, origin: Origin) -> Lsn {
        let Some(daemon) = &self.daemon else { return Lsn::ZERO };
        let mut decided = daemon.kernel.frontier().get(origin);
        while let Some(block) = self.disk.logs.get(&origin).and_then(|log| log.next(decided)) {
            let (lsn, term) = (block.transactions[0].lsn, block.transactions[0].term);
            let txn = TxnId { origin, lsn };
            match term.map(|epoch| self.agreed.terms(CellName::MAIN).fate(txn, epoch, self.certain(origin))) {
                Some(Fate::Open) => break,
                Some(Fate::Void) => drop(self.terms.voided.insert(txn)),
                Some(Fate::Stands) | None => {}
            }
            decided = lsn;
        }
        decided
    }

    /// For an operator to read.
    pub(crate) fn describe_terms(&self) -> String {
        let (process, full) = (&self.process, self.daemon.as_ref().map(|daemon| daemon.full));
        format!(
            ", {:?}, epoch {}, stands to {} of {}, resumed at {:?}, in doubt {}, cannot undo {}, full {full:?}, {:?} of {:?}",
            self.terms.own,
            process.epoch,
            self.standing(),
            self.shippable(),
            process.resumed,
            self.is_in_doubt(),
            process.cannot_undo,
            self.server.migrated,
            self.server.fenced_until
        )
    }
}

impl World {
    /// The term of a commit that capture reads, if it is provisional. `known` is what the journal has of it.
    pub(crate) fn term_of(&mut self, node: usize, commit: &Commit, known: Option<&Block>) -> Option<u64> {
        let n = &mut self.nodes[node];
        let marks = n
            .terms
            .own
            .filter(|term| term.marks && commit.tag == Some(Tag::Provisional));
        let epoch = known.map_or(marks.map(|term| term.epoch), |block| block.transactions[0].term)?;
        let (origin, lsn) = (n.origin, commit.end);
        n.process.provisional = lsn;
        self.joined.provisional.insert(TxnId { origin, lsn }, epoch);
        Some(epoch)
    }
}
