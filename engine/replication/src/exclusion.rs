//! Rows that exclude each other, through a unique index beside the key or an exclusion constraint: which of them stay
//! in the table, or "stand".
//!
//! The existing rows are taken in order, the one written last first. A row stands if it excludes none of the rows that
//! already stand. The result depends on the rows and on the times of their latest known writes, and on nothing else:
//! not on the order of arrival, nor on who asks. It is the one set in which no two rows exclude each other and every
//! row that is left out is excluded by a later one that stands.

use std::cmp::Reverse;

use synapse_engine_identity::{Hlc, Origin, RowId};

/// When a row was last written. Rows that exclude each other are ordered by this, and by their keys where the same
/// write wrote both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LastWrite {
    /// The time of the write.
    pub hlc: Hlc,
    /// The origin that made it.
    pub origin: Origin,
}

/// A row that exists, as it is compared with the rows that exclude it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contender {
    /// The row.
    pub row: RowId,
    /// When it was last written, if a register or a record says so. For a row that stands this may no longer be known.
    /// Then its last write is stable, and earlier than every unstable write.
    pub written: Option<LastWrite>,
    /// Whether it was displaced before and no unstable write has changed it since. A row that blocks it and whose last
    /// write is not known is the later one: this node wrote it when the displaced row was already gone.
    pub waits: bool,
}

/// Returns for each of `rows` whether it stands. `excludes` holds pairs of indexes into `rows`. Where the time of a
/// row's last write is not known, one is filled in that compares with all others as the true one does.
pub fn standing(me: Origin, rows: &mut [Contender], excludes: &[(usize, usize)]) -> Vec<bool> {
    let others = |at: usize| {
        excludes.iter().filter_map(move |&(a, b)| match (a == at, b == at) {
            (true, _) => Some(b),
            (_, true) => Some(a),
            (false, false) => None,
        })
    };
    for at in 0..rows.len() {
        if rows[at].written.is_none() {
            let waiting = others(at).filter(|other| rows[*other].waits);
            let last = waiting.filter_map(|other| rows[other].written).max();
            let hlc = last.map_or(Hlc(0), |last| Hlc(last.hlc.0 + 1));
            rows[at].written = Some(LastWrite { hlc, origin: me });
        }
    }
    let mut order: Vec<usize> = (0..rows.len()).collect();
    order.sort_unstable_by_key(|at| Reverse((rows[*at].written, rows[*at].row)));
    if mutant!(EarlierRowStands) {
        order.reverse();
    }
    let mut stands = vec![false; rows.len()];
    for at in order {
        stands[at] = !others(at).any(|other| stands[other]);
    }
    stands
}

#[cfg(test)]
mod tests;
