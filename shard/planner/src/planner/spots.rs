//! Where a grouped query uses its relations, once its rows are grouped.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::ResTarget;
use synapse_shard_sql::quoted;
use synapse_shard_sql::tree::{is_star, offset, subnodes};

use super::Planner;
use crate::model::{Meaning, QueryId, Term, Use};
use crate::refusal::{Refusal, Result, require};
use crate::resolve::output_name;
use crate::sql::{Sql, sql};

#[derive(Clone)]
pub(crate) enum Spot<'a> {
    Aggregate(Node<'a>),
    /// An expression of `GROUP BY`, by its number.
    Key(Node<'a>, usize),
    /// A column that the primary key of its table determines.
    Loose(Node<'a>, Meaning),
}

#[derive(Default)]
pub(crate) struct Spots<'a> {
    /// The expressions of `GROUP BY` that use a relation.
    pub(crate) keys: Vec<Term<'a>>,
    pub(crate) all: Vec<Spot<'a>>,
    /// The targets without an alias that have one. Their names may come from it.
    unnamed: Vec<&'a ResTarget>,
    /// The query's own `*`.
    pub(crate) stars: Vec<Node<'a>>,
}

pub(crate) fn spots_of<'a>(planner: &Planner<'_, 'a>, id: QueryId) -> Result<Spots<'a>> {
    let (model, mut spots) = (planner.model, Spots::default());
    let select = model[id].select().ok_or_else(Refusal::spelling)?;
    for term in model[id].group.iter().map(|node| model.entry(id, *node)) {
        let of_star = term.meaning.iter().flat_map(|meaning| meaning.uses.clone());
        let mut uses = term.node.into_iter().flat_map(|node| model.uses(node)).chain(of_star);
        if uses.any(|used| planner.model.is_own(id, used)) && spots.keys.iter().all(|key| key.id != term.id) {
            spots.keys.push(term);
        }
    }
    for target in select.target_list() {
        match target.val() {
            star @ Node::ColumnRef(_) if is_star(star) => spots.stars.push(star),
            _ => find_spots(planner, id, Node::ResTarget(target), &mut spots)?,
        }
    }
    let sorted = select.sort_clause().iter().map(|by| by.node());
    let lists = [select.distinct_clause(), select.window_clause()].into_iter().flatten();
    for node in sorted
        .chain(lists)
        .chain([select.having_clause()])
        .chain(model[id].group.iter().copied())
    {
        find_spots(planner, id, node, &mut spots)?;
    }
    Ok(spots)
}

fn find_spots<'a>(planner: &Planner<'_, 'a>, id: QueryId, node: Node<'a>, spots: &mut Spots<'a>) -> Result<()> {
    let is_alike = |key: &Term<'_>| {
        let kind = key.node.as_ref().map(std::mem::discriminant);
        kind.map_or(matches!(node, Node::ColumnRef(_)), |key_kind| {
            key_kind == std::mem::discriminant(&node)
        })
    };
    let own_id = spots.keys.iter().any(is_alike).then(|| planner.model.term(node).id);
    let own = planner
        .model
        .meaning(node)
        .filter(|meaning| meaning.uses.iter().any(|used| planner.model.is_own(id, *used)));
    if planner.model.aggregate(node) == Some(id) {
        spots.all.push(Spot::Aggregate(node));
    } else if let Some(key) = spots.keys.iter().position(|key| Some(&key.id) == own_id.as_ref()) {
        spots.all.push(Spot::Key(node, key));
    } else if let Some(meaning) = own {
        spots.all.push(Spot::Loose(node, meaning.clone()));
    } else {
        let before = spots.all.len();
        subnodes(node)
            .into_iter()
            .try_for_each(|below| find_spots(planner, id, below, spots))?;
        if let Node::ResTarget(target) = node
            && target.name().is_none()
            && spots.all.len() > before
        {
            spots.unnamed.push(target);
        }
    }
    Ok(())
}

/// Comes after the spots have been replaced.
pub(crate) fn keep_names<'a>(planner: &mut Planner<'_, 'a>, spots: &Spots<'a>) -> Result<()> {
    for target in spots.unnamed.iter().filter(|target| !is_star(target.val())) {
        let name = output_name(planner.model, target.val()).ok_or_else(Refusal::spelling)?;
        // The target begins with its brackets, and its expression within them.
        let (start, own) = (offset(target.location), planner.text.expression(target.val())?);
        let last = planner
            .text
            .pieces_at(start)
            .find(|piece| piece.end >= own.end)
            .ok_or_else(Refusal::spelling)?;
        planner
            .edits
            .wrap(start..last.end, "", format!(" AS {} ", quoted(&name)));
    }
    Ok(())
}

/// Spells out a `*` of a query, with what `value` gives for each column.
pub(crate) fn spell_star<'a>(
    planner: &mut Planner<'_, 'a>,
    id: QueryId,
    star: Node<'a>,
    value: impl Fn(&Meaning) -> Result<Sql>,
) -> Result<()> {
    let mut all = Vec::new();
    for output in planner.model[id]
        .outputs
        .iter()
        .filter(|output| is_same_name(output.node, star))
    {
        let meaning = output.meaning.as_ref().ok_or_else(Refusal::spelling)?;
        all.push(sql![value(meaning)?, " AS ", quoted(&output.name)]);
    }
    let is_known = planner
        .model
        .uses(star)
        .iter()
        .all(|used| matches!(used, Use::Column(_)));
    require(is_known && !all.is_empty(), "only the server knows the columns of a *")?;
    planner.replace(star, Sql::join(all, ", "))?;
    Ok(())
}

fn is_same_name(one: Node<'_>, other: Node<'_>) -> bool {
    matches!((one, other), (Node::ColumnRef(one), Node::ColumnRef(other)) if std::ptr::eq(one, other))
}
