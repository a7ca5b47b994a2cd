//! What a cell replicates. A row is the set of the transactions that have written it, so a lost update shows as a missing bit.

use synapse_shard_map::{Placement, Shard, ShardSet, Spare};
use synapse_shard_twophase::Id;

pub(super) const CELLS_MAX: usize = 3;
const SHARDS: u8 = 3;
/// The rows of the sharded table.
pub(super) const KEYS: usize = 2 * SHARDS as usize;
/// The row of the reference table.
pub(super) const REFERENCE: usize = KEYS;
/// The bits above these are those of writes on a server's own port.
pub(super) const ATTEMPTS_MAX: usize = 104;
pub(super) const OWN_PORTS: Set = Set::MAX << ATTEMPTS_MAX;

/// Each transaction has a bit.
pub(super) type Set = u128;
pub(super) type Rows = [Option<Set>; KEYS + 1];

pub(super) fn bit(id: Id) -> Set {
    1 << id.0
}

pub(super) fn ids(set: Set) -> impl Iterator<Item = Id> {
    let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.checked_sub(1)?));
    rests
        .filter(|rest| *rest != 0)
        .map(|rest| Id(rest.trailing_zeros().into()))
}

pub(super) fn shards() -> impl Iterator<Item = Shard> {
    (0..SHARDS).map(Shard)
}

pub(super) fn shard_of(key: usize) -> Shard {
    shards().nth(key / 2).expect("each shard has two keys")
}

pub(super) fn keys_of(shards: ShardSet) -> impl Iterator<Item = usize> {
    (0..KEYS).filter(move |key| shards.contains(shard_of(*key)))
}

/// A schema change. No server can undo it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ddl {
    /// The change creates a table, for which a majority suffices.
    Adds,
    /// The change sets its bit in each sharded row, and needs fences. No move's stream carries that.
    Rewrites,
}

/// What a transaction has done in one cell.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Writes {
    /// The rows that it writes, as it has read them.
    pub(super) rows: Rows,
    pub(super) ddl: Option<Ddl>,
}

impl Writes {
    pub(super) fn keys(&self) -> impl Iterator<Item = usize> {
        (0..=KEYS).filter(|key| self.rows[*key].is_some())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ddl.is_none() && self.keys().next().is_none()
    }
}

/// What a commit is to the other cells, by their numbers.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role {
    /// Decides for the cells that have a prepared branch.
    Decides([bool; CELLS_MAX]),
    /// A prepared branch with this deciding cell.
    Part(usize),
    /// Such a branch, written from its stored rows.
    Redone(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Commit {
    pub(super) id: Id,
    /// The process that has its locks.
    pub(super) pid: u32,
    pub(super) writes: Writes,
    pub(super) role: Role,
    /// What it adds to the digests for the other cells.
    pub(super) note: i64,
}

/// The database after a commit.
#[derive(Clone, Copy, Debug)]
pub(super) struct Database {
    pub(super) placement: Placement,
    pub(super) rows: Rows,
    /// The transactions that have committed in this cell, and those that have done so twice.
    pub(super) written: Set,
    pub(super) doubled: Set,
    /// The schema changes that have rewritten its rows.
    pub(super) rewrites: Set,
    /// The process of the last schema change.
    pub(super) turn: u32,
    /// `synapse.parts`.
    pub(super) stored: Set,
    /// The branches that were ever stored with a carrier.
    pub(super) carried: Set,
    /// `synapse.commits`: the prepared branches that have committed, and the decisions for each other cell.
    pub(super) committed: Set,
    pub(super) decisions: [Set; CELLS_MAX],
    /// `synapse.digests`. They are sums, so that a mutant can count.
    pub(super) digests: [i64; CELLS_MAX],
    /// `synapse.spares`.
    pub(super) spare: Option<Spare>,
    /// In `main`: how far the sequence is reserved, with all spare numbers.
    pub(super) reserved: i64,
    /// There too: how many of the ids to skip that reservation has.
    pub(super) skips: usize,
    /// There too: the last round of the feed.
    pub(super) round: usize,
    /// How many of its commits a mover has made.
    pub(super) moves: usize,
}

impl Database {
    pub(super) fn new(placement: Placement) -> Self {
        let has = |key| key == REFERENCE || placement.serves.contains(shard_of(key));
        Database {
            placement,
            rows: std::array::from_fn(|key| has(key).then_some(0)),
            written: 0,
            doubled: 0,
            rewrites: 0,
            turn: 0,
            stored: 0,
            carried: 0,
            committed: 0,
            decisions: [0; CELLS_MAX],
            digests: [0; CELLS_MAX],
            spare: None,
            reserved: 0,
            skips: 0,
            round: 0,
            moves: 0,
        }
    }

    /// A row becomes what its transaction has read, and that one's bit. Writes on own ports are counters, and never conflict.
    pub(super) fn apply(&mut self, commit: &Commit) {
        for (row, read) in self.rows.iter_mut().zip(commit.writes.rows) {
            if let Some(read) = read {
                *row = Some(read | bit(commit.id) | row.unwrap_or(0) & OWN_PORTS);
            }
        }
        self.apply_all_but_rows(commit);
    }

    /// For the commit of another node. Its write of a row loses against one that it has not seen.
    pub(super) fn apply_late(&mut self, commit: &Commit) {
        for (row, read) in self.rows.iter_mut().zip(commit.writes.rows) {
            if read.is_some_and(|read| row.unwrap_or(0) & !read & !OWN_PORTS == 0) {
                *row.get_or_insert(0) |= bit(commit.id);
            }
        }
        self.apply_all_but_rows(commit);
    }

    pub(super) fn note(&mut self, cell: usize, note: i64) {
        self.digests[cell] = self.digests[cell].wrapping_add(note);
    }

    pub(super) fn highest_id(&self) -> u32 {
        let all = self.rows[..KEYS].iter().flatten().fold(0, |all, row| all | row);
        Set::BITS - all.leading_zeros()
    }

    fn apply_all_but_rows(&mut self, commit: &Commit) {
        let bit = bit(commit.id);
        self.doubled |= self.written & bit;
        self.written |= bit;
        if commit.writes.ddl.is_some() {
            self.turn = commit.pid;
        }
        if commit.writes.ddl == Some(Ddl::Rewrites) {
            self.rewrites |= bit;
            self.rows[..KEYS].iter_mut().flatten().for_each(|row| *row |= bit);
        }
        match commit.role {
            Role::Decides(has_part) => {
                for cell in (0..CELLS_MAX).filter(|cell| has_part[*cell]) {
                    self.decisions[cell] |= bit;
                    self.note(cell, commit.note);
                }
            }
            Role::Part(deciding_cell) | Role::Redone(deciding_cell) => {
                self.committed |= bit;
                self.note(deciding_cell, commit.note);
            }
        }
        if let Role::Redone(_) = commit.role {
            self.stored &= !bit;
        }
    }
}
