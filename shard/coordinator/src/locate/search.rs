//! Asks the other cells for the rows that the present one lacks. One that gives no answer leaves the statement to all cells.

use super::searched;
use super::wanted::{Seen, Wanted};
use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::others::{self, Stop};
use crate::port::Cells;

/// [`Task::Locate`](crate::coordinator::Task::Locate).
pub(crate) async fn run(branches: &mut Branches<'_, impl Cells>, wanted: &Wanted) -> Result<(), Failure> {
    let (stop, mut answers) = (Stop::park(branches), Vec::new());
    let cells = others::with_shards(branches);
    let outcome = others::ask(branches, &cells, &wanted.lookup()).await.map(|rows| {
        let seen = |row: &Vec<Option<String>>| Seen::of(&Vec::from_iter(row.iter().map(Option::as_deref)));
        answers.extend(rows.values().filter_map(seen).map(|seen| seen.rows));
    });
    match stop.resume(branches, outcome)? {
        Some(problem) => branches.turn().refuse(problem),
        None => searched(&mut branches.turn(), answers),
    }
    Ok(())
}
