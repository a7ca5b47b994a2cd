//! The law **ids never meet**: a sequence passes the ids that stand before it in any cell, such as those of an import.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::CellName;

/// A node's sequences, and the writers of all cells. Any call may fail.
pub trait Sequences {
    /// Why a call has failed.
    type Error;
    /// Names a sequence in every cell.
    type Name: Clone + Ord;
    /// A moment in the term of a cell's writer.
    type Mark: Copy;

    /// The sequences whose tables have got rows in that cell since the mark, or that were set there. After a mark of another term,
    /// those are all.
    fn written(
        &self,
        cell: CellName,
        since: Option<Self::Mark>,
    ) -> impl Future<Output = Result<Written<Self>, Self::Error>>;
    /// Moves these sequences of this node beyond the ids that they would soon meet in that cell.
    fn pass(&self, cell: CellName, names: &BTreeSet<Self::Name>) -> impl Future<Output = Result<(), Self::Error>>;
}

/// The next mark, and the sequences.
pub type Written<S> = (<S as Sequences>::Mark, Vec<<S as Sequences>::Name>);

/// What a node knows of each cell: the last mark, and the sequences that it has yet to compare with that cell's rows.
pub struct IdWatch<S: Sequences + ?Sized> {
    marks: BTreeMap<CellName, S::Mark>,
    due: BTreeMap<CellName, BTreeSet<S::Name>>,
}

impl<S: Sequences + ?Sized> Default for IdWatch<S> {
    fn default() -> Self {
        IdWatch {
            marks: BTreeMap::new(),
            due: BTreeMap::new(),
        }
    }
}

impl<S: Sequences + ?Sized> IdWatch<S> {
    /// A node calls it regularly. A row in any cell can have moved a sequence, or can have come from a cell that was asked later.
    /// So it compares that sequence with all other cells.
    ///
    /// # Errors
    /// The first failure. It has tried the other cells all the same.
    pub async fn look(&mut self, host: &S, own: CellName, cells: &BTreeSet<CellName>) -> Result<(), S::Error> {
        let (mut outcome, mut names) = (Ok(()), Vec::new());
        self.due.retain(|cell, _| cells.contains(cell));
        for &cell in cells {
            let written = host.written(cell, self.marks.get(&cell).copied()).await;
            outcome = outcome.and(written.map(|(mark, written)| {
                self.marks.insert(cell, mark);
                names.extend(written);
            }));
        }
        for &cell in cells.iter().filter(|other| **other != own) {
            let due = self.due.entry(cell).or_default();
            due.extend(names.iter().cloned());
            if !due.is_empty() {
                outcome = outcome.and(host.pass(cell, due).await.map(|()| due.clear()));
            }
        }
        outcome
    }
}
