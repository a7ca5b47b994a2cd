//! The fragment of a set of relations, and what stands for them in the final query.

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use synapse_shard_cut::quoted;
use synapse_shard_cut::tree::own_nodes;

use super::ranks::rank_of;
use super::sets::Set;
use crate::model::{Column, Conjunct, ItemId, QueryId, Seat, Source, Trait, Use};
use crate::plan::{Part, Way};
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
    if let Some(it) = used
        .iter()
        .find(|it| matches!(it, Use::System(item, _) if set.members.contains(item)))
    {
        let name = planner.placer.label(it.item());
        return Err(Refusal::new(format!("a system column of {name} cannot leave its cell")));
    }
    let all = set
        .members
        .iter()
        .flat_map(|&item| (0..model[item].columns.len()).map(move |at| Column { item, at }));
    let is_whole = |item| used.contains(&Use::Row(item)) || used.contains(&Use::Unknown(item));
    let columns = Vec::from_iter(all.filter(|it| used.contains(&Use::Column(*it)) || is_whole(it.item)));
    let name = |it: Column| model.name_of(it).ok_or_else(Refusal::spelling);
    let mut values = columns.iter().map(|it| name(*it)).collect::<Result<Vec<_>>>()?;
    values.extend(columns.is_empty().then(|| "true".to_owned()));
    let mut own = sql![
        "SELECT ",
        values.join(", "),
        relations_and_conditions(planner, id, set)?
    ];
    // The server does not run the `FROM` of one group that nothing aggregates, so its errors must not be seen.
    let query = &model[id];
    if query.is(Trait::Grouped)
        && !query.is(Trait::Odd)
        && query.group.is_empty()
        && !model.aggregates.values().any(|it| *it == id)
    {
        own.push(" AND false");
    }
    for arms in &set.implied {
        let all = |arm: &Vec<Node<'a>>| {
            Ok(Sql::join(
                arm.iter()
                    .map(|it| planner.expression(*it))
                    .collect::<Result<Vec<_>>>()?,
                " AND ",
            ))
        };
        own.push(sql![
            " AND (",
            Sql::join(arms.iter().map(all).collect::<Result<Vec<_>>>()?, " OR "),
            ")"
        ]);
    }
    for (own_column, part, at) in narrowed {
        own.push(is_among(name(own_column)?.into(), part, at));
    }
    if let Some(filter) = set.meeting.anchor.map_or(Ok(None), |it| planner.key_filter(it))? {
        own.push(Bit::Strays(format!(" AND {filter}")));
    }
    let part = planner.add_part(
        Part::new(own, set.meeting.site, values.len(), Way::Gathered),
        &set.meeting.needs,
    )?;
    planner
        .done
        .gathered
        .extend(columns.iter().enumerate().map(|(at, it)| (*it, (part, at, rank))));
    for node in set.conjuncts.iter().filter_map(|at| model[id].conjuncts[*at].node()) {
        planner.edits.replace(planner.text.expression(node)?, "true");
    }
    for &member in &set.members {
        let stand_in = stand_in_for(planner, member, set, (part, &columns), used.contains(&Use::Row(member)));
        planner.edits.replace(planner.text.item(model[member].node)?, stand_in);
    }
    Ok(())
}

/// A `LEFT JOIN` names only members before it, so it may as well come after all inner joins.
fn relations_and_conditions<'a>(planner: &mut Planner<'_, 'a>, id: QueryId, set: &Set<'a>) -> Result<Sql> {
    let (model, mut from) = (planner.model, Sql::from(" FROM "));
    let is_left = |it: &ItemId| set.members.len() > 1 && model[*it].seat == Seat::Left;
    let (left, trunk): (Vec<ItemId>, Vec<ItemId>) = set.members.iter().partition(|it| is_left(it));
    let mut conjuncts = Vec::from_iter(set.conjuncts.iter().map(|at| &model[id].conjuncts[*at]));
    for (at, member) in trunk.iter().chain(&left).enumerate() {
        let join = if is_left(member) { " LEFT JOIN " } else { " CROSS JOIN " };
        from.push(sql![
            if at == 0 { "" } else { join },
            planner.piece(planner.text.item(model[*member].node)?)
        ]);
        if is_left(member) {
            let on =
                Vec::from_iter(conjuncts.extract_if(.., |it| it.seat == Seat::Left && it.restricts.contains(member)));
            from.push(sql![" ON ", all_of(planner, &on)?]);
        }
    }
    Ok(sql![from, " WHERE ", all_of(planner, &conjuncts)?])
}

fn all_of<'a>(planner: &mut Planner<'_, 'a>, conjuncts: &[&Conjunct<'a>]) -> Result<Sql> {
    let (model, mut all) = (planner.model, Sql::from("true"));
    let name = |it: Column| model.name_of(it).ok_or_else(Refusal::spelling);
    for conjunct in conjuncts {
        let Some(root) = conjunct.node() else {
            let [left, right] = model.equality(&conjunct.test).ok_or_else(Refusal::spelling)?;
            all.push(format!(" AND {} = {}", name(left)?, name(right)?));
            continue;
        };
        for node in own_nodes(root) {
            if let Some(merged) = model
                .meaning(node)
                .filter(|it| it.uses.len() > 1)
                .and_then(|it| it.exact)
            {
                planner.edits.replace(planner.text.expression(node)?, name(merged)?);
            }
        }
        all.push(sql![" AND ", planner.expression(root)?]);
    }
    Ok(all)
}

/// What the rest has in the place of a relation.
fn stand_in_for<'a>(
    planner: &Planner<'_, 'a>,
    member: ItemId,
    set: &Set<'a>,
    (part, columns): (usize, &[Column]),
    is_whole: bool,
) -> Sql {
    let item = &planner.model[member];
    let rows = format!(
        "synapse_rows_{}",
        planner.model[item.level]
            .items
            .partition_point(|it| *it < set.members[0])
    );
    let own = Vec::from_iter(columns.iter().enumerate().filter(|(_, it)| it.item == member));
    let values = Vec::from_iter(own.iter().map(|(at, _)| format!("{rows}.{}", column(*at)))).join(", ");
    let names = Vec::from_iter(own.iter().map(|(_, it)| quoted(&item.columns[it.at].0))).join(", ");
    let names = if own.is_empty() { names } else { format!(" ({names})") };
    let (alias, source) = (
        format!(" AS {}{names}", quoted(item.name.unwrap_or_default())),
        sql![Bit::Rows(part, None), " AS ", rows],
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
