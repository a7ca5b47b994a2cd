//! A parent and its children come in one transaction, and go in one.

use std::collections::{BTreeMap, BTreeSet};

use super::receipts::{self, Receipt};
use super::{Call, Kind, Outcome, Token, Violation};

/// How many children each parent has.
pub(crate) const CHILDREN: usize = 2;

/// The delete of a family whose creation was acknowledged. No family gets two.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Removal {
    pub(crate) call: Call,
    pub(crate) family: Token,
    /// How many parents a committed call has deleted.
    pub(crate) rows: Option<usize>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    /// The answer is the id of the parent.
    pub(crate) creations: Vec<Receipt>,
    pub(crate) removals: Vec<Removal>,
    /// How many children without a parent each read has seen.
    pub(crate) orphans: Vec<(Call, i64)>,
}

/// Both `parents` and `children` have the token of their family and the id of its parent.
pub(crate) fn check(history: &History, parents: &[(Token, i64)], children: &[(Token, i64)]) -> Vec<Violation> {
    let standing: BTreeSet<Token> = parents.iter().map(|(family, _)| *family).collect();
    let (mut found, mut gone) = (Vec::new(), BTreeSet::new());
    for removal in &history.removals {
        let stands = standing.contains(&removal.family);
        if removal.call.outcome == Outcome::Committed && (stands || removal.rows == Some(0)) {
            found.push(Kind::Lost.of(format!("{removal:?}; the family is stored: {stands}")));
        }
        if removal.call.outcome != Outcome::Failed && !stands {
            gone.insert(removal.family);
        }
    }
    let mut kept = history.creations.clone();
    kept.retain(|creation| !gone.contains(&creation.call.token));
    found.extend(receipts::check(&kept, parents));

    let mut counts: BTreeMap<_, usize> = parents.iter().map(|parent| (*parent, 0)).collect();
    for child in children {
        match counts.get_mut(child) {
            Some(count) => *count += 1,
            None => found.push(Kind::Orphan.of(format!("a child of {child:?} is stored without it"))),
        }
    }
    for (parent, count) in counts.iter().filter(|(_, count)| **count != CHILDREN) {
        let kind = if *count < CHILDREN {
            Kind::Partial
        } else {
            Kind::Doubled
        };
        found.push(kind.of(format!("{parent:?} has {count} children")));
    }
    for (call, count) in history.orphans.iter().filter(|(_, count)| *count > 0) {
        found.push(Kind::Orphan.of(format!("{call:?} has seen {count} children without a parent")));
    }
    found
}
