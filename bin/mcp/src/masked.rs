//! A statement without its values, for the audit log.

const CHARS_MAX: usize = 1000;

/// Strings and numbers become `?`. The text ends where a value could hide: at a comment, a dollar quote or a backslash.
pub(crate) fn masked(sql: &str) -> String {
    let (mut out, mut rest) = (String::new(), sql.trim());
    while let Some(first) = rest.chars().next() {
        let word = rest.find(|it: char| !it.is_alphanumeric() && it != '_');
        let word = word.unwrap_or(rest.len());
        let quoted = || rest[1..].find(first).map(|at| at + 2);
        let (length, shown) = match first {
            _ if out.len() > CHARS_MAX || rest.starts_with("--") || rest.starts_with("/*") => (None, None),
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
    out
}

#[cfg(test)]
mod tests;
