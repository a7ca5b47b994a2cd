//! `UPDATE` or `DELETE` of a sharded table. Each cell changes its own rows, and joins the relations that are co-located with them.

use crate::model::{ItemId, STATEMENT};
use crate::place::Site;
use crate::plan::Ending;
use crate::planner::Planner;
use crate::planner::writes::{Target, beside_target, in_each_cell};
use crate::refusal::Result;

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<Option<Ending>> {
    let target = Target::of(planner)?;
    let mut meeting = target.meeting(planner)?;
    if !planner.gathers() {
        planner
            .placer
            .colocate(STATEMENT, &split_ones(planner, target.others), &mut meeting)?;
        meeting.needs.anchors.insert(target.item);
    }
    beside_target(planner, target.others, &mut meeting)?;
    in_each_cell(planner, meeting)?;
    Ok(Some(Ending::Write))
}

fn split_ones(planner: &Planner<'_, '_>, items: &[ItemId]) -> Vec<ItemId> {
    let may_be_colocated = |item: &ItemId| {
        planner
            .placer
            .item(*item)
            .ok()
            .is_none_or(|placed| placed.site == Site::Split)
    };
    items.iter().copied().filter(may_be_colocated).collect()
}
