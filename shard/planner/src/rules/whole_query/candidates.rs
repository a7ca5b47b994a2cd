//! A query that locks the first rows of several cells, as a job queue does (decision 45). It must lock no other row.
//!
//! The cells name their first rows without a lock, one server chooses among these, and the cells lock those. If one has changed
//! or is taken by then, the statement begins again.

use pg_raw_parse::nodes::{LockingClause, SelectStmt};
use pg_raw_parse::raw::LockWaitPolicy;
use synapse_shard_sql::tree::covers;
use synapse_shard_sql::{literal, quoted};

use super::Sorted;
use crate::facts::Storage;
use crate::model::{QueryId, Seat};
use crate::place::{Needs, Site};
use crate::plan::{Fragment, Strategy, Work};
use crate::planner::{Planner, select_from};
use crate::refusal::{Refusal, Result};
use crate::rows::FragmentColumn;
use crate::sql::{Sql, column, sql};

/// Returns the fragment that locks. `order` sorts the rows of a fragment, and `limit` counts those of an `OFFSET` too.
pub(super) fn lock_first(
    planner: &mut Planner<'_, '_>,
    id: QueryId,
    sorted: &Sorted,
    needs: &Needs,
    [order, limit]: [Sql; 2],
) -> Result<Fragment> {
    let select = planner.model[id].select().ok_or_else(Refusal::spelling)?;
    let (places, are_free) = identity(planner, id, select, sorted.columns)?;
    let (all, width) = (sorted.columns + places.len(), places.len());
    let mut first = sorted.sql(planner, &format!(", {}", places.join(", ")));
    if !are_free.is_empty() {
        let names = Vec::from_iter((0..all).map(column)).join(", ");
        let tests = are_free.join(" AND ");
        first = sql![
            "SELECT * FROM (",
            first,
            format!(" OFFSET 0) AS synapse_part ({names}) WHERE {tests}")
        ];
    }
    let first = Fragment::new(sql![first, limit.clone()], Site::Split, all, Strategy::Pushed);
    let first = planner.add_fragment(first.doing(Work::Locks), needs)?;
    let names = |range: std::ops::Range<usize>| Vec::from_iter(range.map(column)).join(", ");
    let chosen = sql![select_from(names(sorted.columns..all) + ", true", first), order, limit];
    let chosen = Fragment::new(chosen, Site::Session, width + 1, Strategy::Pushed);
    let chosen = planner.add_fragment(chosen, &Needs::default())?;
    let mut test = sql![
        format!("({}) IN (", places.join(", ")),
        select_from(names(0..width), chosen),
        ")"
    ];
    // This lets the server go straight to the rows.
    if planner.model[id]
        .items
        .iter()
        .take(1)
        .any(|it| planner.model[*it].seat == Seat::Trunk)
    {
        let own = select_from(column(0), chosen);
        test.push(sql![
            format!(" AND {} OPERATOR(pg_catalog.=) ANY (ARRAY(", places[0]),
            own,
            "))"
        ]);
    }
    let locking = sql![sorted.restricted(planner, id, ", true", test)?, sorted.lock(planner)];
    Ok(Fragment {
        as_long_as: Some(FragmentColumn {
            fragment: chosen,
            at: width,
        }),
        ..Fragment::new(locking, Site::Split, sorted.columns + 1, Strategy::Pushed)
    })
}

/// What tells a row of the query from all others, and the tests that `SKIP LOCKED` makes of these as columns behind `before`.
fn identity(
    planner: &Planner<'_, '_>,
    id: QueryId,
    select: &SelectStmt,
    before: usize,
) -> Result<(Vec<String>, Vec<String>)> {
    let (mut places, mut are_free) = (Vec::new(), Vec::new());
    for item in planner.model[id].items.iter().map(|item| &planner.model[*item]) {
        let table = item.table().filter(|it| !matches!(it.storage, Storage::View { .. }));
        let (table, name) = table.zip(item.name).filter(|_| !item.is_hidden).ok_or_else(|| {
            Refusal::new("the statement limits and locks rows of several cells, and its FROM has more than tables")
                .hint("Name only tables there, and test the others in WHERE.")
        })?;
        let clauses = select
            .locking_clause()
            .iter()
            .filter(|clause| covers(clause, item.name));
        let clauses: Vec<&LockingClause> = clauses.collect();
        // Of several clauses the strongest lock counts, and the shortest wait.
        if clauses.iter().map(|clause| clause.wait_policy).max() == Some(LockWaitPolicy::LockWaitSkip) {
            let strength = clauses.iter().map(|clause| clause.strength).max().unwrap_or_default();
            let [place, holder] = [0, 1].map(|at| column(before + places.len() + at));
            let table = literal(&table.sql());
            are_free.push(format!("synapse.is_free({table}, {holder}, {place}, {strength})"));
        }
        let name = quoted(name);
        let own = [format!("{name}.ctid"), format!("{name}.tableoid::pg_catalog.int8")];
        places.extend(match item.seat {
            Seat::Trunk => own,
            Seat::Left | Seat::Nullable => [
                format!("COALESCE({}, '(0,0)')", own[0]),
                format!("COALESCE({}, 0)", own[1]),
            ],
        });
    }
    places.push("(SELECT synapse.own_cell())".to_owned());
    Ok((places, are_free))
}
