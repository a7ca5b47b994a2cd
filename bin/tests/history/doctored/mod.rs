//! Each check gets an honest history, and then that history with one thing changed.

mod cells;
mod lists;
mod rows;

use std::collections::BTreeSet;
use std::time::Duration;

use crate::checks::{Call, Kind, Outcome, Token, Violation};

/// A call that runs alone, after those with lower tokens.
fn call(token: Token, outcome: Outcome) -> Call {
    let began = Duration::from_secs(10 * token.unsigned_abs());
    let ended = began + Duration::from_secs(5);
    Call {
        token,
        began,
        ended,
        outcome,
    }
}

/// The kinds that a check must find, and what is done to the history for that.
type Case<'a, H> = (&'a [Kind], fn(&mut H));

#[track_caller]
fn assert_finds<H>(honest: fn() -> H, check: fn(&H) -> Vec<Violation>, cases: &[Case<'_, H>]) {
    let unchanged: Case<'_, H> = (&[], |_| {});
    for (n, (wanted, doctor)) in [unchanged].iter().chain(cases).enumerate() {
        let mut history = honest();
        doctor(&mut history);
        let found = check(&history);
        let kinds: BTreeSet<_> = found.iter().map(|violation| violation.kind).collect();
        let details: Vec<_> = found.iter().map(|violation| &violation.detail).collect();
        assert_eq!(kinds, wanted.iter().copied().collect(), "case {n}: {details:#?}");
    }
}
