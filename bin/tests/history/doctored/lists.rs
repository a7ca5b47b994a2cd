use std::time::Duration;

use super::{assert_finds, call};
use crate::checks::Outcome::{Committed, Failed, Unknown};
use crate::checks::lists::{Isolation, Key, Lists, Transaction, check};
use crate::checks::{Kind, Outcome, Token, Violation};

struct Run {
    isolation: Isolation,
    history: Vec<Transaction>,
    stored: Lists,
}

fn lists(lists: &[(Key, &[Token])]) -> Lists {
    lists.iter().map(|(key, tokens)| (*key, tokens.to_vec())).collect()
}

impl Run {
    fn check(&self) -> Vec<Violation> {
        check(self.isolation, &self.history, &self.stored)
    }

    fn add(&mut self, token: Token, outcome: Outcome, read: &[(Key, &[Token])], appends: &[Key]) {
        self.history.push(Transaction {
            call: call(token, outcome),
            reads: vec![lists(read)],
            appends: appends.to_vec(),
        });
    }

    /// Adds a read that overlaps all other transactions.
    fn add_long_read(&mut self, read: &[(Key, &[Token])]) {
        self.add(99, Committed, read, &[]);
        self.begin_early(99);
    }

    fn begin_early(&mut self, token: Token) {
        let transaction = self.history.iter_mut().find(|it| it.call.token == token);
        transaction.unwrap().call.began = Duration::ZERO;
    }

    fn store(&mut self, key: Key, tokens: &[Token]) {
        self.stored.insert(key, tokens.to_vec());
    }

    /// Two transactions at once. Each finds the other's list empty.
    fn add_write_skew(&mut self) {
        self.add(7, Committed, &[(8, &[])], &[7]);
        self.add(8, Committed, &[(7, &[])], &[8]);
        self.begin_early(8);
        self.store(7, &[7]);
        self.store(8, &[8]);
    }
}

/// Of the two commits in doubt, 4 took effect and 5 did not.
fn honest() -> Run {
    let mut run = Run {
        isolation: Isolation::Serializable,
        history: Vec::new(),
        stored: lists(&[(1, &[1, 2, 4]), (2, &[1, 4]), (3, &[6])]),
    };
    run.add(1, Committed, &[(1, &[])], &[1, 2]);
    run.add(2, Committed, &[(1, &[1]), (2, &[1])], &[1]);
    run.add(3, Failed, &[(1, &[1, 2])], &[1]);
    run.add(4, Unknown, &[], &[1, 2]);
    run.add(5, Unknown, &[], &[2]);
    run.add(6, Committed, &[], &[3]);
    run
}

#[test]
fn appends_that_are_lost_doubled_partial_aborted_or_invented_are_found() {
    assert_finds(
        honest,
        Run::check,
        &[
            (&[Kind::Lost], |run| run.store(3, &[])),
            (&[Kind::Doubled], |run| run.store(3, &[6, 6])),
            (&[Kind::Partial], |run| run.store(2, &[1])),
            (&[Kind::Aborted], |run| run.store(1, &[1, 2, 3, 4])),
            // As if a rollback to a savepoint had kept its append.
            (&[Kind::Aborted], |run| run.store(2, &[1, 4, 6])),
            (&[Kind::Invented], |run| run.store(3, &[6, 77])),
        ],
    );
}

#[test]
fn reads_that_are_aborted_stale_fractured_or_out_of_order_are_found() {
    assert_finds(
        honest,
        Run::check,
        &[
            (&[Kind::AbortedRead], |run| run.add_long_read(&[(1, &[1, 2, 3])])),
            (&[Kind::AbortedRead], |run| run.add_long_read(&[(2, &[1, 4, 5])])),
            (&[Kind::StaleRead], |run| run.add(7, Committed, &[(1, &[1])], &[])),
            (&[Kind::StaleRead], |run| run.add(7, Failed, &[(3, &[])], &[])),
            (&[Kind::FracturedRead], |run| run.add_long_read(&[(1, &[1]), (2, &[])])),
            (&[Kind::IncompatibleOrder], |run| run.add_long_read(&[(1, &[2, 1])])),
            (&[], |run| run.add_long_read(&[(1, &[1]), (2, &[1])])),
            // A commit in doubt may take effect at any later time.
            (&[], |run| run.add(7, Committed, &[(1, &[1, 2])], &[])),
        ],
    );
}

#[test]
fn cycles_of_writes_reads_and_real_time_are_found() {
    assert_finds(
        honest,
        Run::check,
        &[
            // Two lists have two writes in opposite orders.
            (&[Kind::Cycle], |run| {
                run.add(7, Unknown, &[], &[7, 8]);
                run.add(8, Unknown, &[], &[7, 8]);
                run.store(7, &[7, 8]);
                run.store(8, &[8, 7]);
            }),
            // Each has read the other's write.
            (&[Kind::Cycle], |run| {
                run.isolation = Isolation::ReadCommitted;
                run.add(7, Unknown, &[(8, &[8])], &[7]);
                run.add(8, Unknown, &[(7, &[7])], &[8]);
                run.store(7, &[7]);
                run.store(8, &[8]);
            }),
            // A write stands before one that was acknowledged earlier, with another acknowledgement between them.
            (&[Kind::Cycle], |run| {
                run.add(7, Committed, &[], &[7]);
                run.add(8, Committed, &[], &[3]);
                run.store(7, &[7]);
                run.store(3, &[8, 6]);
            }),
            (&[Kind::Cycle], Run::add_write_skew),
            (&[], |run| {
                run.isolation = Isolation::ReadCommitted;
                run.add_write_skew();
            }),
        ],
    );
}
