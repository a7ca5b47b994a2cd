//! Compares what stays in a register with a definition that compares each write with each other one.

use proptest::prelude::*;
use synapse_engine_identity::{ColumnId, ColumnSet, Epoch, Hlc, TableId};
use synapse_wal_types::Lsn;

use super::{added_to, stays_with};
use crate::entry::{Counts, Entry, Existence};
use crate::register::{Author, Carried, OriginIndex, Register};
use crate::rules::{Policies, Rules};

const TABLE: TableId = TableId(1);

/// Arbitrary writes, including those that occur in no history.
fn entries() -> impl Strategy<Value = Vec<(Entry, bool)>> {
    let existence = prop_oneof![
        Just(Existence::Live),
        Just(Existence::Dead),
        Just(Existence::Overruled),
        Just(Existence::Overruled)
    ];
    let counts = prop_oneof![Just(Counts::Nothing), Just(Counts::Adds), Just(Counts::Inserts)];
    let columns = proptest::collection::vec(0..3_u16, 0..3);
    let entry = (existence, counts, columns, any::<bool>(), 0..3_u32, any::<bool>());
    proptest::collection::vec(entry, 1..12).prop_map(|entries| {
        let entries = entries.into_iter().zip(1..);
        let made = entries.map(|((existence, counts, columns, but, epoch, stable), at)| {
            let author = Author {
                hlc: Hlc(at),
                origin: OriginIndex(0),
                lsn: Lsn(at),
                epoch: Epoch(epoch),
            };
            let columns: ColumnSet = columns.into_iter().map(ColumnId).collect();
            let carried = if but {
                Carried::AllBut(columns)
            } else {
                Carried::Only(columns)
            };
            let mut entry = Entry::new(author, existence, carried);
            entry.counts = counts;
            (entry, stable)
        });
        made.collect()
    })
}

fn policies() -> Policies {
    let mut policies = Policies::default();
    let counters = [ColumnId(1)].into_iter().collect();
    let policy = "counter(n)".parse().unwrap();
    policies.learn(Epoch(1), TABLE, Rules { policy, counters });
    policies
}

proptest! {
    #[test]
    fn a_stable_write_stays_as_long_as_one_that_it_is_decided_with(entries in entries()) {
        let policies = policies();
        let book = policies.book(TABLE, &[]);
        let counters = added_to(entries.iter().map(|(entry, _)| entry), &book);
        let mut stays: Vec<bool> = entries.iter().map(|(_, stable)| !stable).collect();
        for _ in 0..entries.len() {
            for at in 0..entries.len() {
                let mut kept = entries.iter().zip(&stays).filter(|(_, stays)| **stays);
                let with = kept.any(|((other, _), _)| stays_with(&entries[at].0, other, &counters));
                stays[at] |= with;
            }
        }
        let expected = entries.iter().zip(&stays).filter(|(_, stays)| **stays);
        let expected: Vec<Entry> = expected.map(|((entry, _), _)| entry.clone()).collect();
        let stable = |author: Author| entries[usize::try_from(author.lsn.0).unwrap() - 1].1;
        let mut register = Register { entries: entries.iter().map(|(entry, _)| entry.clone()).collect(), ..Register::default() };
        register.drop_stable(&book, stable);
        prop_assert_eq!(register.entries.to_vec(), expected);
    }
}
