//! The law **one moment**, for writes. Under `READ COMMITTED` a write has a later snapshot than its fragments, and must not see
//! that.
//!
//! A write cannot be given an earlier snapshot. So a fragment finds the keys of the rows that meet its conditions, and the write
//! keeps to these. It tests each row once more, as PostgreSQL does with a row that has changed since the snapshot (`EvalPlanQual`).
//! That fragment locks its rows, so it has the key of each row's latest version.

use pg_raw_parse::Node;
use synapse_shard_sql::tree::{conjuncts, distinct_on, has_limit, wants_unmatched_targets};
use synapse_shard_sql::{literal, quoted};

use crate::facts::{RelationFacts, Storage};
use crate::model::{Column, ItemId, STATEMENT};
use crate::place::{Needs, Site};
use crate::plan::{Fragment, Strategy};
use crate::planner::writes::{Target, add_condition, condition, without_strays};
use crate::planner::{Planner, has_node, select_from};
use crate::refusal::{Refusal, Result, require};
use crate::sql::{Sql, sql};
use crate::text::TextRange;

const ISOLATE: &str = "Run it under REPEATABLE READ.";

/// How a fragment names the latest version of a row, and how the write knows that again.
struct Identity {
    found: Vec<String>,
    lock: String,
    tested: Vec<String>,
}

pub(super) fn apply(planner: &mut Planner<'_, '_>) -> Result<bool> {
    let Some(condition) = condition(planner.model[STATEMENT].node) else {
        return Ok(false);
    };
    let target = Target::of(planner)?;
    if !target.keeps_to_found_rows(planner) {
        return Ok(false);
    }
    let (table, target) = (target.table, target.item);
    let site = match table.storage {
        Storage::Sharded { .. } => Site::Split,
        Storage::Tenant { shard } => Site::Shard(shard),
        Storage::Main | Storage::Reference | Storage::View { .. } | Storage::Catalog => Site::Main,
    };
    require_plain_target(planner, target, table)?;
    let Identity { found, lock, tested } = identity_of(planner, target, table, site).ok_or_else(|| {
        Refusal::new(format!(
            "the write reads rows of other cells, and {} has no key",
            table.name
        ))
        .hint("Add a primary key, or run it under REPEATABLE READ.")
    })?;
    let strays = without_strays(planner, target, site)?;
    let finder = sql![
        row_finder(planner, target, &found.join(", "), condition)?,
        strays.clone(),
        lock
    ];
    let mut needs = Needs::default();
    needs.tables.insert(table.name.clone());
    let fragment = planner.add_fragment(Fragment::new(finder, site, found.len(), Strategy::Gathered), &needs)?;
    let rows = select_from("*", fragment);
    let test = sql!["(", tested.join(", "), ") IN (", rows, ")", strays];
    add_condition(planner, condition, test).map(|()| true)
}

fn identity_of(planner: &Planner<'_, '_>, target: ItemId, table: &RelationFacts, site: Site) -> Option<Identity> {
    // A lock needs the right and the policies of an `UPDATE`.
    let is_update = matches!(planner.model[STATEMENT].node, Node::UpdateStmt(_));
    let may_lock = is_update || table.may_update == Some(true) && !table.has_row_security;
    let (keys, lock) = (table.key_columns(), if may_lock { " FOR NO KEY UPDATE" } else { "" });
    // The schema of 0.2.0 has no other way to lock. There the write itself locks the rows, as in that version.
    if (may_lock || table.may_update.is_none()) && !keys.is_empty() {
        let name = |at| planner.model.name_of(Column { item: target, at });
        let tested = keys.into_iter().map(name).collect::<Option<Vec<_>>>()?;
        // Two such fragments lock in one order, wherever their snapshots have the rows.
        let lock = format!(" ORDER BY {}{lock}", tested.join(", "));
        return Some(Identity {
            found: tested.clone(),
            lock,
            tested,
        });
    }
    // A locked row stays in its place.
    let alias = quoted(
        planner.model[target]
            .name
            .filter(|_| !matches!(table.storage, Storage::View { .. }))?,
    );
    let mut tested = vec![format!("{alias}.ctid"), format!("{alias}.tableoid")];
    tested.extend((site == Site::Split).then(|| "(SELECT synapse.own_cell())".to_owned()));
    let mut found = tested.clone();
    if !may_lock {
        let table = literal(&table.sql());
        found[0] = format!("synapse.lock_row({table}, {alias}.tableoid, {alias}.ctid)");
    }
    Some(Identity {
        found,
        lock: lock.to_owned(),
        tested,
    })
}

fn require_plain_target(planner: &Planner<'_, '_>, target: ItemId, table: &RelationFacts) -> Result<()> {
    let query = &planner.model[STATEMENT];
    // A row that has come since would be one without a source.
    let is_by_source = matches!(query.node, Node::MergeStmt(merge) if wants_unmatched_targets(merge));
    let what = "the MERGE reads rows of other cells, and has WHEN NOT MATCHED BY SOURCE";
    require(!is_by_source, what).map_err(|refusal| refusal.hint(ISOLATE))?;
    // The policies for SELECT count only for a write that reads a column.
    let mut uses = query.all_expressions().flat_map(|node| planner.model.uses(node));
    let what = format!(
        "the write reads rows of other cells, and no column of {}, which has row security",
        table.name
    );
    require(!table.has_row_security || uses.any(|used| used.item() == target), &what)
        .map_err(|refusal| refusal.hint(ISOLATE))
}

/// The query for these columns of the rows that a write is about. It leaves out what could give two answers.
fn row_finder(planner: &Planner<'_, '_>, target: ItemId, keys: &str, condition: Node<'_>) -> Result<Sql> {
    let (whole, span) = (planner.text.whole(), planner.text.item(planner.model[target].node)?);
    let with = match planner.model[STATEMENT].ctes.last() {
        Some(last) => planner.piece(whole.start..planner.definition(*last)?.end),
        None => Sql::default(),
    };
    let (mut own, mut joined) = (Sql::default(), Sql::default());
    for node in conjuncts(condition) {
        let conjunct = sql![" AND ", planner.expression(node)?];
        let is_own = planner.model.uses(node).iter().all(|used| used.item() == target);
        if is_steady(planner, &sql!["SELECT true", conjunct.clone()])? {
            if is_own { &mut own } else { &mut joined }.push(conjunct);
        }
    }
    if joined != Sql::default() {
        let from = sql!["SELECT FROM ", planner.piece(sources(planner, &span)?)];
        if is_steady(planner, &from)? {
            own.push(sql![" AND EXISTS (", from, " WHERE true", joined, ")"]);
        }
    }
    let is_steady = is_steady(planner, &sql![with.clone(), " SELECT"])?;
    let what = "the write reads rows of other cells, and a WITH query could give two answers";
    require(is_steady, what).map_err(|refusal| refusal.hint(ISOLATE))?;
    Ok(sql![
        with,
        format!(" SELECT {keys} FROM "),
        planner.piece(span),
        " WHERE true",
        own
    ])
}

/// What stands behind `FROM` or `USING`.
fn sources(planner: &Planner<'_, '_>, target: &TextRange) -> Result<TextRange> {
    let query = &planner.model[STATEMENT];
    if let Node::MergeStmt(merge) = query.node {
        return planner.text.item(merge.source_relation());
    }
    let from = planner.behind_from(STATEMENT)?;
    match query.node {
        Node::DeleteStmt(_) => {
            let using = planner
                .text
                .pieces_at(target.end)
                .next()
                .ok_or_else(Refusal::spelling)?;
            Ok(using.end..from.end)
        }
        _ => Ok(from),
    }
}

fn is_steady(planner: &Planner<'_, '_>, statement: &Sql) -> Result<bool> {
    let may_differ = |node: Node<'_>| match node {
        Node::FuncCall(call) => planner.is_volatile(call) || call.over().is_some(),
        Node::SelectStmt(select) => has_limit(select) || distinct_on(select).next().is_some(),
        _ => false,
    };
    has_node(statement, may_differ).map(|differs| !differs)
}
