//! Divides the rows of an `INSERT` among its cells, and puts what these return in the client's order.

use std::collections::VecDeque;
use std::iter::repeat;

use synapse_shard_map::{Shard, ShardSet};
use synapse_shard_relay::Problem;
use synapse_shard_sql::{InsertRows, Redirects, RowSource, Upsert};

use super::{Splitting, by_cells, cannot_divide};
use crate::dispatcher::Turn;

/// Each run gets all the arrays of its statement. Beyond this only the order of a `RETURNING` is worth that.
const RUNS_OF_ARRAYS_MAX: usize = 1_000;
/// The time grows with the square of their number.
const RETURNING_RUNS_MAX: usize = 5_000;

/// How the rows of a statement are divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Portions {
    /// One for each cell.
    Cells,
    /// The same at first. One whose row meets that of another cell is divided further.
    Rows,
    /// Each has neighbouring rows of one cell, so all run in their order. They can be divided too.
    Runs,
}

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
    /// The cell in use comes first. It also gets the rows without a key, and refuses them.
    pub(super) fn divide(&mut self, turn: &Turn<'_>) -> Result<Vec<Fragment>, Problem> {
        let mut cells = by_cells(turn, self.shards());
        cells.resize(cells.len().max(1), ShardSet::EMPTY);
        let place = |(shard, _): &(Option<Shard>, _)| {
            (shard.and_then(|shard| cells.iter().position(|shards| shards.contains(shard)))).unwrap_or(0)
        };
        let (places, all) = (
            Vec::from_iter(self.keys.iter().map(place)),
            Vec::from_iter(0..self.keys.len()),
        );
        let runs = Vec::from_iter(all.chunk_by(|a, b| places[*a] == places[*b]));
        self.portions = self.portions_for(runs.len());
        if self.portions == Portions::Runs
            && self.split().source == RowSource::Arrays
            && runs.len() > RETURNING_RUNS_MAX
        {
            let what = format!(
                "the arrays of this INSERT with ON CONFLICT change the cell more than {RETURNING_RUNS_MAX} times"
            );
            return Err(Problem::new("54000", what).hint("Sort the rows by the shard key, or send fewer at a time."));
        }
        let of_cell = |at| (Vec::from_iter(all.iter().copied().filter(|row| places[*row] == at)), at);
        let parts = match self.portions {
            Portions::Runs => Vec::from_iter(runs.iter().map(|run| (run.to_vec(), places[run[0]]))),
            Portions::Cells | Portions::Rows => (0..cells.len()).map(of_cell).collect(),
        };
        let rows = self.split().rows(&self.sql);
        let fragment = |(numbers, at): (Vec<usize>, usize)| self.fragment(rows.as_ref(), (numbers, cells[at]), at == 0);
        (parts.into_iter().map(fragment).collect::<Option<_>>()).ok_or_else(cannot_divide)
    }

    /// Of two rows with one value, `DO NOTHING` has to keep the first.
    fn portions_for(&self, runs: usize) -> Portions {
        let (split, upsert) = (self.split(), self.route().upsert);
        let is_long = split.source == RowSource::Arrays && runs > RUNS_OF_ARRAYS_MAX;
        match upsert.filter(|_| split.goes_by_rows()) {
            _ if runs == 0 => Portions::Cells,
            _ if split.returns_some => Portions::Runs,
            Some(Upsert::Skips | Upsert::ChangesKey) if !is_long => Portions::Runs,
            Some(Upsert::Updates) => Portions::Rows,
            Some(Upsert::Skips | Upsert::ChangesKey) | None => Portions::Cells,
        }
    }

    /// The statement with these rows, which have these shards. The first cell takes all rows that no other takes.
    pub(super) fn fragment(
        &self,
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
            RowSource::Arrays if self.portions != Portions::Cells => {
                let sql = split.with_rows(&self.sql, &numbers, self.keys.len())?;
                split.with_ids(sql, &numbers, &self.ids)?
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
        let sql = match self.may_update_twice(&numbers) {
            true => split.once_for_each_row(&sql)?,
            false => sql,
        };
        Some(Fragment {
            sql: route.redirects.among(Redirects::CALLS).apply(&sql, &Vec::new()).sql,
            rows: numbers,
            returned: Vec::new(),
            count: 0,
            meetings: 0,
            shards,
        })
    }
}

/// A fragment that may leave rows out has only neighbours, so it does not matter which.
pub(super) fn returned(fragments: Vec<Fragment>) -> VecDeque<Vec<u8>> {
    let numbered = |fragment: Fragment| (fragment.rows.into_iter().chain(repeat(usize::MAX))).zip(fragment.returned);
    let mut all = Vec::from_iter(fragments.into_iter().flat_map(numbered));
    all.sort_by_key(|(number, _)| *number);
    all.into_iter().map(|(_, row)| row).collect()
}
