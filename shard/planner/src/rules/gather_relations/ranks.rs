//! The order of the fragments. One that is likely to have few rows comes first, and narrows those that it is joined with.

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use synapse_shard_sql::tree::equal_sides;

use super::sets::{Set, has_primary_key};
use crate::model::{Column, Conjunct, QueryId, Seat, Use};
use crate::place::Site;
use crate::plan::Depth;
use crate::planner::Planner;

/// How few rows a fragment is likely to have. One with a higher rank narrows those that it is joined with.
pub(crate) type Rank = u8;

const FILTERED: Rank = 10;
const EQUAL: Rank = 20;
const BY_KEY: Rank = 30;

/// The rank of a set, and the columns that those of earlier fragments narrow.
pub(super) fn rank_of<'a>(
    planner: &Planner<'_, 'a>,
    id: QueryId,
    set: &Set<'a>,
) -> (Rank, Vec<(Column, usize, usize)>) {
    let (model, conjuncts) = (planner.model, &planner.model[id].conjuncts);
    let of_conjunct = |node: Node<'a>| {
        let valued = equal_sides(node).and_then(|[left, right]| {
            let column = |own, other| model.column(own).filter(|_| model.uses(other).is_empty());
            column(left, right).or_else(|| column(right, left))
        });
        let is_key = |column: Column| {
            set.meeting.colocated.key(column).is_some() || has_primary_key(planner, column.item, &[column])
        };
        let items = BTreeSet::from_iter(model.uses(node).into_iter().map(Use::item));
        match valued {
            Some(column) if is_key(column) => BY_KEY,
            Some(_) => EQUAL,
            None if items.len() == 1 => FILTERED,
            None => 0,
        }
    };
    let filtered = set
        .conjuncts
        .iter()
        .filter_map(|at| conjuncts[*at].node())
        .map(of_conjunct)
        .max();
    let own = filtered
        .max((!set.implied.is_empty()).then_some(FILTERED))
        .filter(|rank| *rank > 0)
        .map_or(0, |rank| rank + 5 * Rank::from(set.meeting.site != Site::Split));
    let (mut rank, mut narrowed) = (own, Vec::new());
    for &member in set
        .members
        .iter()
        .filter(|_| planner.settings.depth == Depth::Best && !planner.placer.tables.has_own_equality)
    {
        let is_whole = |conjunct: &&Conjunct<'_>| {
            conjunct.restricts.contains(&member) && (set.members.len() == 1 || conjunct.seat == Seat::Trunk)
        };
        for [column, other] in planner.placer.pairs(member, conjuncts.iter().filter(is_whole)) {
            if let Some(&(fragment, at, other)) = planner
                .done
                .gathered
                .get(&other)
                .filter(|(.., other_rank)| *other_rank > own)
            {
                narrowed.push((column, fragment, at));
                rank = rank.max(other - 1);
            }
        }
    }
    (rank, narrowed)
}
