//! `ON CONFLICT` on a unique key that lacks the shard key. The row that it meets can lie in any cell.
//!
//! Each fragment runs in a savepoint. If another cell has one of its values, it is undone and halved, until a single row is left.
//! That one runs in the other cell, whose server then finds the conflict by itself.

use synapse_shard_classify::Effect;
use synapse_shard_map::ShardSet;
use synapse_shard_relay::{Problem, Sent, Status, commit};
use synapse_shard_sql::{Route, Split, Upsert};

use super::fragments::Portions;
use super::{Fragment, Splitting, cannot_divide};
use crate::broadcast;
use crate::claims::{OnConflict, Upserted};
use crate::coordinator::Task;
use crate::dispatcher::Turn;

/// A row that has run so often meets several rows. It is a duplicate of one, whichever it updates.
const RUNS_MAX: u8 = 4;

/// `None` unless the statement can run row by row.
pub(crate) fn of(route: &Route) -> Option<Upsert> {
    route
        .upsert
        .filter(|_| route.split.as_ref().is_some_and(Split::goes_by_rows))
}

impl Splitting {
    /// `None` unless this statement runs row by row.
    pub(super) fn upsert(&self) -> Option<Upsert> {
        of(self.route()).filter(|_| self.portions != Portions::Cells)
    }

    pub(super) fn on_conflict(&self, fragment: &Fragment) -> Option<OnConflict> {
        self.upsert().map(|_| match fragment.meetings < RUNS_MAX {
            true => OnConflict::IsUndone,
            false => OnConflict::Fails,
        })
    }

    /// Whether two fragments could update one row, which is an error within one statement.
    pub(super) fn may_update_twice(&self, rows: &[usize]) -> bool {
        self.upsert().is_some_and(|upsert| upsert != Upsert::Skips) && rows.len() < self.keys.len()
    }
}

/// Holds the statement back until its last fragment stands, or others have taken its place.
pub(super) fn settle(splitting: &mut Splitting, turn: &mut Turn<'_>) -> Sent {
    let meets = match turn.state.progress.upserted.take() {
        None if turn.distributed().claiming.is_due() && splitting.sent > 0 => return Err(turn.pause(Task::Claims)),
        None | Some(Upserted::Stands) => return Ok(()),
        Some(Upserted::Meets(_)) if splitting.route().has_early_code => {
            let what =
                "ON CONFLICT meets a row of another cell, and a BEFORE trigger or a policy needs that of the new row";
            let problem = Problem::new("0A000", what).hint("Send an UPDATE, and then an INSERT if that finds no row.");
            return turn.binding.refuse_statement(problem);
        }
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
        let fragment = splitting.fragment(of_values.as_ref(), (rows.to_vec(), shards), false)?;
        Some(Fragment { meetings, ..fragment })
    };
    let Some(next) = next.into_iter().map(fragment).collect::<Option<Vec<_>>>() else {
        return turn.binding.refuse_statement(cannot_divide());
    };
    splitting.fragments.splice(splitting.sent..splitting.sent, next);
    Ok(())
}

/// The cell of the next fragment notes which of its rows are older than the statement.
pub(super) fn begin_in_cell(splitting: &mut Splitting, turn: &mut Turn<'_>) -> Sent {
    let next = splitting.fragments.get(splitting.sent);
    let Some(fragment) = next.filter(|it| splitting.may_update_twice(&it.rows)) else {
        return Ok(());
    };
    splitting.go_to(turn, fragment.shards)?;
    if !splitting.upserting.contains(&turn.cell()) {
        commit::runs(&mut turn.binding, Effect::Write)?;
        if turn.exchange().block == Status::Idle {
            broadcast::open_block(turn);
        }
        turn.binding.run(Split::BEGIN_UPSERT);
        splitting.upserting.push(turn.cell());
    }
    Ok(())
}
