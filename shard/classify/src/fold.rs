//! Takes literals and comments out of a text, so that texts which differ only in them are parsed once.
//!
//! Each query passes here, so this file skips whole blocks where the lexer would look at each token. Its test holds it against the lexer.

use std::ops::Range;

/// No text of the protocol has this byte.
const LITERAL: u8 = 0;
/// So many bytes are looked at together.
const BLOCK: usize = 16;

/// What the key has of a piece of text.
enum Piece {
    Kept,
    Literal,
    Comment,
}

/// What the key has of a list of literals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lists {
    /// One literal, so that generated lists do not flood the cache.
    Short,
    /// All of them, because a route counts them.
    Whole,
}

/// Where the literals of a text are. `None` where only PostgreSQL's scanner can tell.
#[must_use]
pub fn literals(text: &[u8]) -> Option<Vec<Range<usize>>> {
    let (mut all, mut at) = (Vec::new(), plain(text)?);
    while at < text.len() {
        let (piece, length) = piece(&text[at..])?;
        all.extend(matches!(piece, Piece::Literal).then_some(at..at + length));
        at += length + plain(&text[at + length..])?;
    }
    Some(all)
}

/// Writes the key of a text. `None` where only PostgreSQL's scanner can tell where a literal ends.
pub(crate) fn fold(text: &[u8], lists: Lists, key: &mut Vec<u8>) -> Option<()> {
    let (mut copied, mut at) = (0, plain(text)?);
    key.clear();
    while at < text.len() {
        let (piece, length) = piece(&text[at..])?;
        if !matches!(piece, Piece::Kept) {
            key.extend_from_slice(&text[copied..at]);
            copied = at + length;
        }
        match piece {
            Piece::Kept => {}
            Piece::Literal => literal(lists, key),
            Piece::Comment => key.push(b' '),
        }
        at += length + plain(&text[at + length..])?;
    }
    key.extend_from_slice(&text[copied..]);
    Some(())
}

/// What a text begins with, and how long that is.
fn piece(text: &[u8]) -> Option<(Piece, usize)> {
    let until = |text: &[u8], end: fn(u8) -> bool| text.iter().position(|byte| end(*byte));
    let digits = |text: &[u8]| until(text, |byte| !byte.is_ascii_digit()).unwrap_or(text.len());
    Some(match text {
        [b'\'', rest @ ..] => {
            let end = until(rest, |byte| byte == b'\'' || byte == b'\\').filter(|end| rest[*end] == b'\'')?;
            (Piece::Literal, end + 2)
        }
        [b'0'..=b'9', ..] => (Piece::Literal, digits(text)),
        [b'-', b'-', ..] => {
            let end = until(text, |byte| byte == b'\n' || byte == b'\r');
            (Piece::Comment, end.unwrap_or(text.len()))
        }
        [b'/', b'*', rest @ ..] => {
            let end = rest.windows(2).position(|pair| pair == b"*/" || pair == b"/*");
            (Piece::Comment, end.filter(|end| rest[*end] == b'*')? + 4)
        }
        [b'$', b'0'..=b'9', rest @ ..] => (Piece::Kept, 2 + digits(rest)),
        // `UESCAPE` lets a literal change an identifier.
        [b'&', b'"', ..] | [b'$', ..] => return None,
        _ => (Piece::Kept, 1),
    })
}

/// How many bytes surely begin no literal or comment. `None` if a quoted name has no end.
fn plain(text: &[u8]) -> Option<usize> {
    let (mut at, mut is_quoted) = (0, false);
    while at < text.len() {
        let block = at.checked_sub(1).and_then(|before| text[before..].first_chunk());
        let end = text.len().min(at + if at == 0 { 1 } else { BLOCK });
        if let Some(is_odd) = block.and_then(quotes) {
            is_quoted ^= is_odd;
        } else {
            for at in at..end {
                is_quoted ^= text[at] == b'"';
                if !is_quoted && may_begin(*text[..at].last().unwrap_or(&b' '), text[at]) {
                    return Some(at);
                }
            }
        }
        at = end;
    }
    (!is_quoted).then_some(at)
}

/// Whether a block has an odd number of `"`, if nothing else can begin in it. It comes with the byte before it.
///
/// Mappers quote each name. Without branches the compiler makes vector instructions of this.
fn quotes(block: &[u8; BLOCK + 1]) -> Option<bool> {
    let (mut begins, mut is_odd) = (false, false);
    for at in 0..BLOCK {
        begins |= may_begin(block[at], block[at + 1]);
        is_odd ^= block[at + 1] == b'"';
    }
    (!begins).then_some(is_odd)
}

/// Whether a literal or a comment may begin here, outside of a quoted name. Digits and `$` within a word belong to it.
fn may_begin(before: u8, byte: u8) -> bool {
    let is_number = |byte: u8| byte.is_ascii_digit() | (byte == b'$');
    let is_of_word = is_number(before) | (before | 0x20).is_ascii_lowercase() | (before == b'_') | !before.is_ascii();
    is_number(byte) & !is_of_word | (byte == b'\'') | (byte == b'-') | (byte == b'/') | (byte == b'&')
}

fn literal(lists: Lists, key: &mut Vec<u8>) {
    match key.trim_ascii_end() {
        list @ [.., LITERAL, b','] if lists == Lists::Short => key.truncate(list.len() - 1),
        _ => key.push(LITERAL),
    }
}

#[cfg(test)]
mod tests;
