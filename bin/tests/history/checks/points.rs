//! The law **whole at the point**: the cells that are restored to one point fit together.

use std::collections::BTreeSet;

use super::payments::{self, Books};
use super::{Kind, Token, Violation};

/// One cell at a point.
#[derive(Clone, Debug, Default)]
pub(crate) struct Restored {
    /// Those that it serves.
    pub(crate) shards: Vec<i64>,
    /// What schema changes have made.
    pub(crate) objects: BTreeSet<Token>,
    /// The rows of a reference table.
    pub(crate) notices: BTreeSet<Token>,
    /// Without the rows of shards that it does not serve.
    pub(crate) books: Books,
}

/// `last` is what the cluster has in the end.
pub(crate) fn check(cells: &[Restored], last: &Books) -> Vec<Violation> {
    let books = Books {
        balances: cells.iter().flat_map(|it| it.books.balances.clone()).collect(),
        entries: cells.iter().flat_map(|it| it.books.entries.clone()).collect(),
    };
    let mut found = payments::check_books(&books);
    let stood = BTreeSet::from_iter(&last.entries);
    for entry in books.entries.iter().filter(|it| !stood.contains(it)) {
        found.push(Kind::Aborted.of(format!("{entry:?} is restored, and has never committed")));
    }
    let mut shards = Vec::from_iter(cells.iter().flat_map(|it| it.shards.clone()));
    shards.sort_unstable();
    if !shards.iter().copied().eq(0..256) {
        found.push(Kind::TwoOwners.of(format!("the cells serve {shards:?}")));
    }
    for cell in &cells[1..] {
        let (objects, notices) = (&cell.objects ^ &cells[0].objects, &cell.notices ^ &cells[0].notices);
        if !objects.is_empty() || !notices.is_empty() {
            found.push(Kind::Partial.of(format!(
                "only some cells have the objects {objects:?} and the notices {notices:?}"
            )));
        }
    }
    found
}
