//! Takes literals and comments out of a text, so that texts which differ only in them are parsed once.

/// No text of the protocol has this byte.
const LITERAL: u8 = 0;
/// By byte: whether it may begin a literal, a comment or a quoted name.
const MAY_BEGIN: [bool; 256] = {
    let (mut table, mut bytes) = ([false; 256], b"0123456789$'\"-/&".as_slice());
    while let [byte, rest @ ..] = bytes {
        (table[*byte as usize], bytes) = (true, rest);
    }
    table
};

/// What the key has of a piece of text.
enum Piece {
    Kept,
    Literal,
    Comment,
}

/// Writes the key of a text. `None` where only PostgreSQL's scanner can tell where a literal ends.
pub(crate) fn fold(text: &[u8], key: &mut Vec<u8>) -> Option<()> {
    let (mut copied, mut at) = (0, plain(text));
    key.clear();
    while at < text.len() {
        let (piece, length) = piece(&text[at..])?;
        if !matches!(piece, Piece::Kept) {
            key.extend_from_slice(&text[copied..at]);
            copied = at + length;
        }
        match piece {
            Piece::Kept => {}
            Piece::Literal => literal(key),
            Piece::Comment => key.push(b' '),
        }
        at += length + plain(&text[at + length..]);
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
        [b'"', rest @ ..] => (Piece::Kept, until(rest, |byte| byte == b'"')? + 2),
        [b'$', b'0'..=b'9', rest @ ..] => (Piece::Kept, 2 + digits(rest)),
        // `UESCAPE` lets a literal change an identifier.
        [b'&', b'"', ..] | [b'$', ..] => return None,
        _ => (Piece::Kept, 1),
    })
}

/// How many bytes surely begin no literal, comment or quoted name. Digits and `$` within a word belong to it.
fn plain(text: &[u8]) -> usize {
    let is_of_word = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    let mut at = 0;
    while let Some(more) = text[at..].iter().position(|byte| MAY_BEGIN[usize::from(*byte)]) {
        at += more;
        if !is_of_word(&text[at]) || !text[..at].last().is_some_and(is_of_word) {
            return at;
        }
        at += 1;
    }
    text.len()
}

/// A list of literals becomes one, so that generated lists do not flood the cache.
fn literal(key: &mut Vec<u8>) {
    match key.trim_ascii_end() {
        list @ [.., LITERAL, b','] => key.truncate(list.len() - 1),
        _ => key.push(LITERAL),
    }
}
