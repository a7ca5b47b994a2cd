//! A statement without its values, for the audit log.

const CHARS_MAX: usize = 1000;

/// Strings and numbers become `?`, and comments a space. The text ends where a value could hide: at a dollar quote or a backslash.
pub(crate) fn masked(sql: &str) -> String {
    let (mut out, mut rest) = (String::new(), sql.trim());
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|it: char| !it.is_alphanumeric() && it != '_');
        let word = word.unwrap_or(rest.len());
        let quoted = || rest[1..].find(first).map(|at| at + 2);
        let (length, shown) = match first {
            _ if out.len() > CHARS_MAX => (None, None),
            _ if rest.starts_with("--") => (Some(rest.find(['\n', '\r']).unwrap_or(rest.len())), Some(" ")),
            _ if rest.starts_with("/*") => (block_comment(rest), Some(" ")),
            '\'' => (quoted().filter(|end| !rest[..*end].contains('\\')), Some("?")),
            '"' => (quoted(), None),
            '$' => (rest[1..].starts_with(|it: char| it.is_ascii_digit()).then_some(2), None),
            _ if first.is_ascii_digit() => (Some(word), Some("?")),
            _ => (Some(word.max(first.len_utf8())), None),
        };
        let Some(length) = length else {
            return out + "...";
        };
        out += shown.unwrap_or(&rest[..length]);
        rest = &rest[length..];
    }
    out.trim().to_owned()
}

/// The length of the comment with which a text begins. Such comments nest (scan.l).
fn block_comment(text: &str) -> Option<usize> {
    let (mut depth, mut at) = (1_usize, 2);
    while depth > 0 {
        (depth, at) = match text.as_bytes().get(at..at + 2)? {
            b"/*" => (depth + 1, at + 2),
            b"*/" => (depth - 1, at + 2),
            _ => (depth, at + 1),
        };
    }
    Some(at)
}

#[cfg(test)]
mod tests;
