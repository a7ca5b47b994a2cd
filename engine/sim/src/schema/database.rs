//! What a node's server holds. All of it but the open transaction outlives a crash.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::{NodeId, Origin, TxnId, VersionVector};
use synapse_wal_types::Lsn;

pub(super) const TABLES: usize = 3;

/// A transaction that changes the schema: its node and its id.
pub(super) type Turn = (usize, u64);

#[derive(Clone, Debug)]
pub(super) enum Effect {
    Row { table: usize, definition: u64 },
    Change { number: u64, tables: BTreeSet<usize> },
}

/// The application's migration.
#[derive(Debug)]
pub(super) struct Open {
    pub(super) turn: Turn,
    /// How many changes the node had when the transaction got the turn. Its statements build on these.
    pub(super) after: Option<u64>,
    pub(super) wants: Option<usize>,
    pub(super) altered: BTreeSet<usize>,
    /// The nodes that its turn leaves out.
    pub(super) absent: BTreeSet<NodeId>,
}

/// A row of `synapse.ddl_turns`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Note {
    pub(super) asked: u64,
    /// For which count the peer had no claim, and its last transaction then.
    pub(super) settled: Option<(u64, TxnId)>,
}

impl Note {
    pub(super) fn last(self) -> Option<TxnId> {
        self.settled
            .filter(|(asked, _)| *asked == self.asked)
            .map(|(_, last)| last)
    }
}

#[derive(Debug)]
pub(super) struct Database {
    pub(super) origin: Origin,
    pub(super) log: Vec<(VersionVector, Effect)>,
    pub(super) applied: VersionVector,
    pub(super) changes: u64,
    pub(super) definitions: [u64; TABLES],
    pub(super) claim: Option<Turn>,
    pub(super) notes: BTreeMap<NodeId, Note>,
    pub(super) fences: Option<(Turn, BTreeSet<usize>)>,
    pub(super) open: Option<Open>,
}

impl Database {
    pub(super) fn new(origin: Origin) -> Self {
        Database {
            origin,
            log: Vec::new(),
            applied: VersionVector::new(),
            changes: 0,
            definitions: [0; TABLES],
            claim: None,
            notes: BTreeMap::new(),
            fences: None,
            open: None,
        }
    }

    pub(super) fn last(&self) -> TxnId {
        TxnId {
            origin: self.origin,
            lsn: Lsn(self.log.len() as u64),
        }
    }

    pub(super) fn is_open(&self, turn: Turn) -> bool {
        self.open.as_ref().is_some_and(|open| open.turn == turn)
    }

    pub(super) fn is_locked(&self, table: usize) -> bool {
        self.open.as_ref().is_some_and(|open| open.altered.contains(&table))
    }

    pub(super) fn write(&mut self, table: usize) -> Result<(), &'static str> {
        if self.is_locked(table) || self.fences.as_ref().is_some_and(|(_, tables)| tables.contains(&table)) {
            return Ok(());
        }
        let definition = self.definitions[table];
        self.commit(Effect::Row { table, definition })
    }

    pub(super) fn commit(&mut self, effect: Effect) -> Result<(), &'static str> {
        self.log.push((self.applied.clone(), effect.clone()));
        self.apply(self.last(), &effect)
    }

    pub(super) fn apply(&mut self, txn: TxnId, effect: &Effect) -> Result<(), &'static str> {
        self.applied.advance(txn.origin, txn.lsn);
        match effect {
            Effect::Row { table, definition } if self.definitions[*table] != *definition => return Err("rows fit"),
            Effect::Row { .. } => {}
            Effect::Change { number, .. } if *number != self.changes + 1 => return Err("one order"),
            Effect::Change { number, tables } => {
                self.changes = *number;
                tables.iter().for_each(|table| self.definitions[*table] += 1);
                self.fences.take_if(|_| txn.origin != self.origin);
            }
        }
        Ok(())
    }
}
