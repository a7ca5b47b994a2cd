//! Each set of relations that one cell can join becomes a fragment, with its conjuncts and the columns that are used.
//!
//! In the final query each relation keeps its place and its name, so the server resolves all names there as before.

mod ranks;
mod sets;
mod texts;

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use synapse_shard_sql::tree::is_star;

use crate::facts::Storage;
use crate::model::{Conjunct, ItemId, Meaning, QueryId, Source, Trait, Use};
use crate::place::Site;
use crate::planner::spots::{Spot, keep_names, spell_star, spots_of};
use crate::planner::{Planner, has};
use crate::refusal::{Refusal, Result, require};
pub(crate) use ranks::Rank;
use ranks::rank_of;
use sets::{has_primary_key, set_around};
use texts::gather_set;

pub(super) fn apply(planner: &mut Planner<'_, '_>, id: QueryId) -> Result<()> {
    let model = planner.model;
    let left = gather_items(planner, id, &model[id].items)?;
    planner.below(id, &left)
}

/// Returns those of the items that stay in the final query.
pub(crate) fn gather_items(planner: &mut Planner<'_, '_>, id: QueryId, items: &[ItemId]) -> Result<Vec<ItemId>> {
    let (mut open, mut left) = (Vec::new(), Vec::new());
    for &item in items {
        match can_move(planner, id, item)? {
            true => open.push(item),
            false => left.push(item),
        }
    }
    // A split relation takes the reference tables along.
    let placer = &planner.placer;
    open.sort_by_key(|item| !placer.item(*item).is_ok_and(|placed| placed.site == Site::Split));
    let mut sets = Vec::new();
    while !open.is_empty() {
        let seed = open.remove(0);
        sets.push(set_around(planner, id, seed, &mut open)?);
    }
    let pushed = BTreeSet::from_iter(sets.iter().flat_map(|set| set.conjuncts.iter().copied()));
    let used = used_by(planner, id, &pushed);
    let has_joins = sets.iter().any(|set| set.members.len() > 1);
    let moved = Vec::from_iter(sets.iter().flat_map(|set| set.members.clone()));
    while let Some(next) = (0..sets.len())
        .rev()
        .max_by_key(|at| rank_of(planner, id, &sets[*at]).0)
    {
        gather_set(planner, id, &sets.remove(next), &used)?;
    }
    keep_columns(planner, id, &moved, has_joins).map(|()| left)
}

fn can_move(planner: &Planner<'_, '_>, id: QueryId, item: ItemId) -> Result<bool> {
    let relation = &planner.model[item];
    match relation.source {
        Source::Table(table) if matches!(table.storage, Storage::Catalog) => Ok(false),
        Source::Table(table) => {
            let is_free = !has(relation.expression(), |node| {
                matches!(node, Node::SubLink(_) | Node::ColumnRef(_))
            });
            require(
                relation.has_plain_names() && is_free,
                &format!("the endpoint cannot name the columns of {}", table.name),
            )?;
            planner.placer.item(item).map(|_| true)
        }
        Source::Query(query) | Source::Cte(query) => Ok(planner.is_pushed(query)
            && planner.model[query].is(Trait::Reads)
            && planner.model[query].outer.is_empty()
            && relation.has_plain_names()
            && planner.placer.item(item).is_ok()
            && planner.text.item(relation.node).is_ok()
            && !used_by(planner, id, &BTreeSet::new()).contains(&Use::Row(item))),
        Source::Function => Ok(false),
    }
}

/// What a query uses of its relations, without these conjuncts.
fn used_by(planner: &Planner<'_, '_>, id: QueryId, without: &BTreeSet<usize>) -> BTreeSet<Use> {
    let (model, query) = (planner.model, &planner.model[id]);
    let stays = |(at, conjunct): &(usize, &Conjunct<'_>)| !without.contains(at) || conjunct.node().is_none();
    let tests = query
        .conjuncts
        .iter()
        .enumerate()
        .filter(stays)
        .map(|(_, conjunct)| model.uses_of_test(&conjunct.test));
    let others = query.expressions.iter().map(|node| model.uses(*node));
    tests
        .chain(others)
        .chain(query.items.iter().map(|item| model.uses_of_item(*item)))
        .flatten()
        .collect()
}

/// A `*` must not show the columns of a fragment, and a column that a primary key has determined needs an aggregate.
fn keep_columns(planner: &mut Planner<'_, '_>, id: QueryId, moved: &[ItemId], has_joins: bool) -> Result<()> {
    let (model, query) = (planner.model, &planner.model[id]);
    let spots = if query.group.is_empty() {
        Default::default()
    } else {
        spots_of(planner, id)?
    };
    let keys = Vec::from_iter(spots.keys.iter().filter_map(|key| key.meaning.as_ref()?.exact));
    let determined = Vec::from_iter(
        moved
            .iter()
            .copied()
            .filter(|item| has_primary_key(planner, *item, &keys)),
    );
    let is_loose = |meaning: &Meaning| {
        let is_key = spots
            .keys
            .iter()
            .any(|key| key.meaning.as_ref().is_some_and(|key| key.uses == meaning.uses));
        !is_key && meaning.uses.iter().any(|used| determined.contains(&used.item()))
    };
    for spot in spots.all.iter().filter(|_| !determined.is_empty()) {
        if let Spot::Loose(node, meaning) = spot
            && is_loose(meaning)
        {
            require(
                !is_star(*node) && !query.is(Trait::GroupingSets),
                "a grouped query has a column that it does not name",
            )?;
            planner
                .edits
                .wrap(planner.text.expression(*node)?, " synapse.any_value(", ") ");
        }
    }
    if !determined.is_empty() {
        keep_names(planner, &spots)?;
    }
    let targets = query
        .select()
        .into_iter()
        .flat_map(|select| select.target_list())
        .map(|target| target.val());
    for star in targets
        .filter(|target| matches!(target, Node::ColumnRef(_)) && is_star(*target) && !model.uses(*target).is_empty())
    {
        if has_joins || !determined.is_empty() {
            spell_star(planner, id, star, |meaning| {
                let name = model.name_of_meaning(meaning).ok_or_else(Refusal::spelling)?;
                Ok(if is_loose(meaning) {
                    format!("synapse.any_value({name})")
                } else {
                    name
                }
                .into())
            })?;
        }
    }
    Ok(())
}
