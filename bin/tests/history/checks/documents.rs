//! Rows with a TOASTed body, whose keys change. Each update counts itself in its row.

use super::{Call, Kind, Outcome, Token, Violation};

#[derive(Clone, Debug)]
pub(crate) struct Update {
    pub(crate) call: Call,
    pub(crate) document: i64,
    pub(crate) writes_body: bool,
    /// The count of each row that a committed call has updated.
    pub(crate) counts: Vec<i64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) document: i64,
    pub(crate) count: i64,
    /// The call that has written the body; 0 for the first body.
    pub(crate) author: Token,
    pub(crate) digest: i64,
    /// The digest of the body that this author writes for this document.
    pub(crate) digest_wanted: i64,
}

/// The documents are numbered from 0.
pub(crate) fn check(documents: i64, updates: &[Update], stored: &[Row]) -> Vec<Violation> {
    let mut found = Vec::new();
    for document in 0..documents {
        let rows: Vec<_> = stored.iter().filter(|row| row.document == document).collect();
        let updates: Vec<_> = updates.iter().filter(|update| update.document == document).collect();
        match rows.as_slice() {
            [] => found.push(Kind::Lost.of(format!("document {document} has no row"))),
            [row] => found.extend(count(row, &updates).into_iter().chain(body(row, &updates))),
            _ => found.push(Kind::Doubled.of(format!("{rows:?}"))),
        }
    }
    found
}

fn count(row: &Row, updates: &[&Update]) -> Option<Violation> {
    let with = |outcome| updates.iter().filter(move |update| update.call.outcome == outcome);
    let mut committed: Vec<_> = with(Outcome::Committed).collect();
    committed.sort_by_key(|update| &update.counts);
    let mut last = 0;
    for update in &committed {
        match update.counts.as_slice() {
            [count] if last < *count && *count <= row.count => last = *count,
            _ => return Some(Kind::WrongCount.of(format!("{update:?} follows the count {last}; stored is {row:?}"))),
        }
    }
    let most = committed.len() + with(Outcome::Unknown).count();
    let fits = usize::try_from(row.count).is_ok_and(|count| count <= most);
    (!fits).then(|| Kind::WrongCount.of(format!("{row:?} has had at most {most} updates")))
}

fn body(row: &Row, updates: &[&Update]) -> Option<Violation> {
    let with = |outcome| {
        let authors = updates.iter().filter(|update| update.writes_body);
        authors.filter(move |update| update.call.outcome == outcome)
    };
    let last = with(Outcome::Committed).max_by_key(|update| &update.counts);
    let is_last = row.author == last.map_or(0, |update| update.call.token)
        || with(Outcome::Unknown).any(|update| update.call.token == row.author);
    let is_right = is_last && row.digest == row.digest_wanted;
    (!is_right).then(|| Kind::WrongValue.of(format!("{row:?}; the last acknowledged body is that of {last:?}")))
}
