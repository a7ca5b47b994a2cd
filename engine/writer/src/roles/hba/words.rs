//! The words of a line of `pg_hba.conf`, as the server cuts them (`next_token` in `libpq/hba.c`).
//!
//! `pg_hba_file_rules` shows `"all"` like `all`, and leaves `clientname` out. Only the text tells.

use std::collections::BTreeMap;

/// `CONF_FILE_MAX_DEPTH`
const DEPTH_MAX: usize = 10;

/// The text of each file, by its path.
pub(super) type Files = BTreeMap<String, String>;

#[derive(Debug, Default)]
pub(super) struct Word {
    pub(super) text: String,
    /// It begins with a quote, and so is no key word.
    pub(super) is_quoted: bool,
}

impl Word {
    pub(super) fn unquoted(&self) -> Option<&str> {
        (!self.is_quoted).then_some(&self.text)
    }
}

/// The fields of the rule that begins in this line, with the words of each `@file` in its place. `None` if a file is missing.
pub(super) fn fields(files: &Files, path: &str, line: usize) -> Option<Vec<Vec<Word>>> {
    let line = joined(&mut files.get(path)?.lines().skip(line.checked_sub(1)?))?;
    expanded(files, path, &line, DEPTH_MAX)
}

/// The next line, with those that continue it.
fn joined<'a>(lines: &mut impl Iterator<Item = &'a str>) -> Option<String> {
    let (mut whole, mut line) = (String::new(), lines.next()?);
    while let Some(begun) = line.trim_end_matches('\r').strip_suffix('\\') {
        whole += begun;
        line = lines.next().unwrap_or_default();
    }
    Some(whole + line)
}

fn expanded(files: &Files, path: &str, line: &str, depth: usize) -> Option<Vec<Vec<Word>>> {
    let (mut fields, mut field) = (Vec::new(), Vec::new());
    for (word, has_comma) in words(line) {
        match word.unquoted().and_then(|text| text.strip_prefix('@')) {
            None | Some("") => field.push(word),
            Some(name) => {
                let directory = path.trim_end_matches(|letter| letter != '/');
                let path = format!("{}{name}", if name.starts_with('/') { "" } else { directory });
                let mut lines = files.get(&path)?.lines();
                while let Some(line) = joined(&mut lines) {
                    let inner = expanded(files, &path, &line, depth.checked_sub(1)?)?;
                    field.extend(inner.into_iter().flatten());
                }
            }
        }
        if !has_comma {
            fields.push(std::mem::take(&mut field));
        }
    }
    fields.push(field);
    fields.retain(|field| !field.is_empty());
    Some(fields)
}

/// Each word, and whether a comma ends it.
fn words(line: &str) -> Vec<(Word, bool)> {
    let (mut all, mut word, mut is_within_quotes) = (Vec::new(), None::<Word>, false);
    let mut letters = line.chars().peekable();
    while let Some(letter) = letters.next() {
        match (letter, is_within_quotes) {
            ('#', false) => break,
            (' ' | '\t' | '\r' | ',', false) => all.extend(word.take().map(|word| (word, letter == ','))),
            ('"', true) if letters.next_if_eq(&'"').is_none() => is_within_quotes = false,
            ('"', false) => {
                let word = word.get_or_insert_default();
                word.is_quoted |= word.text.is_empty();
                is_within_quotes = true;
            }
            _ => word.get_or_insert_default().text.push(letter),
        }
    }
    all.extend(word.map(|word| (word, false)));
    all
}
