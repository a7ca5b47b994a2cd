//! Statements that no transaction can hold, such as `VACUUM` and `CREATE INDEX CONCURRENTLY`. Each cell runs them by itself.
//!
//! The other cells come first. So what `main` has is complete, and the client can repeat a statement that has failed.

use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_classify::{SessionEffect, Verdict};
use synapse_shard_relay::{Problem, Row, handover, one_node};
use synapse_shard_sql::Route;

use crate::branches::ask::{Failure, refusal};
use crate::branches::{Branches, turn_on};
use crate::broadcast::follow::cells_in;
use crate::coordinator::Task;
use crate::decide::Held;
use crate::dispatcher::Turn;
use crate::port::{Access, Cells, Freshness};

/// This stays set: only `CONCURRENTLY` reads it, and no client of an endpoint sends that to one cell by mistake.
const EACH_CELL: &str = "SET synapse.ddl_each_cell = on";
pub(crate) const OTHER_CELLS: &str = "SELECT pg_catalog.array_to_string(synapse.other_cells(), ' ')";
const INVALID_INDEX: &str = "SELECT CAST(indexrelid AS pg_catalog.regclass) FROM pg_catalog.pg_index \
    JOIN pg_catalog.pg_class c ON c.oid OPERATOR(pg_catalog.=) indexrelid \
    WHERE NOT indisvalid AND relkind OPERATOR(pg_catalog.=) 'i'";

/// What the other cells have to run.
#[derive(Debug)]
pub(crate) struct Maintenance {
    /// The client's, and what goes around it.
    queries: Vec<String>,
    /// Whether the client's is `REINDEX`.
    reindexes: bool,
}

/// Holds such a statement back until the other cells have run it.
pub(crate) fn begin(turn: &mut Turn<'_>, route: &Route, sql: &[u8], verdict: Option<&Verdict>) -> Result<(), Held> {
    if !route.each_cell || turn.state.progress.has_run_in_each_cell || turn.binding.backend.is_reader() {
        return Ok(());
    }
    turn.binding.drain()?;
    turn.state.progress.has_run_in_each_cell = true;
    let has = |effect| verdict.is_some_and(|verdict| verdict.session_effects.contains(&effect));
    let changes_no_rows = has(SessionEffect::Maintenance);
    match str::from_utf8(sql) {
        Ok(sql) if route.is_lone && turn.exchange().is_outside_transaction() => {
            let setting = changes_no_rows.then(|| "SET synchronous_commit = local".to_owned());
            let look = |more| has(SessionEffect::MarksIndex).then(|| one_node::follow_roles("", more));
            let queries = [setting, look(true), Some(sql.to_owned()), look(false)];
            let queries = queries.into_iter().flatten().collect();
            Err(turn
                .pause(Task::EachCell(Maintenance {
                    queries,
                    reindexes: route.reindexes,
                }))
                .into())
        }
        _ if changes_no_rows || !route.is_lone => {
            let warning = Problem::new(
                "01000",
                "VACUUM, ANALYZE, CLUSTER and REINDEX run only in cell main here",
            );
            turn.binding
                .relay
                .warn(&warning.hint("Send each alone, outside of a transaction, to reach all cells."));
            Ok(())
        }
        _ => Ok(()),
    }
}

/// [`Task::EachCell`]: one cell after the other, up to the first error.
pub(crate) async fn run(branches: &mut Branches<'_, impl Cells>, work: &Maintenance) -> Result<(), Failure> {
    branches.end_clients_exchange().await?;
    let rows = branches.ask(&format!("{EACH_CELL}; {OTHER_CELLS}")).await?;
    for cell in cells_in(rows.first().and_then(|row| row.first())) {
        if let Some(problem) = refusal(
            run_in(branches, cell, work)
                .await
                .map_err(|failure| failure.in_cell(cell)),
        )? {
            branches.turn().refuse(problem);
            break;
        }
    }
    Ok(())
}

/// The connection is closed afterwards. What an earlier attempt has done is no error, and `main` says what does not exist.
async fn run_in(branches: &mut Branches<'_, impl Cells>, cell: CellName, work: &Maintenance) -> Result<(), Failure> {
    let borrowed = branches
        .cells
        .borrow(cell, Access::Write, Freshness::Usual, Duration::ZERO)
        .await;
    let mut connection = borrowed.map_err(Failure::Refused)?;
    let handover = handover::lend(&mut turn_on(branches.cells, &mut connection).binding).ok_or(Failure::Lost)?;
    let asker = branches.asker();
    let outcome = async {
        asker
            .ask(&mut connection, &[&format!("{handover}; {EACH_CELL}")])
            .await?;
        if work.reindexes {
            require_no_leftover(cell, &asker.ask(&mut connection, &[INVALID_INDEX]).await?)?;
        }
        let queries = Vec::from_iter(work.queries.iter().map(String::as_str));
        match asker.ask_or_cancel(&mut connection, &queries).await {
            Err(Failure::Refused(problem)) => match &*problem.code {
                "42704" | "42P01" => Ok(()),
                "42P07" if asker.ask(&mut connection, &[INVALID_INDEX]).await?.is_empty() => Ok(()),
                _ => Err(Failure::Refused(problem)),
            },
            outcome => outcome.map(drop),
        }
    };
    let outcome = outcome.await;
    asker.finish(branches.relay());
    outcome
}

/// A build that has failed in a cell has never come to `main`. `REINDEX` would make its index hold for some of the rows.
fn require_no_leftover(cell: CellName, invalid: &[Row]) -> Result<(), Failure> {
    let Some(Some(index)) = invalid.first().and_then(|row| row.first()) else {
        return Ok(());
    };
    let what = format!("cell {cell} has the invalid index {index}, which other cells may lack");
    let hint =
        format!("Wait if it is still being built. Otherwise run DROP INDEX IF EXISTS {index}, and create it again.");
    Err(Failure::Refused(Problem::new("55000", what).hint(&hint)))
}
