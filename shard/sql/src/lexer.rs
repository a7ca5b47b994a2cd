//! Where the words, strings and comments of a text end, by the rules of PostgreSQL's `scan.l`.
//!
//! The lexer takes any bytes, and assumes `standard_conforming_strings`. It knows no number and no operator: `1.5` and `<=` are
//! several tokens, and so is a string with a doubled quote.

use std::ops::Range;

/// What a token is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// One byte of white space.
    Space,
    /// `-- …` without its line break, or `/* … */`.
    Comment,
    /// A key word, a name, or digits with the letters behind them.
    Word,
    /// `"…"`.
    QuotedName,
    /// `'…'`.
    String,
    /// `E'…'`, with the strings that continue it.
    EscapeString,
    /// `$tag$…$tag$`.
    DollarString,
    /// `$1`.
    Parameter,
    /// Any other byte.
    Sign,
}

/// The beginning of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token {
    /// The kind of the token.
    pub kind: TokenKind,
    /// In bytes. A token ends at a character's boundary, if the text is UTF-8.
    pub length: usize,
    /// False for a quote or a comment without an end. Such a token has all of the text.
    pub is_closed: bool,
}

impl Token {
    /// `None` if the text is empty.
    #[must_use]
    pub fn first(text: &[u8]) -> Option<Self> {
        let run =
            |from: usize, is_in: fn(&u8) -> bool| from + text[from..].iter().take_while(|byte| is_in(byte)).count();
        let (kind, length) = match text {
            [] => return None,
            [b'-', b'-', ..] => (TokenKind::Comment, Some(run(2, |byte| !b"\r\n".contains(byte)))),
            [b'/', b'*', ..] => (TokenKind::Comment, block_comment(text)),
            [b'\'', ..] => (TokenKind::String, enclosed(text, b"'")),
            [b'"', ..] => (TokenKind::QuotedName, enclosed(text, b"\"")),
            [b'e' | b'E', b'\'', ..] => (TokenKind::EscapeString, escape_string(text)),
            [b'$', b'0'..=b'9', ..] => (TokenKind::Parameter, Some(run(1, u8::is_ascii_digit))),
            [b'$', ..] => {
                let tag = text.get(..=run(1, is_letter));
                (TokenKind::DollarString, tag.and_then(|tag| enclosed(text, tag)))
            }
            [first, ..] if is_letter(first) => (TokenKind::Word, Some(run(0, |byte| is_letter(byte) || *byte == b'$'))),
            [b' ' | b'\t' | b'\r' | b'\n' | b'\x0b' | b'\x0c', ..] => (TokenKind::Space, Some(1)),
            [_, ..] => (TokenKind::Sign, Some(1)),
        };
        Some(Token {
            kind,
            length: length.unwrap_or(text.len()),
            is_closed: length.is_some(),
        })
    }
}

/// Where the words, strings and signs of a text are, without comments and semicolons. `None` if a quote is not closed.
#[must_use]
pub fn tokens(sql: &[u8]) -> Option<Vec<Range<usize>>> {
    let (mut all, mut at) = (Vec::new(), 0);
    while let Some(token) = Token::first(&sql[at..]) {
        if !token.is_closed {
            return None;
        }
        if !matches!(token.kind, TokenKind::Space | TokenKind::Comment) && sql[at] != b';' {
            all.push(at..at + token.length);
        }
        at += token.length;
    }
    Some(all)
}

fn is_letter(byte: &u8) -> bool {
    byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii()
}

/// The length of a text that begins with this quote, up to the end of the next one.
fn enclosed(text: &[u8], quote: &[u8]) -> Option<usize> {
    let content = text[quote.len()..]
        .windows(quote.len())
        .position(|window| window == quote)?;
    Some(content + 2 * quote.len())
}

/// Such comments nest.
fn block_comment(text: &[u8]) -> Option<usize> {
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
fn escape_string(text: &[u8]) -> Option<usize> {
    let mut at = 2;
    loop {
        match text.get(at..)? {
            [b'\\', ..] => at += 2,
            [b'\'', behind @ ..] => match behind.trim_ascii_start() {
                more @ [b'\'', ..] => at = text.len() - more.len() + 1,
                _ => return Some(at + 1),
            },
            [_, ..] => at += 1,
            [] => return None,
        }
    }
}
