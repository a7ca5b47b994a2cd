//! Finds the words, commas and brackets of a text that the grammar has read. Its tree does not say where they are.

use std::ops::Range;

use crate::tokens;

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

/// The pieces of a range of a text, without comments and semicolons. `None` if a quote or a bracket is not closed.
pub(crate) fn pieces(sql: &[u8], within: Range<usize>) -> Option<Vec<Piece>> {
    let (mut all, mut depth) = (Vec::<Piece>::new(), 0_usize);
    for token in tokens(&sql[within.clone()])? {
        let at = within.start + token.start..within.start + token.end;
        let first = sql[at.start];
        match all.last_mut().filter(|_| depth > 0) {
            Some(open) => open.at.end = at.end,
            None => all.push(Piece { at, first }),
        }
        depth = (depth + usize::from(b"([".contains(&first))).checked_sub(b")]".contains(&first).into())?;
    }
    (depth == 0).then_some(all)
}
