//! Divides the rows of an `INSERT` among its cells, and puts what these return in the client's order.

use std::collections::VecDeque;
use std::iter::repeat;

use synapse_shard_map::ShardSet;
use synapse_shard_sql::{InsertRows, Redirects, RowSource, Upsert};

use super::{Splitting, by_cells, upserts};
use crate::dispatcher::Turn;

/// The statement with the rows of one cell.
#[derive(Debug)]
pub(super) struct Fragment {
    pub(super) shards: ShardSet,
    pub(super) sql: Vec<u8>,
    /// The numbers of its rows in the client's statement.
    pub(super) rows: Vec<usize>,
    pub(super) returned: Vec<Vec<u8>>,
    /// How many it has inserted.
    pub(super) count: u64,
    /// How often its row has met one of another cell.
    pub(super) meetings: u8,
}

impl Splitting {
    /// Of two rows with one value, `DO NOTHING` has to keep the first.
    pub(super) fn keeps_order(&self) -> bool {
        upserts::of(self.route()) == Some(Upsert::Skips)
    }

    /// The cell in use comes first. It also gets the rows without a key, and refuses them.
    pub(super) fn divide(&self, turn: &Turn<'_>) -> Option<Vec<Fragment>> {
        let (rows, mut cells) = (self.split().rows(&self.sql), by_cells(turn, self.shards()));
        cells.resize(cells.len().max(1), ShardSet::EMPTY);
        let place = |row: usize| {
            let shard = self.keys[row].0;
            (shard.and_then(|shard| cells.iter().position(|shards| shards.contains(shard)))).unwrap_or(0)
        };
        let all = Vec::from_iter(0..self.keys.len());
        let of_cell = |at| (Vec::from_iter(all.iter().copied().filter(|row| place(*row) == at)), at);
        let parts = match self.keeps_order() {
            true => {
                Vec::from_iter((all.chunk_by(|a, b| place(*a) == place(*b))).map(|run| (run.to_vec(), place(run[0]))))
            }
            false => (0..cells.len()).map(of_cell).collect(),
        };
        let fragment =
            |(numbers, at): (Vec<usize>, usize)| self.fragment(turn, rows.as_ref(), (numbers, cells[at]), at == 0);
        parts.into_iter().map(fragment).collect()
    }

    /// The statement with these rows, which have these shards. The first cell takes all rows that no other takes.
    pub(super) fn fragment(
        &self,
        turn: &Turn<'_>,
        rows: Option<&InsertRows<'_>>,
        (numbers, shards): (Vec<usize>, ShardSet),
        is_first: bool,
    ) -> Option<Fragment> {
        let (split, route) = (self.split(), self.route());
        let sql = match &split.source {
            RowSource::Values(_) => {
                let keyed = Vec::from_iter(numbers.iter().map(|row| (*row, self.keys[*row].1.as_deref())));
                rows?.only(&keyed, &self.ids)
            }
            RowSource::Arrays | RowSource::Listed(_) | RowSource::Copy if split.child.is_some() => {
                let rows = (0..self.keys.len()).filter(|row| numbers.binary_search(row).is_ok() != is_first);
                split.with_ids(
                    split.with_parents(&self.sql, &self.parents_of(rows), is_first)?,
                    &numbers,
                    &self.ids,
                )?
            }
            RowSource::Arrays | RowSource::Listed(_) | RowSource::Copy => {
                let bits = if is_first { self.shards() - shards } else { shards }.bits();
                split.with_ids(split.filtered(&self.sql, &bits, is_first)?, &numbers, &self.ids)?
            }
        };
        let allowed = Redirects::CALLS.with(Redirects::DEFAULTS, turn.knows_defaults());
        Some(Fragment {
            sql: route.redirects.among(allowed).apply(&sql, &route.timed).sql,
            rows: numbers,
            returned: Vec::new(),
            count: 0,
            meetings: 0,
            shards,
        })
    }
}

/// `ON CONFLICT` and triggers can leave rows out. Nothing says which, so the others of that cell may come too early.
pub(super) fn returned(fragments: Vec<Fragment>) -> VecDeque<Vec<u8>> {
    let numbered = |fragment: Fragment| (fragment.rows.into_iter().chain(repeat(usize::MAX))).zip(fragment.returned);
    let mut all = Vec::from_iter(fragments.into_iter().flat_map(numbered));
    all.sort_by_key(|(number, _)| *number);
    all.into_iter().map(|(_, row)| row).collect()
}
