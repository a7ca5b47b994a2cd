//! The fragment of a set of relations, and what stands for them in the final query.

use std::collections::BTreeSet;

use synapse_shard_sql::quoted;
use synapse_shard_sql::tree::own_nodes;

use super::ranks::rank_of;
use super::sets::Set;
use crate::model::{Column, Conjunct, ItemId, QueryId, Seat, Source, Trait, Use};
use crate::plan::{Fragment, Strategy};
use crate::planner::{Planner, is_among};
use crate::refusal::{Refusal, Result};
use crate::sql::{Bit, Sql, column, sql};

pub(super) fn gather_set<'a>(
    planner: &mut Planner<'_, 'a>,
    id: QueryId,
    set: &Set<'a>,
    used: &BTreeSet<Use>,
) -> Result<()> {
    let (model, (rank, narrowed)) = (planner.model, rank_of(planner, id, set));
    planner.provide(&set.meeting.needs)?;
    if let Some(system) = used
        .iter()
        .find(|used| matches!(used, Use::System(item, _) if set.members.contains(item)))
    {
        let name = planner.placer.label(system.item());
        return Err(Refusal::new(format!("a system column of {name} cannot leave its cell")));
    }
    let all = set
        .members
        .iter()
        .flat_map(|&item| (0..model[item].columns.len()).map(move |at| Column { item, at }));
    let is_whole = |item| used.contains(&Use::Row(item)) || used.contains(&Use::Unknown(item));
    let columns = Vec::from_iter(all.filter(|column| used.contains(&Use::Column(*column)) || is_whole(column.item)));
    let name = |column: Column| model.name_of(column).ok_or_else(Refusal::spelling);
    let mut values = columns.iter().map(|column| name(*column)).collect::<Result<Vec<_>>>()?;
    values.extend(columns.is_empty().then(|| "true".to_owned()));
    let mut own = sql![
        "SELECT ",
        values.join(", "),
        relations_and_conditions(planner, id, set)?
    ];
    own.push(implied_conditions(planner, id, set)?);
    for (own_column, fragment, at) in narrowed {
        own.push(is_among(name(own_column)?.into(), fragment, at));
    }
    if let Some(filter) = set
        .meeting
        .anchor
        .map_or(Ok(None), |anchor| planner.key_filter(anchor))?
    {
        own.push(Bit::Strays(format!(" AND {filter}")));
    }
    let fragment = planner.add_fragment(
        Fragment::new(own, set.meeting.site, values.len(), Strategy::Gathered),
        &set.meeting.needs,
    )?;
    planner.done.gathered.extend(
        columns
            .iter()
            .enumerate()
            .map(|(at, column)| (*column, (fragment, at, rank))),
    );
    for node in set.conjuncts.iter().filter_map(|at| model[id].conjuncts[*at].node()) {
        planner.replace(node, "true")?;
    }
    for &member in &set.members {
        let is_row = used.contains(&Use::Row(member));
        let stand_in = stand_in_for(planner, member, set, (fragment, &columns), is_row);
        planner.edits.replace(planner.text.item(model[member].node)?, stand_in);
    }
    Ok(())
}

/// Further conjuncts of a fragment, which remove rows that the final query would not use.
fn implied_conditions(planner: &Planner<'_, '_>, id: QueryId, set: &Set<'_>) -> Result<Sql> {
    let (model, query, mut conditions) = (planner.model, &planner.model[id], Sql::default());
    // The server does not run the `FROM` of one group that nothing aggregates, so its errors must not be seen.
    if query.is(Trait::Grouped)
        && !query.is(Trait::Odd)
        && query.group.is_empty()
        && !model.aggregates.values().any(|query| *query == id)
    {
        conditions.push(" AND false");
    }
    for arms in &set.implied {
        let mut alternatives = Vec::new();
        for arm in arms {
            let conjuncts = arm.iter().map(|conjunct| planner.expression(*conjunct));
            alternatives.push(Sql::join(conjuncts.collect::<Result<Vec<_>>>()?, " AND "));
        }
        conditions.push(sql![" AND (", Sql::join(alternatives, " OR "), ")"]);
    }
    Ok(conditions)
}

/// A `LEFT JOIN` names only members before it, so it may as well come after all inner joins.
fn relations_and_conditions<'a>(planner: &mut Planner<'_, 'a>, id: QueryId, set: &Set<'a>) -> Result<Sql> {
    let (model, mut from) = (planner.model, Sql::from(" FROM "));
    let is_left = |member: &ItemId| set.members.len() > 1 && model[*member].seat == Seat::Left;
    let (left, trunk): (Vec<ItemId>, Vec<ItemId>) = set.members.iter().partition(|member| is_left(member));
    let mut conjuncts = Vec::from_iter(set.conjuncts.iter().map(|at| &model[id].conjuncts[*at]));
    for (at, member) in trunk.iter().chain(&left).enumerate() {
        let join = if is_left(member) { " LEFT JOIN " } else { " CROSS JOIN " };
        from.push(sql![
            if at == 0 { "" } else { join },
            planner.piece(planner.text.item(model[*member].node)?)
        ]);
        if is_left(member) {
            let on = Vec::from_iter(conjuncts.extract_if(.., |conjunct| {
                conjunct.seat == Seat::Left && conjunct.restricts.contains(member)
            }));
            from.push(sql![" ON ", all_of(planner, &on)?]);
        }
    }
    Ok(sql![from, " WHERE ", all_of(planner, &conjuncts)?])
}

fn all_of<'a>(planner: &mut Planner<'_, 'a>, conjuncts: &[&Conjunct<'a>]) -> Result<Sql> {
    let (model, mut all) = (planner.model, Sql::from("true"));
    let name = |column: Column| model.name_of(column).ok_or_else(Refusal::spelling);
    for conjunct in conjuncts {
        let Some(root) = conjunct.node() else {
            let [left, right] = model.equality(&conjunct.test).ok_or_else(Refusal::spelling)?;
            all.push(format!(" AND {} = {}", name(left)?, name(right)?));
            continue;
        };
        for node in own_nodes(root) {
            if let Some(merged) = model
                .meaning(node)
                .filter(|meaning| meaning.uses.len() > 1)
                .and_then(|meaning| meaning.exact)
            {
                planner.replace(node, name(merged)?)?;
            }
        }
        all.push(sql![" AND ", planner.expression(root)?]);
    }
    Ok(all)
}

/// What the final query has in the place of a relation.
fn stand_in_for<'a>(
    planner: &Planner<'_, 'a>,
    member: ItemId,
    set: &Set<'a>,
    (fragment, columns): (usize, &[Column]),
    is_whole: bool,
) -> Sql {
    let item = &planner.model[member];
    let rows = format!(
        "synapse_rows_{}",
        planner.model[item.level]
            .items
            .partition_point(|other| *other < set.members[0])
    );
    let own = Vec::from_iter(columns.iter().enumerate().filter(|(_, column)| column.item == member));
    let values = Vec::from_iter(own.iter().map(|(at, _)| format!("{rows}.{}", column(*at)))).join(", ");
    let names = Vec::from_iter(own.iter().map(|(_, column)| quoted(&item.columns[column.at].0))).join(", ");
    let names = if own.is_empty() { names } else { format!(" ({names})") };
    let (alias, source) = (
        format!(" AS {}{names}", quoted(item.name.unwrap_or_default())),
        sql![Bit::Rows(fragment, None), " AS ", rows],
    );
    match item.source {
        Source::Table(table) if is_whole => {
            sql![
                format!(
                    "pg_catalog.unnest(ARRAY(SELECT CAST(ROW({values}) AS {}) FROM ",
                    table.sql()
                ),
                source,
                "))",
                alias
            ]
        }
        _ if set.members.len() == 1 => sql![format!("(SELECT {values} FROM "), source, ")", alias],
        _ if member == set.members[0] => {
            sql!["(", source, format!(" CROSS JOIN LATERAL (SELECT {values}){alias})")]
        }
        _ => format!("LATERAL (SELECT {values}){alias}").into(),
    }
}
