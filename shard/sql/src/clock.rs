//! Gives the cells of a divided `INSERT` one `now()`.

use crate::tokens;

/// The text with the clock of the transaction's first cell, which each further one has begun later than.
#[must_use]
pub fn with_one_clock(sql: Vec<u8>) -> Vec<u8> {
    const KEYWORDS: [&str; 5] = [
        "current_timestamp",
        "localtimestamp",
        "current_date",
        "current_time",
        "localtime",
    ];
    let (all, mut edited, mut done) = (tokens(&sql).unwrap_or_default(), Vec::new(), 0);
    let word = |at: usize| all.get(at).map_or(&[][..], |token| &sql[token.clone()]);
    let is_among = |at, words: &[&str]| {
        words
            .iter()
            .any(|other| word(at).eq_ignore_ascii_case(other.as_bytes()))
    };
    for at in (1..all.len()).filter(|at| !is_among(at - 1, &[".", "as", "into"])) {
        let is_call = is_among(at, &["now", "transaction_timestamp"]) && [word(at + 1), word(at + 2)] == [b"(", b")"];
        let is_value = !word(at - 1)
            .last()
            .is_some_and(|byte| byte.is_ascii_alphanumeric() || b")'\"".contains(byte));
        let is_keyword =
            is_among(at, &KEYWORDS) && word(at + 1) != b"(" && (is_value || is_among(at - 1, &["returning"]));
        if is_call || is_keyword {
            let brackets: &[u8] = if is_call { b"" } else { b"()" };
            edited.extend([&sql[done..all[at].start], b"synapse.", word(at), brackets].concat());
            done = all[at].end;
        }
    }
    if done == 0 {
        sql
    } else {
        [&edited, &sql[done..]].concat()
    }
}
