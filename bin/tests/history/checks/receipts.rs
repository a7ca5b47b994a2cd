//! Calls that store one row each, and are told its value: an id, a name, a job.

use std::collections::BTreeMap;

use super::{Call, Kind, Outcome, Token, Violation};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Receipt {
    pub(crate) call: Call,
    /// What a committed call has got. `None` if it was told that it has stored nothing.
    pub(crate) answer: Option<i64>,
}

impl Receipt {
    /// For a call whose row has no value but its token.
    pub(crate) fn plain(call: Call) -> Receipt {
        let answer = Some(call.token);
        Receipt { call, answer }
    }
}

/// `stored` has the token and the value of each row.
pub(crate) fn check(receipts: &[Receipt], stored: &[(Token, i64)]) -> Vec<Violation> {
    let mut rows: BTreeMap<Token, Vec<i64>> = BTreeMap::new();
    for (token, value) in stored {
        rows.entry(*token).or_default().push(*value);
    }
    let (mut found, mut owners) = (Vec::new(), BTreeMap::new());
    for Receipt { call, answer } in receipts {
        let values = rows.remove(&call.token).unwrap_or_default();
        let kind = match (call.outcome, values.as_slice()) {
            (_, [_, _, ..]) => Some(Kind::Doubled),
            (Outcome::Failed, [_]) => Some(Kind::Aborted),
            (Outcome::Committed, []) => answer.map(|_| Kind::Lost),
            (Outcome::Committed, [value]) => (*answer != Some(*value)).then_some(Kind::WrongAnswer),
            (Outcome::Failed, []) | (Outcome::Unknown, _) => None,
        };
        found.extend(kind.map(|kind| kind.of(format!("{call:?} was told {answer:?}, and {values:?} is stored"))));
        if let (Outcome::Committed, Some(value)) = (call.outcome, answer)
            && let Some(other) = owners.insert(*value, call)
        {
            found.push(Kind::TwoOwners.of(format!("{value} was given to {other:?} and to {call:?}")));
        }
    }
    found.extend(
        rows.keys()
            .map(|token| Kind::Invented.of(format!("no call has the token {token}"))),
    );
    found
}
