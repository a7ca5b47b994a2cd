//! One commit after the other raises the lowest of some steps, in whichever cell. So at each moment they have consecutive heights.

use super::{Call, Kind, Violation};

pub(crate) const STEPS: i64 = 8;

/// Each read has the heights of all steps.
pub(crate) fn check(reads: &[(Call, Vec<i64>)]) -> Vec<Violation> {
    let mut found = Vec::new();
    for (call, heights) in reads {
        let lowest = heights.iter().copied().min().unwrap_or(0);
        if !(lowest..lowest + STEPS).all(|it| heights.contains(&it)) {
            found.push(Kind::OutOfOrder.of(format!("{call:?} has read the heights {heights:?}")));
        }
    }
    found
}
