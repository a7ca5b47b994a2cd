//! Shows stored text safely: it cannot control the terminal or break a line.

/// The text with escapes, as in JSON, for control characters and for characters that change the direction of text.
#[must_use]
pub fn printable(text: &str) -> String {
    escaped(text, &[])
}

/// The same for a text that has lines and tabs of its own. All that is printed for people passes here.
pub(crate) fn printable_lines(text: &str) -> String {
    escaped(text, &['\n', '\t'])
}

fn escaped(text: &str, kept: &[char]) -> String {
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if (c.is_control() || is_invisible(c)) && !kept.contains(&c) {
            let mut units = [0; 2];
            for unit in c.encode_utf16(&mut units) {
                shown += &format!("\\u{unit:04x}");
            }
        } else {
            shown.push(c);
        }
    }
    shown
}

/// Separators of lines and paragraphs, marks and overrides of direction, zero-width characters, and tags.
const fn is_invisible(c: char) -> bool {
    matches!(c,
        '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
        | '\u{e0000}'..='\u{e007f}')
}

#[cfg(test)]
mod tests;
