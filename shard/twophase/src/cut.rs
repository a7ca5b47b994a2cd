//! Where to stop the archives of all cells, so that they fit together (decision 47).
//!
//! Each archive ends where it happens to, and clocks differ. But a commit that concerns another cell leaves a [`Note`], and
//! each note *needs* one in that cell. So a cell stops before its first note whose need is not met, until there is none.
//!
//! ```text
//! main  ...  Decided 1 .......... Decided 2 ... | end     2 needs its stored rows, so main stops before it
//! b     Stored 1 ... | end                                1 is decided, so b commits it from its stored rows
//! ```

use std::collections::{BTreeMap, HashMap};

use synapse_engine_identity::CellName;

use crate::Id;

/// What a commit has done about other cells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Note {
    /// It has decided a transaction with a prepared branch in that cell.
    Decided(Id, CellName),
    /// It has stored the last rows of a prepared branch. A final branch has no such note, because only a daemon can write it.
    Stored(Id),
    /// It is that of a prepared branch, which that cell has decided.
    Committed(Id, CellName),
    /// It has deleted the stored rows of a branch.
    Dropped(Id),
    /// It has given shards to that cell, or taken them from it. Both cells note one id.
    Moved(Id, CellName),
}

/// For each cell, the notes of one of its nodes since a restore point, each with the position of its commit, in that order.
pub type Logs = BTreeMap<CellName, Vec<(u64, Note)>>;

/// A note whose need is not met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unmet {
    /// The cell that has it.
    pub cell: CellName,
    /// The position of its commit.
    pub position: u64,
    /// The note.
    pub note: Note,
    /// The cell that lacks what it needs.
    pub lacking: CellName,
}

/// How much of each log is restored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    /// The first commit that a cell leaves out. A cell that is not named keeps its whole log.
    pub stops: BTreeMap<CellName, Unmet>,
    /// The branches that each cell has to commit from their stored rows. It rolls the others back.
    pub commits: BTreeMap<CellName, Vec<Id>>,
}

/// Where one log has each kind of note about an id.
#[derive(Default)]
struct Places {
    stored: Option<u64>,
    committed: Option<u64>,
    is_dropped: bool,
    moved: Option<u64>,
}

#[derive(Default)]
struct Index {
    places: HashMap<(CellName, i64), Places>,
    /// By the cell of the prepared branch: the deciding cell, and the position there.
    decided: HashMap<(CellName, i64), (CellName, u64)>,
}

impl Cut {
    /// The law **whole at any moment**: the cut has each transaction in all its cells or in none, and each shard once.
    #[must_use]
    pub fn of(logs: &Logs) -> Cut {
        let (index, mut cut) = (Index::of(logs), Cut::default());
        // Each round moves a cell back, and the restore point has no note.
        while let Some(unmet) = logs.keys().find_map(|cell| cut.unmet(&index, logs, *cell).next()) {
            cut.stops.insert(unmet.cell, unmet);
        }
        cut.commits = logs.keys().map(|cell| (*cell, cut.open(&index, logs, *cell))).collect();
        cut
    }

    /// For one cell that comes back while the others keep all they have: the branches that it commits, and what stays half.
    #[must_use]
    pub fn alone(logs: &Logs, cell: CellName) -> (Vec<Id>, Vec<Unmet>) {
        let (index, all) = (Index::of(logs), Cut::default());
        let unmet = logs.keys().flat_map(|of| all.unmet(&index, logs, *of));
        let halves = unmet.filter(|it| it.cell == cell || it.lacking == cell).collect();
        (all.open(&index, logs, cell), halves)
    }

    /// Whether the commit at this position is restored.
    #[must_use]
    pub fn has(&self, cell: CellName, position: u64) -> bool {
        self.stops.get(&cell).is_none_or(|stop| position < stop.position)
    }

    fn unmet<'a>(&'a self, index: &'a Index, logs: &'a Logs, cell: CellName) -> impl Iterator<Item = Unmet> + 'a {
        let kept = logs.get(&cell).into_iter().flatten();
        let kept = kept.take_while(move |(position, _)| self.has(cell, *position));
        kept.filter_map(move |&(position, note)| {
            let (lacking, needed) = index.need(cell, note)?;
            let is_met = needed.is_some_and(|needed| self.has(lacking, needed));
            (!is_met).then_some(Unmet {
                cell,
                position,
                note,
                lacking,
            })
        })
    }

    /// The branches that are decided and stored, and have not committed.
    fn open(&self, index: &Index, logs: &Logs, cell: CellName) -> Vec<Id> {
        let is_open = |&(position, note): &(u64, Note)| {
            let Note::Stored(id) = note else { return None };
            let (places, (decider, decided)) = (index.places.get(&(cell, id.0))?, index.decided.get(&(cell, id.0))?);
            let has_ended = places.committed.map_or(places.is_dropped, |it| self.has(cell, it));
            (self.has(cell, position) && self.has(*decider, *decided) && !has_ended).then_some(id)
        };
        logs.get(&cell).into_iter().flatten().filter_map(is_open).collect()
    }
}

impl Index {
    fn of(logs: &Logs) -> Index {
        let mut index = Index::default();
        for (&cell, log) in logs {
            for &(position, note) in log {
                let places = &mut index.places;
                match note {
                    Note::Decided(id, other) => _ = index.decided.entry((other, id.0)).or_insert((cell, position)),
                    Note::Stored(id) => _ = places.entry((cell, id.0)).or_default().stored.get_or_insert(position),
                    Note::Committed(id, _) => {
                        places
                            .entry((cell, id.0))
                            .or_default()
                            .committed
                            .get_or_insert(position);
                    }
                    Note::Dropped(id) => places.entry((cell, id.0)).or_default().is_dropped = true,
                    Note::Moved(id, _) => _ = places.entry((cell, id.0)).or_default().moved.get_or_insert(position),
                }
            }
        }
        index
    }

    /// The cell in which a note needs another, and the position of that if the log has it.
    fn need(&self, cell: CellName, note: Note) -> Option<(CellName, Option<u64>)> {
        let places = |other: CellName, id: Id| self.places.get(&(other, id.0));
        match note {
            // A branch that was dropped and has not committed belongs to a void decision.
            Note::Decided(id, other) => {
                let stands = places(other, id).filter(|it| it.committed.is_some() || !it.is_dropped);
                Some((other, stands.and_then(|it| it.stored.or(it.committed))))
            }
            Note::Committed(id, other) => {
                let decided = self.decided.get(&(cell, id.0)).filter(|(by, _)| *by == other);
                Some((other, decided.map(|(_, position)| *position)))
            }
            Note::Moved(id, other) => Some((other, places(other, id).and_then(|it| it.moved))),
            Note::Stored(_) | Note::Dropped(_) => None,
        }
    }
}

#[cfg(test)]
mod tests;
