use super::{assert_finds, call};
use crate::checks::Kind;
use crate::checks::Outcome::{Committed, Failed, Unknown};
use crate::checks::payments::{self, ACCOUNTS, Books, Entry, History};
use crate::checks::points::{self, Restored};

/// The payment 1 has taken 5 from the account 0 to the account 1.
fn books() -> Books {
    let entry = |(account, amount)| Entry {
        account,
        token: 1,
        amount,
    };
    Books {
        balances: [(0, -5), (1, 5)]
            .into_iter()
            .chain((2..ACCOUNTS).map(|it| (it, 0)))
            .collect(),
        entries: [(0, -5), (1, 5)].map(entry).into(),
    }
}

#[test]
fn half_a_payment_and_an_account_in_no_cell_or_in_two_are_found() {
    let honest = || {
        let payments = vec![call(1, Committed), call(2, Failed), call(3, Unknown)];
        let reads = vec![(call(4, Committed), vec![0])];
        (History { payments, reads }, books())
    };
    assert_finds(
        honest,
        |(history, books)| payments::check(history, books),
        &[
            (&[Kind::Partial], |(_, books)| {
                books.entries.pop();
                books.balances[1].1 = 0;
            }),
            (&[Kind::Doubled, Kind::WrongBalance], |(_, books)| {
                books.entries.push(books.entries[1])
            }),
            (&[Kind::WrongBalance], |(_, books)| books.balances.push((7, 0))),
            (&[Kind::WrongBalance], |(_, books)| books.balances.truncate(7)),
            (&[Kind::Lost], |(history, _)| history.payments[2].outcome = Committed),
            (&[Kind::Aborted], |(history, _)| history.payments[0].outcome = Failed),
            (&[Kind::WrongTotal], |(history, _)| history.reads[0].1.clear()),
            (&[Kind::WrongTotal], |(history, _)| history.reads[0].1[0] = 5),
        ],
    );
}

#[test]
fn cells_that_do_not_fit_together_at_a_point_are_found() {
    let honest = || {
        let cell = |shards: std::ops::Range<i64>, books| Restored {
            shards: shards.collect(),
            objects: [8].into(),
            notices: [9].into(),
            books,
        };
        ([cell(0..100, books()), cell(100..256, Books::default())], books())
    };
    assert_finds(
        honest,
        |(cells, last)| points::check(cells, last),
        &[
            (&[Kind::TwoOwners], |(cells, _)| cells[1].shards.push(99)),
            (&[Kind::TwoOwners], |(cells, _)| cells[1].shards.clear()),
            (&[Kind::Partial], |(cells, _)| cells[1].objects.clear()),
            (&[Kind::Partial], |(cells, _)| cells[0].notices.clear()),
            (&[Kind::Partial, Kind::WrongBalance], |(cells, _)| {
                cells[0].books.entries.truncate(1)
            }),
            (&[Kind::Aborted], |(_, last)| last.entries.clear()),
        ],
    );
}
