//! What the cells' answers say about the place of rows that are named by a unique value.

use crate::{Shard, ShardSet};

/// What one snapshot of one cell shows of some values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rows {
    /// The shard of each row that has one of them.
    pub found: Vec<Shard>,
    /// The shards that the cell serves.
    pub serves: ShardSet,
}

/// Where the rows of some values are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    /// Their shards.
    pub shards: ShardSet,
    /// How many of the values have a row.
    pub count: usize,
}

impl Rows {
    /// Where the cell believes the rows to be. That holds only for the shards that it serves: it may have copies of others.
    #[must_use]
    pub fn place(&self) -> Place {
        Place {
            shards: self.found.iter().copied().collect(),
            count: self.found.len(),
        }
    }

    /// Whether a statement can run in this cell: it has these rows, serves them, and has no further ones with the values.
    #[must_use]
    pub fn are_here(&self, count: usize) -> bool {
        self.found.len() == count && self.place().shards - self.serves == ShardSet::EMPTY
    }
}

/// The place of `wanted` values by the answers of some cells, if each has a row. No answers prove that one has none: its row can
/// go from a cell that is asked later to one that was asked before.
#[must_use]
pub fn place_of(answers: &[Rows], wanted: usize) -> Option<Place> {
    let served = |answer: &Rows| Vec::from_iter(answer.found.iter().copied().filter(|it| answer.serves.contains(*it)));
    let found = Vec::from_iter(answers.iter().flat_map(served));
    (found.len() == wanted).then(|| Place {
        shards: found.into_iter().collect(),
        count: wanted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(found: &[u8], serves: impl Iterator<Item = u8>) -> Rows {
        Rows {
            found: found.iter().copied().map(Shard).collect(),
            serves: serves.map(Shard).collect(),
        }
    }

    #[test]
    fn a_copy_counts_for_nothing_and_no_answer_proves_that_a_row_is_missing() {
        let count = |answers: &[Rows], wanted| place_of(answers, wanted).map(|place| place.count);
        assert_eq!(count(&[rows(&[200], 0..100), rows(&[200], 100..=255)], 1), Some(1));
        assert_eq!(count(&[rows(&[200], 0..100), rows(&[], 100..=255)], 1), None);
        assert_eq!(count(&[rows(&[5], 0..100), rows(&[], 101..=255)], 1), Some(1));
        assert_eq!(count(&[rows(&[5], 0..100), rows(&[], 101..=255)], 2), None);
        assert_eq!(count(&[rows(&[5], 0..100), rows(&[200], 100..=255)], 1), None);
        assert!(!rows(&[200], 0..100).are_here(1) && !rows(&[200], 0..100).are_here(0));
    }
}
