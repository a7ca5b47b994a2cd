use super::{assert_finds, call};
use crate::checks::Kind;
use crate::checks::Outcome::{Committed, Failed, Unknown};
use crate::checks::loads::{self, Line};
use crate::checks::payments::{self, ACCOUNTS, Books, Entry, History};
use crate::checks::points::{self, Restored};
use crate::checks::sums::{self, Answer, Way};
use crate::checks::{stairs, tickets};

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
fn a_wrong_sum_over_cells_and_a_shard_that_is_read_twice_or_not_at_all_are_found() {
    let honest = || {
        let answer = |way| Answer {
            way,
            sum: 0,
            count: ACCOUNTS,
        };
        vec![
            (call(1, Committed), answer(Way::Pushed)),
            (call(2, Failed), answer(Way::Keyed)),
        ]
    };
    assert_finds(
        honest,
        |answers| sums::check(answers),
        &[
            (&[Kind::WrongTotal], |answers| answers[0].1.sum = 5),
            (&[Kind::WrongTotal], |answers| answers[1].1.sum = -5),
            // A shard twice: with an account that has nothing, and with one that has 5.
            (&[Kind::WrongCount], |answers| answers[0].1.count += 1),
            (&[Kind::WrongTotal, Kind::WrongCount], |answers| {
                answers[0].1.count += 1;
                answers[0].1.sum += 5;
            }),
            (&[Kind::WrongCount], |answers| answers[0].1.count -= 1),
            (&[Kind::Unanswered], Vec::clear),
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

#[test]
fn a_read_that_has_a_later_commit_without_an_earlier_one_is_found() {
    let honest = || vec![(call(1, Committed), vec![8, 9, 2, 3, 4, 5, 6, 7])];
    let lacks_earlier: fn(&mut Vec<(_, Vec<i64>)>) = |reads| reads[0].1[0] = 0;
    assert_finds(honest, |it| stairs::check(it), &[(&[Kind::OutOfOrder], lacks_earlier)]);
}

#[test]
fn ids_are_small_and_ascend_for_each_tenant_and_statement() {
    let honest = || {
        let rows = [vec![[1, 5]], vec![[2, 3]], vec![[1, 6], [2, 7]]];
        Vec::from_iter((1..).map(|token| call(token, Committed)).zip(rows))
    };
    assert_finds(
        honest,
        |calls| tickets::check(calls),
        &[
            (&[Kind::WrongId], |calls| calls[2].1[0][1] = 4),
            (&[Kind::WrongId], |calls| calls[2].1.reverse()),
            (&[Kind::WrongId], |calls| calls[2].1[1][1] = 1_740_000_001),
            (&[Kind::TwoOwners], |calls| calls[1].1[0][1] = 5),
        ],
    );
}

#[test]
fn a_load_is_whole_and_has_one_time_and_ascending_ids() {
    let honest = || {
        let line = |(number, id)| Line {
            token: 1,
            number,
            id,
            time: 100,
        };
        let lines = Vec::from_iter((0..).zip([9, 2, 3, 5, 6, 1]).map(line));
        (vec![call(1, Committed), call(2, Failed), call(3, Unknown)], lines)
    };
    assert_finds(
        honest,
        |(calls, lines)| loads::check(calls, lines),
        &[
            (&[Kind::Lost], |(_, lines)| lines.clear()),
            (&[Kind::Partial], |(_, lines)| lines.truncate(5)),
            (&[Kind::Aborted], |(calls, _)| calls[0].outcome = Failed),
            (&[Kind::Doubled], |(_, lines)| lines[2].number = 1),
            (&[Kind::WrongValue], |(_, lines)| lines[5].time += 1),
            (&[Kind::WrongId], |(_, lines)| lines[1].id = 4),
            (&[Kind::TwoOwners], |(_, lines)| lines[0].id = 1),
        ],
    );
}
