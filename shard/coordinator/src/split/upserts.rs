//! `ON CONFLICT` on a unique key that lacks the shard key. The row that it meets can lie in any cell.
//!
//! Each fragment runs in a savepoint. If another cell has one of its values, it is undone and halved, until a single row is left.
//! That one runs in the other cell, whose server then finds the conflict by itself.

use synapse_shard_map::ShardSet;
use synapse_shard_relay::Sent;
use synapse_shard_sql::{Route, RowSource, Upsert};

use super::{Fragment, Splitting, cannot_divide};
use crate::claims::{OnConflict, Upserted};
use crate::coordinator::Task;
use crate::dispatcher::Turn;

/// A row that has run so often meets several rows. It is a duplicate of one, whichever it updates.
const RUNS_MAX: u8 = 4;

/// `None` unless the statement can run row by row.
pub(crate) fn of(route: &Route) -> Option<Upsert> {
    let has_rows = matches!(route.split.as_ref()?.source, RowSource::Values(_));
    route.upsert.filter(|_| has_rows)
}

impl Fragment {
    pub(super) fn on_conflict(&self, route: &Route) -> Option<OnConflict> {
        of(route).map(|_| match self.meetings < RUNS_MAX {
            true => OnConflict::IsUndone,
            false => OnConflict::Fails,
        })
    }
}

/// Holds the statement back until its last fragment stands, or others have taken its place.
pub(super) fn settle(splitting: &mut Splitting, turn: &mut Turn<'_>) -> Sent {
    let meets = match turn.state.progress.upserted.take() {
        None if turn.distributed().claiming.is_due() && splitting.sent > 0 => return Err(turn.pause(Task::Claims)),
        None | Some(Upserted::Stands) => return Ok(()),
        Some(Upserted::Meets(shard)) => Some(ShardSet::from_iter([shard])),
        Some(Upserted::GaveWay) => None,
    };
    let undone = &mut splitting.fragments[splitting.sent - 1];
    (undone.returned, undone.count) = (Vec::new(), 0);
    let (rows, own, meetings) = (std::mem::take(&mut undone.rows), undone.shards, undone.meetings);
    let next = match (meets, rows.len()) {
        (Some(other), 1) => vec![(&rows[..], other, meetings + 1)],
        (Some(_), count) => Vec::from_iter(rows.chunks(count.div_ceil(2)).map(|half| (half, own, 0))),
        (None, _) => vec![(&rows[..], own, meetings)],
    };
    let of_values = splitting.split().rows(&splitting.sql);
    let fragment = |(rows, shards, meetings): (&[usize], _, _)| {
        let fragment = splitting.fragment(turn, of_values.as_ref(), (rows.to_vec(), shards), false)?;
        Some(Fragment { meetings, ..fragment })
    };
    let Some(next) = next.into_iter().map(fragment).collect::<Option<Vec<_>>>() else {
        return turn.binding.refuse_statement(cannot_divide());
    };
    splitting.fragments.splice(splitting.sent..splitting.sent, next);
    Ok(())
}
