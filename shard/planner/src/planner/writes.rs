//! What the rules for writes share. The final query runs where the target is, and keeps what it can join there.
//!
//! Each cell runs that query by itself. So a subquery that could give two answers is answered once, before.
//! With [`Reading::Gathered`](crate::Reading) the final query reads no table but its target.

use pg_raw_parse::Node;
use synapse_shard_sql::tree::own_nodes;

use super::Planner;
use crate::facts::{RelationFacts, Storage};
use crate::model::{ItemId, QueryId, STATEMENT, Source, Trait, subquery_location};
use crate::place::{Freedom, Meeting, Site, require_no_clock};
use crate::refusal::{Refusal, Result, require};
use crate::rules::gather_relations::gather_items;
use crate::rules::plan_query;
use crate::sql::{Bit, Sql, sql};

/// The table that a statement writes.
pub(crate) struct Target<'m, 'a> {
    pub(crate) item: ItemId,
    pub(crate) table: &'a RelationFacts,
    /// The statement's other relations.
    pub(crate) others: &'m [ItemId],
}

impl<'m, 'a> Target<'m, 'a> {
    pub(crate) fn of(planner: &Planner<'m, 'a>) -> Result<Self> {
        let (model, is_copy) = (planner.model, matches!(planner.statement, Node::CopyStmt(_)));
        require(!is_copy, "COPY needs several cells, and its query writes")?;
        let (&item, others) = model[STATEMENT].items.split_first().ok_or_else(Refusal::spelling)?;
        let table = model[item].table().ok_or_else(Refusal::spelling)?;
        Ok(Target { item, table, others })
    }

    pub(crate) fn is_sharded(&self) -> bool {
        matches!(self.table.storage, Storage::Sharded { .. })
    }

    /// Where the write of a sharded target runs: in each cell, beside its rows.
    pub(crate) fn meeting(&self, planner: &Planner<'_, '_>) -> Result<Meeting> {
        let mut meeting = Meeting {
            site: Site::Split,
            ..Meeting::default()
        };
        planner
            .placer
            .add_colocated(self.item, planner.placer.item(self.item)?, &mut meeting);
        Ok(meeting)
    }

    /// Whether a fragment has to find the rows that the write may change.
    pub(crate) fn keeps_to_found_rows(&self, planner: &Planner<'_, '_>) -> bool {
        let is_shared =
            self.is_sharded() || !self.table.is_temporary() && !matches!(self.table.storage, Storage::Catalog);
        planner.gathers() && is_shared && !matches!(planner.model[STATEMENT].node, Node::InsertStmt(_))
    }
}

/// Which rows a statement changes. `None` for a read or an `INSERT`.
pub(crate) fn condition(write: Node<'_>) -> Option<Node<'_>> {
    match write {
        Node::UpdateStmt(update) => Some(update.where_clause()),
        Node::DeleteStmt(delete) => Some(delete.where_clause()),
        Node::MergeStmt(merge) => Some(merge.join_condition()),
        _ => None,
    }
}

pub(crate) fn add_condition(planner: &mut Planner<'_, '_>, own: Node<'_>, more: Sql) -> Result<()> {
    match own {
        Node::None => planner
            .edits
            .wrap(planner.before_returning()?, "", sql![" WHERE ", more, " "]),
        _ => planner
            .edits
            .wrap(planner.text.expression(own)?, " (", sql![") AND ", more, " "]),
    }
    Ok(())
}

pub(crate) fn without_strays(planner: &Planner<'_, '_>, target: ItemId, site: Site) -> Result<Bit> {
    let filter = if site == Site::Split {
        planner.key_filter(target)?
    } else {
        None
    };
    Ok(Bit::Strays(
        filter.map(|filter| format!(" AND {filter}")).unwrap_or_default(),
    ))
}

/// The relations that each cell has stay. The others become fragments.
pub(crate) fn beside_target(planner: &mut Planner<'_, '_>, items: &[ItemId], meeting: &mut Meeting) -> Result<()> {
    let mut others = Vec::new();
    for &item in items.iter().filter(|item| !meeting.colocated.items.contains(item)) {
        let reads = match planner.model[item].source {
            Source::Table(_) => true,
            Source::Query(query) | Source::Cte(query) => planner.model[query].is(Trait::Reads),
            Source::Function => false,
        };
        match planner.placer.item(item) {
            Ok(placed) if placed.site == Site::Anywhere && !(reads && planner.gathers()) => {
                meeting.needs.add(placed.needs)
            }
            _ => others.push(item),
        }
    }
    let mut tried = meeting.clone();
    planner.placer.items_run(STATEMENT, &mut tried)?;
    // Otherwise `in_each_cell` sees to their subqueries.
    if !planner.gathers() {
        *meeting = tried;
    }
    for item in gather_items(planner, STATEMENT, &others)? {
        match planner.model[item].source {
            Source::Query(query) => answer_once(planner, query)?,
            Source::Cte(cte) => drop(planner.done.ctes.insert(cte)),
            Source::Table(table) => return Err(Refusal::new(format!("each cell has its own {}", table.name))),
            Source::Function => {}
        }
    }
    Ok(())
}

/// The expressions of the statement itself.
pub(crate) fn in_each_cell(planner: &mut Planner<'_, '_>, mut meeting: Meeting) -> Result<()> {
    let (model, query, mut far) = (planner.model, &planner.model[STATEMENT], Vec::new());
    let mut roots = query.expressions.clone();
    let arguments = query.items.iter().map(|item| model[*item].expression());
    roots.extend(arguments.filter(|_| planner.gathers()));
    for conjunct in &query.conjuncts {
        let (mut tried, first) = (meeting.clone(), conjunct.node().into_iter().flat_map(own_nodes));
        let is_moved = first
            .filter_map(subquery_location)
            .any(|location| planner.edits.is_replaced(location));
        match planner.placer.conjunct_runs(&conjunct.test, &mut tried, Freedom::Write) {
            _ if is_moved => {}
            Ok(()) if !conjunct.node().is_some_and(|node| reads_late(planner, node)) => meeting = tried,
            Ok(()) | Err(_) => roots.extend(conjunct.node()),
        }
    }
    for node in roots.into_iter().flat_map(own_nodes) {
        match (node, model.subquery(node)) {
            (_, Some(id)) if planner.gathers() && model[id].is(Trait::Reads) => far.push(id),
            (_, Some(id)) if planner.placer.subquery_runs(id, &mut meeting).is_err() => far.push(id),
            (Node::FuncCall(call), _) => planner.placer.call_runs(call, &mut meeting, Freedom::Write)?,
            _ => require_no_clock(node)?,
        }
    }
    planner.provide(&meeting.needs)?;
    far.into_iter()
        .try_for_each(|subquery| answer_once(planner, subquery))?;
    // A `WITH` query cannot stay for one name, and be gathered for another.
    let stay = meeting.needs.ctes;
    let twice = "a WITH query is joined on the shard key, and otherwise too";
    require(stay.is_disjoint(&planner.done.ctes), twice)?;
    planner.done.ctes.extend(&stay);
    planner.ctes(STATEMENT, |planner, cte| match stay.contains(&cte) {
        true => Ok(()),
        false => {
            let is_apart = planner.model[cte].outer_ctes.is_disjoint(&stay);
            require(is_apart, twice).and_then(|()| answer_once(planner, cte))
        }
    })
}

/// Afterwards all cells get the same answer from a subquery, or it is asked for each row.
fn answer_once(planner: &mut Planner<'_, '_>, id: QueryId) -> Result<()> {
    let query = &planner.model[id];
    if planner.done.fed.contains_key(&id) || planner.placer.can_feed(id) && planner.names_only_fixed_rows(id) {
        return planner.feed(id).map(drop);
    }
    require(
        !query.is(Trait::Unsteady) || !query.outer.is_empty(),
        "a subquery could give each cell other rows",
    )
    .map_err(|refusal| refusal.hint("Read its rows first, and send them as parameters."))?;
    plan_query(planner, id)
}

/// Whether an expression has a subquery that no cell may answer while it writes.
fn reads_late(planner: &Planner<'_, '_>, root: Node<'_>) -> bool {
    let mut subqueries = own_nodes(root).filter_map(|node| planner.model.subquery(node));
    planner.gathers() && subqueries.any(|subquery| planner.model[subquery].is(Trait::Reads))
}
