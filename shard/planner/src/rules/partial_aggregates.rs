//! A query whose `FROM` is split, and whose groups are not. Each cell groups its own rows, and the final query combines these
//! groups.

mod combine;
mod proof;

use pg_raw_parse::Node;
use synapse_shard_sql::tree::is_star;

use super::Pushed;
use crate::model::{Conjunct, Meaning, QueryId, Term, Trait};
use crate::place::Meeting;
use crate::plan::{Demand, Fragment, Strategy};
use crate::planner::spots::{Spot, Spots, keep_names, spell_star, spots_of};
use crate::planner::{Planner, is_among};
use crate::refusal::{Refusal, Result, require};
use crate::sql::{Bit, Sql, sql};
use combine::{Combined, Partial, combine_aggregate, counts_only_keys};
use proof::{grouped_meeting, is_in_where};

pub(super) fn apply(planner: &mut Planner<'_, '_>, id: QueryId) -> Result<Pushed> {
    match planner.model[id].is(Trait::Grouped) {
        true => split_groups(planner, id).map(|()| Pushed::Relations),
        false => Ok(Pushed::Nothing),
    }
}

fn split_groups(planner: &mut Planner<'_, '_>, id: QueryId) -> Result<()> {
    let (query, spots) = (&planner.model[id], spots_of(planner, id)?);
    let (meeting, correlated) = grouped_meeting(planner, id, &spots)?;
    planner.provide(&meeting.needs)?;
    let mut partial = Partial {
        // Equal subqueries get equal names, and one within another gets another.
        alias: format!("synapse_groups_{}", planner.span(id)?.len()),
        ..Partial::default()
    };
    let mut keys = Vec::new();
    for key in &spots.keys {
        keys.push(partial.group_by(sql_of_term(planner, key)?));
    }
    let mut replaced = Vec::new();
    for &[own, _] in &correlated {
        let at = partial.group_by(planner.expression(own)?);
        partial.demands.push((at, Demand::PlainEquality));
        replaced.push((own, Combined(partial.name(at), None)));
    }
    let are_groups_kept =
        correlated.is_empty() && !query.is(Trait::GroupingSets) && counts_only_keys(planner, &spots, &meeting);
    for spot in &spots.all {
        replaced.push(match *spot {
            Spot::Aggregate(node) => (node, combine_aggregate(planner, node, &mut partial, are_groups_kept)?),
            Spot::Key(node, key) => (node, Combined(partial.name(keys[key]), None)),
            Spot::Loose(node, _) => (
                node,
                Combined(
                    loose_column(planner, id, planner.expression(node)?, &mut partial)?,
                    None,
                ),
            ),
        });
    }
    let stars = star_values(planner, id, &spots, &keys, &mut partial)?;
    let mut fragment = partial_fragment(planner, id, &meeting, narrowing_to(planner, &correlated)?, &partial)?;
    fragment.demands = partial.demands;
    let fragment = planner.add_fragment(fragment, &meeting.needs)?;
    for (node, Combined(value, of_type)) in replaced {
        let value = match of_type {
            Some(at) => sql!["CAST(", value, " AS ", Bit::Type(fragment, at), ")"],
            None => value.into(),
        };
        planner.replace(node, value)?;
    }
    for &star in &spots.stars {
        let find = |meaning: &Meaning| stars.iter().find(|(own, _)| own.uses == meaning.uses);
        spell_star(planner, id, star, |meaning| {
            Ok((&*find(meaning).ok_or_else(Refusal::spelling)?.1).into())
        })?;
    }
    let from = planner.behind_from(id)?;
    planner
        .edits
        .replace(from, sql![Bit::Rows(fragment, None), " AS ", partial.alias]);
    keep_names(planner, &spots)
}

/// Only those groups are needed for which the outer query has a row.
fn narrowing_to<'a>(planner: &Planner<'_, 'a>, correlated: &[[Node<'a>; 2]]) -> Result<Sql> {
    let mut all = Sql::default();
    for &[own, outer] in correlated.iter().filter(|_| !planner.placer.tables.has_own_equality) {
        let gathered = planner
            .model
            .column(outer)
            .and_then(|column| planner.done.gathered.get(&column));
        if let Some(&(fragment, at, 1..)) = gathered {
            all.push(is_among(planner.expression(own)?, fragment, at));
        }
    }
    Ok(all)
}

fn sql_of_term<'a>(planner: &Planner<'_, 'a>, term: &Term<'a>) -> Result<Sql> {
    match (term.node, &term.meaning) {
        (Some(node), _) => planner.expression(node),
        (None, meaning) => {
            let name = meaning
                .as_ref()
                .and_then(|meaning| planner.model.name_of_meaning(meaning));
            Ok(name.ok_or_else(Refusal::spelling)?.into())
        }
    }
}

/// The fragment's table still has its primary key, and the final query has none.
fn loose_column(planner: &Planner<'_, '_>, id: QueryId, value: Sql, partial: &mut Partial) -> Result<String> {
    require(
        !planner.model[id].is(Trait::GroupingSets),
        "grouping sets have a column that they do not name",
    )?;
    Ok(format!("synapse.any_value({})", partial.add(value)))
}

fn star_values<'a>(
    planner: &Planner<'_, 'a>,
    id: QueryId,
    spots: &Spots<'a>,
    keys: &[usize],
    partial: &mut Partial,
) -> Result<Vec<(Meaning, String)>> {
    let mut values = Vec::new();
    let has_star = spots
        .all
        .iter()
        .any(|spot| matches!(spot, Spot::Loose(node, _) if is_star(*node)));
    require(!has_star, "a grouped query has a whole row")?;
    for output in planner.model[id].outputs.iter().filter(|output| is_star(output.node)) {
        let term = planner.model.term_of_output(output);
        let value = match spots.keys.iter().position(|key| key.id == term.id) {
            Some(key) => partial.name(keys[key]),
            None => loose_column(planner, id, sql_of_term(planner, &term)?, partial)?,
        };
        values.push((term.meaning.ok_or_else(Refusal::spelling)?, value));
    }
    Ok(values)
}

/// Takes the conjuncts out of the final query. A cell without rows gives no group, also without `GROUP BY`.
fn partial_fragment(
    planner: &mut Planner<'_, '_>,
    id: QueryId,
    meeting: &Meeting,
    narrowing: Sql,
    partial: &Partial,
) -> Result<Fragment> {
    let Partial { values, grouped, .. } = partial;
    require(!values.is_empty(), "a grouped query uses no column")?;
    let (count, from) = (values.len(), planner.behind_from(id)?);
    let mut fragment = sql![
        "SELECT ",
        Sql::join(values.iter().cloned(), ", "),
        " FROM ",
        planner.piece(from),
        " WHERE true",
        narrowing
    ];
    for node in planner.model[id].conjuncts.iter().filter_map(Conjunct::node) {
        if is_in_where(planner, id, node)?
            && planner
                .model
                .uses(node)
                .into_iter()
                .all(|used| planner.model.is_own(id, used))
        {
            fragment.push(sql![" AND ", planner.expression(node)?]);
            planner.replace(node, "true")?;
        }
    }
    if let Some(filter) = meeting.anchor.map_or(Ok(None), |anchor| planner.filter(anchor))? {
        fragment.push(Bit::Strays(format!(" AND {filter}")));
    }
    if !grouped.is_empty() {
        fragment.push(format!(
            " GROUP BY {}",
            Vec::from_iter(grouped.iter().map(usize::to_string)).join(", ")
        ));
    }
    fragment.push(" HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 0");
    Ok(Fragment::new(fragment, meeting.site, count, Strategy::Pushed))
}
