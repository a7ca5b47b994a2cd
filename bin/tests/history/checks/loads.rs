//! Transactions that insert a row, copy some, and insert another. The servers give each row its id and its time.

use std::collections::{BTreeMap, BTreeSet};

use super::receipts::{self, Receipt};
use super::{Call, Kind, Token, Violation};

/// How many rows each has.
pub(crate) const LINES: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Line {
    pub(crate) token: Token,
    /// It ascends within the transaction.
    pub(crate) number: i64,
    pub(crate) id: i64,
    pub(crate) time: i64,
}

pub(crate) fn check(calls: &[Call], stored: &[Line]) -> Vec<Violation> {
    let (mut found, mut loads, mut ids) = (Vec::new(), BTreeMap::<Token, Vec<Line>>::new(), BTreeSet::new());
    for line in stored {
        loads.entry(line.token).or_default().push(*line);
        if !ids.insert(line.id) {
            found.push(Kind::TwoOwners.of(format!("{line:?} has the id of another row")));
        }
    }
    for lines in loads.values_mut() {
        lines.sort();
        let kind = match &lines[..] {
            all if all.windows(2).any(|pair| pair[0].number == pair[1].number) => Some(Kind::Doubled),
            all if all.len() != LINES => Some(Kind::Partial),
            [first, rest @ ..] if rest.iter().any(|line| line.time != first.time) => Some(Kind::WrongValue),
            [_, copied @ .., _] if !copied.is_sorted_by_key(|line| line.id) => Some(Kind::WrongId),
            _ => None,
        };
        found.extend(kind.map(|kind| kind.of(format!("a load has stored {lines:?}"))));
    }
    let receipts = Vec::from_iter(calls.iter().copied().map(Receipt::plain));
    found.extend(receipts::check(
        &receipts,
        &Vec::from_iter(loads.keys().map(|it| (*it, *it))),
    ));
    found
}
