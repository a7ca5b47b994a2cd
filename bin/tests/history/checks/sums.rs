//! A read of all cells sees each payment whole or not at all, and each shard once.

use super::payments::ACCOUNTS;
use super::{Call, Kind, Violation};

/// How all accounts are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Way {
    /// The cells add up.
    Pushed,
    /// The client adds up.
    Spread,
    /// By a join that is not on shard keys.
    Gathered,
    /// With a subquery that adds up all entries.
    Subquery,
    /// By one statement for each account, under `REPEATABLE READ`.
    Keyed,
    /// By what an `INSERT … SELECT` stores.
    Copied,
    /// By what a joined `UPDATE` stores.
    Mirrored,
}

/// What one read of all accounts has got.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    pub(crate) way: Way,
    pub(crate) sum: i64,
    pub(crate) count: i64,
}

/// An answer counts also if its transaction has failed afterwards.
pub(crate) fn check(answers: &[(Call, Answer)]) -> Vec<Violation> {
    let mut found = Vec::new();
    if answers.is_empty() {
        found.push(Kind::Unanswered.of("no sum over the cells has been read".to_owned()));
    }
    for (call, Answer { way, sum, count }) in answers {
        if *sum != 0 {
            found.push(Kind::WrongTotal.of(format!("{call:?} has read the sum {sum}, not 0 ({way:?})")));
        }
        if *count != ACCOUNTS {
            found.push(Kind::WrongCount.of(format!("{call:?} has read {count} accounts, not {ACCOUNTS} ({way:?})")));
        }
    }
    found
}
