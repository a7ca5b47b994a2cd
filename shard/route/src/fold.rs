//! Takes literals and comments out of a text, so that texts which differ only in them are parsed once.

/// No text of the protocol has this byte.
const LITERAL: u8 = 0;

/// Writes the key of a text. `None` where only PostgreSQL's scanner can tell where a literal ends.
pub(crate) fn fold(mut text: &[u8], key: &mut Vec<u8>) -> Option<()> {
    let until = |text: &[u8], end: fn(u8) -> bool| text.iter().position(|byte| end(*byte));
    key.clear();
    loop {
        let (length, kept) = match text {
            [] => return Some(()),
            [b'\'', rest @ ..] => {
                let end = until(rest, |byte| byte == b'\'' || byte == b'\\').filter(|end| rest[*end] == b'\'')?;
                literal(key);
                (end + 2, 0)
            }
            [b'0'..=b'9', ..] => {
                let length = until(text, |byte| !byte.is_ascii_digit()).unwrap_or(text.len());
                literal(key);
                (length, 0)
            }
            [b'-', b'-', ..] => {
                key.push(b' ');
                (
                    until(text, |byte| byte == b'\n' || byte == b'\r').unwrap_or(text.len()),
                    0,
                )
            }
            [b'/', b'*', rest @ ..] => {
                let end = rest.windows(2).position(|pair| pair == b"*/" || pair == b"/*");
                key.push(b' ');
                (end.filter(|end| rest[*end] == b'*')? + 4, 0)
            }
            // `UESCAPE` lets a literal change an identifier.
            [b'&', b'"', ..] => return None,
            [b'"', rest @ ..] => (0, until(rest, |byte| byte == b'"')? + 2),
            [b'$', b'0'..=b'9', rest @ ..] => (0, 2 + until(rest, |byte| !byte.is_ascii_digit()).unwrap_or(rest.len())),
            [b'$', ..] => return None,
            _ => (0, plain(text).max(1)),
        };
        key.extend_from_slice(&text[..kept]);
        text = &text[length + kept..];
    }
}

/// How many bytes surely begin no literal, comment or quoted name. Digits and `$` within a word belong to it.
fn plain(text: &[u8]) -> usize {
    let mut in_word = false;
    let ends = |byte: &u8| {
        let ends = match byte {
            b'0'..=b'9' | b'$' => return !in_word,
            b'\'' | b'"' | b'-' | b'/' | b'&' => true,
            _ => false,
        };
        in_word = byte.is_ascii_alphabetic() || matches!(byte, b'_' | 0x80..);
        ends
    };
    text.iter().position(ends).unwrap_or(text.len())
}

/// A list of literals becomes one, so that generated lists do not flood the cache.
fn literal(key: &mut Vec<u8>) {
    match key.trim_ascii_end() {
        list @ [.., LITERAL, b','] => key.truncate(list.len() - 1),
        _ => key.push(LITERAL),
    }
}
