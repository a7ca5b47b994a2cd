//! A statement without its values, for the audit log.

use synapse_shard_sql::{Token, TokenKind};

const CHARS_MAX: usize = 1000;

/// Strings and numbers become `?`, and comments a space. The text ends where a value could hide: at a dollar quote or a backslash.
pub(crate) fn masked(sql: &str) -> String {
    let (mut out, mut rest) = (String::new(), sql.trim());
    while let Some(token) = Token::first(rest.as_bytes()) {
        let Some((length, mask)) = mask_of(token, &rest[..token.length]).filter(|_| out.len() <= CHARS_MAX) else {
            return out + "...";
        };
        out += mask.unwrap_or(&rest[..length]);
        rest = &rest[length..];
    }
    out.trim().to_owned()
}

/// How many bytes of a token to take, and what stands for them if they are hidden. `None` if a value could hide there.
fn mask_of(token: Token, text: &str) -> Option<(usize, Option<&'static str>)> {
    Some(match token.kind {
        // What follows the letters is read again, so that no `$` or quote shows as a part of a name.
        TokenKind::Word | TokenKind::EscapeString => {
            let first = text.chars().next()?;
            let letters = text.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
            let length = letters.unwrap_or(text.len()).max(first.len_utf8());
            (length, first.is_ascii_digit().then_some("?"))
        }
        _ if !token.is_closed => return None,
        TokenKind::DollarString => return None,
        TokenKind::String if text.contains('\\') => return None,
        TokenKind::String => (text.len(), Some("?")),
        TokenKind::Comment => (text.len(), Some(" ")),
        TokenKind::Parameter | TokenKind::Space | TokenKind::QuotedName | TokenKind::Sign => (text.len(), None),
    })
}

#[cfg(test)]
mod tests;
