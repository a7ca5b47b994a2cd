//! The law **in order**: a read of several cells that sees a transaction also sees each that was visible before that one began to
//! commit, in whichever cell. So it never has a payment without its invoice.
//!
//! Transactions of one cell leave no notes, and there is no common clock. So each cell first *marks* which commits have begun, and
//! only then does any cell take its snapshot. If no snapshot shows a later commit, all that they show had begun to commit before
//! the first of them was taken. A commit waits for its disk and its quorum, which mostly takes longer than this round trip.
//!
//! Otherwise the law holds if each of the other cells has had no commit since its mark. They are asked when all have their snapshots.

use std::collections::BTreeSet;

use synapse_engine_identity::CellName;

/// The cells of a read that must have missed no commit, if those of `newer` may show one that has begun after the first snapshot.
#[must_use]
pub fn must_be_current(cells: &BTreeSet<CellName>, newer: &BTreeSet<CellName>) -> BTreeSet<CellName> {
    let may_miss = |cell: &&CellName| newer.iter().any(|other| other != *cell);
    cells.iter().filter(may_miss).copied().collect()
}
