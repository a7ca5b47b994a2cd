//! Finds the words, commas and brackets of a text that the grammar has read. Its tree does not say where they are.

use std::ops::Range;

/// What stands outside of all brackets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Piece {
    /// A pair of brackets is one piece, with all between them.
    pub(crate) at: Range<usize>,
    first: u8,
}

impl Piece {
    pub(crate) fn is(&self, sign: u8) -> bool {
        self.first == sign
    }

    pub(crate) fn is_word(&self, sql: &[u8], word: &str) -> bool {
        sql[self.at.clone()].eq_ignore_ascii_case(word.as_bytes())
    }

    /// What is between its brackets.
    pub(crate) fn inside(&self) -> Range<usize> {
        self.at.start + 1..self.at.end - 1
    }
}

/// The pieces of a part of a text, without comments and semicolons. `None` if a quote or a bracket is not closed.
pub(crate) fn pieces(sql: &[u8], within: Range<usize>) -> Option<Vec<Piece>> {
    let (mut all, mut depth, mut at) = (Vec::<Piece>::new(), 0_usize, within.start);
    while let rest @ [first, ..] = &sql[at..within.end] {
        let (length, counts) = token(rest)?;
        match all.last_mut().filter(|_| depth > 0) {
            Some(open) => open.at.end = at + length,
            None => all.extend(counts.then_some(Piece {
                at: at..at + length,
                first: *first,
            })),
        }
        depth = (depth + usize::from(b"([".contains(first))).checked_sub(b")]".contains(first).into())?;
        at += length;
    }
    (depth == 0).then_some(all)
}

/// Where the words, strings and signs of a text are, without comments and semicolons. `None` if a quote is not closed.
#[must_use]
pub fn tokens(sql: &[u8]) -> Option<Vec<Range<usize>>> {
    let (mut all, mut at) = (Vec::new(), 0);
    while at < sql.len() {
        let (length, counts) = token(&sql[at..])?;
        all.extend(counts.then_some(at..at + length));
        at += length;
    }
    Some(all)
}

/// How long the first token is, and whether it means anything.
fn token(text: &[u8]) -> Option<(usize, bool)> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
    let run = |from: usize, is: &dyn Fn(&u8) -> bool| from + text[from..].iter().take_while(|it| is(it)).count();
    let through =
        |from: usize, end: &[u8]| Some(from + text[from..].windows(end.len()).position(|it| it == end)? + end.len());
    Some(match text {
        [b'-', b'-', ..] => (run(2, &|it| !b"\r\n".contains(it)), false),
        [b'/', b'*', ..] => (comment(text)?, false),
        [quote @ (b'\'' | b'"'), ..] => (through(1, &[*quote])?, true),
        [b'e' | b'E', b'\'', ..] => (escaped(text)?, true),
        [b'$', b'0'..=b'9', ..] => (run(1, &u8::is_ascii_digit), true),
        [b'$', ..] => {
            let tag = text.get(..=run(1, &is_letter))?;
            (through(tag.len(), tag)?, true)
        }
        [first, ..] if is_letter(first) => (run(0, &|it| is_letter(it) || *it == b'$'), true),
        _ => (1, !b" \t\r\n\x0b\x0c;".contains(text.first()?)),
    })
}

fn comment(text: &[u8]) -> Option<usize> {
    let (mut at, mut depth) = (2, 1);
    while depth > 0 {
        match text.get(at..at + 2)? {
            b"/*" => (at, depth) = (at + 2, depth + 1),
            b"*/" => (at, depth) = (at + 2, depth - 1),
            _ => at += 1,
        }
    }
    Some(at)
}

/// A string goes on behind a line break, with the same escapes.
fn escaped(text: &[u8]) -> Option<usize> {
    let mut at = 2;
    loop {
        match text.get(at..)? {
            [b'\\', ..] => at += 2,
            [b'\'', rest @ ..] => match rest.trim_ascii_start() {
                more @ [b'\'', ..] => at = text.len() - more.len() + 1,
                _ => return Some(at + 1),
            },
            [_, ..] => at += 1,
            [] => return None,
        }
    }
}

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
    let word = |at: usize| all.get(at).map_or(&[][..], |it| &sql[it.clone()]);
    let is_among = |at, words: &[&str]| words.iter().any(|it| word(at).eq_ignore_ascii_case(it.as_bytes()));
    for at in (1..all.len()).filter(|at| !is_among(at - 1, &[".", "as", "into"])) {
        let is_call = is_among(at, &["now", "transaction_timestamp"]) && [word(at + 1), word(at + 2)] == [b"(", b")"];
        let is_value = !word(at - 1)
            .last()
            .is_some_and(|it| it.is_ascii_alphanumeric() || b")'\"".contains(it));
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
