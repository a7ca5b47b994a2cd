//! A payment leaves one entry with each of its two accounts, which may lie in different cells.

use std::collections::BTreeMap;

use super::receipts::{self, Receipt};
use super::{Call, Kind, Token, Violation};

/// They open with nothing, and lie in about as many shards.
pub(crate) const ACCOUNTS: i64 = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) account: i64,
    pub(crate) token: Token,
    pub(crate) amount: i64,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Books {
    /// Each account with its balance.
    pub(crate) balances: Vec<(i64, i64)>,
    pub(crate) entries: Vec<Entry>,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) payments: Vec<Call>,
    /// What each read of one account has got: for each row, its balance less its entries.
    pub(crate) reads: Vec<(Call, Vec<i64>)>,
}

pub(crate) fn check(history: &History, books: &Books) -> Vec<Violation> {
    let told: Vec<_> = history.payments.iter().copied().map(Receipt::plain).collect();
    let debits = books.entries.iter().filter(|it| it.amount < 0);
    let mut found = receipts::check(&told, &Vec::from_iter(debits.map(|it| (it.token, it.token))));
    for (call, rows) in history.reads.iter().filter(|(_, rows)| rows != &[0]) {
        found.push(Kind::WrongTotal.of(format!(
            "{call:?} has read {rows:?}, not one balance that fits its entries"
        )));
    }
    found.extend(check_books(books));
    found
}

/// Each account is there once and fits its entries, and each payment has both of its own.
pub(super) fn check_books(Books { balances, entries }: &Books) -> Vec<Violation> {
    let (mut wanted, mut amounts) = (
        Vec::from_iter((0..ACCOUNTS).map(|it| (it, 0))),
        BTreeMap::<_, Vec<_>>::new(),
    );
    for entry in entries {
        wanted[usize::try_from(entry.account).unwrap()].1 += entry.amount;
        amounts.entry(entry.token).or_default().push(entry.amount);
    }
    let mut found = Vec::new();
    for (token, amounts) in amounts {
        let kind = match amounts[..] {
            [debit, credit] if debit == -credit => continue,
            [_] | [_, _] => Kind::Partial,
            _ => Kind::Doubled,
        };
        found.push(kind.of(format!("payment {token} has the entries {amounts:?}")));
    }
    let mut stored = balances.clone();
    stored.sort_unstable();
    if stored != wanted {
        found.push(Kind::WrongBalance.of(format!("the entries give {wanted:?}, and {stored:?} is stored")));
    }
    found
}
