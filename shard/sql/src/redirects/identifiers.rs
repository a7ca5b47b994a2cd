//! Reads the names of a text as PostgreSQL does.

use std::ops::Range;

use crate::pieces::{Piece, pieces};

/// PostgreSQL cuts a longer name.
const NAME_BYTES_MAX: usize = 63;

/// [`pieces`], with one for each name: also for `"a""b"` and `U&"a"`.
pub(super) fn with_whole_names(sql: &[u8], within: Range<usize>) -> Option<Vec<Piece>> {
    let mut all = Vec::<Piece>::new();
    for piece in pieces(sql, within)? {
        let (before, is_quoted) = (&sql[..piece.at.start], piece.is(b'"'));
        let begun = match &all[..] {
            [.., u, _] if is_quoted && before[u.at.start..].eq_ignore_ascii_case(b"u&") => 2,
            [.., _] if is_quoted && before.ends_with(b"\"") => 1,
            _ => 0,
        };
        let end = piece.at.end;
        all.push(piece);
        all.truncate(all.len() - begun);
        all.last_mut()?.at.end = end;
    }
    Some(all)
}

/// The name that such a piece spells.
pub(super) fn name(piece: &[u8]) -> String {
    let word = String::from_utf8_lossy(piece);
    let mut name = match word.strip_suffix('"').and_then(|rest| rest.split_once('"')) {
        Some(("", name)) => name.replace("\"\"", "\""),
        Some((_, name)) => unescaped(&name.replace("\"\"", "\"")).unwrap_or_default(),
        None => word.to_ascii_lowercase(),
    };
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));
    name
}

fn unescaped(mut rest: &str) -> Option<String> {
    let mut units = Vec::new();
    while let Some((plain, escape)) = rest.split_once('\\') {
        units.extend(plain.encode_utf16());
        let (code, length) = match escape.as_bytes().first()? {
            b'\\' => (u32::from(b'\\'), 1),
            b'+' => (u32::from_str_radix(escape.get(1..7)?, 16).ok()?, 7),
            _ => (u32::from_str_radix(escape.get(..4)?, 16).ok()?, 4),
        };
        match u16::try_from(code) {
            Ok(unit) => units.push(unit),
            Err(_) => units.extend_from_slice(char::from_u32(code)?.encode_utf16(&mut [0; 2])),
        }
        rest = &escape[length..];
    }
    Some(String::from_utf16(&units).ok()? + rest)
}
