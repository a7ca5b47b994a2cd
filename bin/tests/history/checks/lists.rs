//! Transactions read lists, and then append their token to some. A list thus shows the order of its writes, and a read
//! shows which of them it has seen (Kingsbury and Alvaro, "Elle", VLDB 2020).

use std::collections::{BTreeMap, BTreeSet};

use super::{Call, Kind, Outcome, Token, Violation, cycles};

pub(crate) type Key = i64;
/// Lists by their keys. A read has an empty one for a key that it has asked for in vain.
pub(crate) type Lists = BTreeMap<Key, Vec<Token>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// Each statement has a snapshot of its own. Reads may come from any node.
    ReadCommitted,
    /// All transactions on these lists are serializable, and run on the writer.
    Serializable,
}

#[derive(Clone, Debug)]
pub(crate) struct Transaction {
    pub(crate) call: Call,
    /// One for each statement. They count also if the transaction fails afterwards.
    pub(crate) reads: Vec<Lists>,
    /// Without those that it has rolled back to a savepoint.
    pub(crate) appends: Vec<Key>,
}

type ByToken<'a> = BTreeMap<Token, &'a Transaction>;

pub(crate) fn check(isolation: Isolation, history: &[Transaction], stored: &Lists) -> Vec<Violation> {
    let all: ByToken = history.iter().map(|it| (it.call.token, it)).collect();
    let mut found = check_elements(&all, stored);
    for transaction in history {
        found.extend(check_appends(transaction, stored));
        for read in &transaction.reads {
            found.extend(check_read(&all, transaction.call, read, stored));
        }
    }
    // The graph means nothing unless the lists agree on one order of the writes.
    if found.is_empty() {
        found.extend(cycles::check(isolation, history, stored));
    }
    found
}

pub(super) fn list(lists: &Lists, key: Key) -> &[Token] {
    lists.get(&key).map_or(&[], Vec::as_slice)
}

fn check_elements(all: &ByToken, stored: &Lists) -> Vec<Violation> {
    let mut found = Vec::new();
    for (key, tokens) in stored {
        let mut seen = BTreeSet::new();
        for token in tokens {
            let kind = match all.get(token) {
                None => Kind::Invented,
                Some(it) if it.call.outcome == Outcome::Failed || !it.appends.contains(key) => Kind::Aborted,
                Some(_) if !seen.insert(token) => Kind::Doubled,
                Some(_) => continue,
            };
            let call = all.get(token).map(|it| it.call);
            found.push(kind.of(format!("{token} in list {key}, {tokens:?}: {call:?}")));
        }
    }
    found
}

fn check_appends(Transaction { call, appends, .. }: &Transaction, stored: &Lists) -> Option<Violation> {
    let lacks = |key: &&Key| !list(stored, **key).contains(&call.token);
    let missing: Vec<_> = appends.iter().filter(lacks).collect();
    let kind = match call.outcome {
        _ if missing.is_empty() => return None,
        _ if missing.len() < appends.len() => Kind::Partial,
        Outcome::Committed => Kind::Lost,
        Outcome::Failed | Outcome::Unknown => return None,
    };
    Some(kind.of(format!(
        "{call:?} has appended to {appends:?}, and is not in {missing:?}"
    )))
}

/// The first thing that is wrong with one statement.
fn check_read(all: &ByToken, call: Call, read: &Lists, stored: &Lists) -> Option<Violation> {
    let wrong = |kind: Kind, why: String| Some(kind.of(format!("{call:?} has read {read:?}: {why}")));
    let known = |token: &Token| all.get(token).copied();
    for (key, seen) in read {
        let last = list(stored, *key);
        let Some(unseen) = last.strip_prefix(seen.as_slice()) else {
            let is_acknowledged = |it: &Transaction| it.call.outcome == Outcome::Committed && it.appends.contains(key);
            let is_void = |token: &Token| !last.contains(token) && !known(token).is_some_and(is_acknowledged);
            let kind = if seen.iter().any(is_void) {
                Kind::AbortedRead
            } else {
                Kind::IncompatibleOrder
            };
            return wrong(kind, format!("list {key} ends as {last:?}"));
        };
        let came_before = |it: &&Transaction| it.call.outcome == Outcome::Committed && it.call.ended < call.began;
        if let Some(missed) = unseen.iter().filter_map(known).find(came_before) {
            return wrong(Kind::StaleRead, format!("list {key} lacks {:?}", missed.call));
        }
        for writer in seen.iter().filter_map(known) {
            let lacks = |other: &&Key| read.get(other).is_some_and(|it| !it.contains(&writer.call.token));
            if let Some(other) = writer.appends.iter().find(lacks) {
                return wrong(Kind::FracturedRead, format!("list {other} lacks {:?}", writer.call));
            }
        }
    }
    None
}
