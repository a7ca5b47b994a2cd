//! Transfers keep the total, and each leaves one entry in a ledger.

use super::receipts::{self, Receipt};
use super::{Call, Kind, Token, Violation};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) token: Token,
    pub(crate) from: i64,
    pub(crate) to: i64,
    pub(crate) amount: i64,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) transfers: Vec<Call>,
    /// The total of the balances that each read has seen.
    pub(crate) totals: Vec<(Call, i64)>,
}

/// `opening` and `closing` are the balances of the accounts 0, 1, …
pub(crate) fn check(history: &History, opening: &[i64], ledger: &[Entry], closing: &[i64]) -> Vec<Violation> {
    let told: Vec<_> = history.transfers.iter().copied().map(Receipt::plain).collect();
    let stored: Vec<_> = ledger.iter().map(|entry| (entry.token, entry.token)).collect();
    let mut found = receipts::check(&told, &stored);

    let total: i64 = opening.iter().sum();
    for (call, seen) in history.totals.iter().filter(|(_, seen)| *seen != total) {
        found.push(Kind::WrongTotal.of(format!("{call:?} has read {seen}, not {total}")));
    }

    let balance = |(account, opening): (i64, &i64)| {
        let change = |entry: &Entry| entry.amount * (i64::from(entry.to == account) - i64::from(entry.from == account));
        opening + ledger.iter().map(change).sum::<i64>()
    };
    let wanted: Vec<i64> = (0..).zip(opening).map(balance).collect();
    if wanted != closing {
        found.push(Kind::WrongBalance.of(format!("the ledger gives {wanted:?}, and {closing:?} is stored")));
    }
    found
}
