//! Gathers the rows of a statement's fragments, stage by stage. Each cell has one portal, with a row for each of its stages.

use std::collections::BTreeSet;
use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::Effect;
use synapse_shard_planner::{FragmentColumn, Gathered, Site, Strays, Work};
use synapse_shard_relay::wire::{FromServer, values};
use synapse_shard_relay::{Bound, InternalExchange, Problem, Results, Room, internal};
use synapse_shard_sql::Ids;

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::claims;
use crate::multi_cell::run::{Run, Touch, messages, note_piece, rows_of_each};
use crate::multi_cell::snapshots::Assignment;
use crate::multi_cell::{PLAN_FOR_ROWS, snapshots};
use crate::port::{Cells, Host};

/// The name of that portal.
pub(super) const FRAGMENTS: &[u8] = b"synapse_parts";
/// The name of the portal of a fragment that reads only gathered rows.
const ON_ROWS: &[u8] = b"synapse_on_rows";
const FEED: &str = "SELECT pg_catalog.set_config($1, $2, true) IS NULL";

/// A queue has one winner in each round, so this is about how many workers it can have.
const TRIES_MAX: usize = 1_000;

/// Takes the snapshots and gathers, until the statement has locked each row that it has chosen.
pub(super) async fn gather(branches: &mut Branches<'_, impl Cells>, run: &mut Run) -> Result<Assignment, Failure> {
    for _ in 0..TRIES_MAX {
        let assignment = snapshots::take(branches, run).await?;
        order_draws(branches, run, &assignment).await?;
        let Some(missed) = gather_stages(branches, run, &assignment).await? else {
            return Ok(assignment);
        };
        if run
            .plan
            .fragments
            .iter()
            .any(|it| it.work == Work::Writes && it.stage < missed)
        {
            break;
        }
        run.gathered = Gathered::default();
        run.room.clear();
    }
    let what =
        "could not serialize access, because other transactions have taken the rows that the statement has chosen";
    Err(Failure::Refused(Problem::new("40001", what).hint("Run it again.")))
}

/// The cells that will insert rows whose ids another one draws.
async fn order_draws(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    assignment: &Assignment,
) -> Result<(), Failure> {
    let borrowers = BTreeSet::from_iter(assignment.writers(&run.plan).filter(|cell| !cell.is_main()));
    for table in &run.plan.numbers {
        for &cell in &borrowers {
            let order = Bound::of(Ids::ORDER, &[table.as_bytes(), b"f"]);
            internal::run(&mut branches.turn_in(cell)?.binding, &order);
        }
        rows_of_each(branches, &borrowers).await?;
    }
    Ok(())
}

/// Returns the stage of a fragment that has not got all the rows that it was to lock.
async fn gather_stages(
    branches: &mut Branches<'_, impl Cells>,
    run: &mut Run,
    assignment: &Assignment,
) -> Result<Option<usize>, Failure> {
    let plan = Arc::clone(&run.plan);
    for stage in 0..plan
        .fragments
        .iter()
        .map(|fragment| fragment.stage + 1)
        .max()
        .unwrap_or(0)
    {
        let mut asked = Vec::new();
        for (&cell, answers) in &assignment.answers {
            let own = assignment.fragments_in(cell, &plan);
            let due = Vec::from_iter(own.iter().copied().filter(|at| plan.fragments[*at].stage == stage));
            let stages = Vec::from_iter(own.iter().map(|at| plan.fragments[*at].stage));
            let fed_from = stages
                .iter()
                .copied()
                .filter(|earlier| *earlier < stage)
                .max()
                .unwrap_or(0);
            let is_new = |column: &&FragmentColumn| (fed_from..stage).contains(&plan.fragments[column.fragment].stage);
            if !due.is_empty() {
                feed(
                    branches,
                    cell,
                    run,
                    &Vec::from_iter(answers.settings.iter().filter(is_new).copied()),
                )?;
                let rows = stages.iter().any(|later| *later > stage).then_some(1);
                internal::execute(&mut branches.turn_in(cell)?.binding, FRAGMENTS, rows);
                asked.push((cell, due));
            }
            // Statements that lock rows in one order of the cells do not wait for each other in a circle.
            if plan.locks {
                take_rows(branches, run, std::mem::take(&mut asked)).await?;
            }
        }
        take_rows(branches, run, asked).await?;
        for (at, fragment) in plan.fragments.iter().enumerate().filter(|(_, it)| it.stage == stage) {
            if fragment.work == Work::Writes {
                Box::pin(write(branches, run, assignment, at)).await?;
            } else if fragment.site == Site::Session {
                let cell = assignment.of_fragments[at][0];
                put_on_rows(branches, cell, run, at)?;
                take_rows(branches, run, vec![(cell, vec![at])]).await?;
            } else if plan.has_missed(at, &run.gathered) {
                return Ok(Some(stage));
            }
        }
    }
    Ok(None)
}

/// Runs a `WITH` query that writes, in one cell after the other.
async fn write(
    branches: &mut Branches<'_, impl Cells>,
    run: &mut Run,
    assignment: &Assignment,
    at: usize,
) -> Result<(), Failure> {
    let limit = branches.host.limits().gather_bytes;
    for &cell in &assignment.of_fragments[at] {
        let printed = run.plan.write(at, run.parameters(), assignment.strays(cell), limit);
        let mut turn = branches.turn_in(cell)?;
        for sql in claims::settings(&mut turn, &run.query.verdict) {
            internal::run(&mut turn.binding, &Bound::of(&sql, &[]));
        }
        note_piece(&mut turn, &run.query.verdict, Touch::Changes);
        internal::run(&mut turn.binding, &run.bound(&printed, Results::Text));
        take_rows(branches, run, vec![(cell, vec![at])]).await?;
    }
    claims::check(branches).await
}

/// Gives a cell these columns as settings of its transaction.
pub(super) fn feed(
    branches: &mut Branches<'_, impl Cells>,
    cell: CellName,
    run: &Run,
    columns: &[FragmentColumn],
) -> Result<(), Failure> {
    let mut turn = branches.turn_in(cell)?;
    for column in columns {
        internal::run(
            &mut turn.binding,
            &Bound::of(FEED, &[column.setting().as_bytes(), run.gathered.get(*column)]),
        );
    }
    Ok(())
}

/// Has a cell run a fragment that reads only the rows of other fragments.
fn put_on_rows(branches: &mut Branches<'_, impl Cells>, cell: CellName, run: &Run, at: usize) -> Result<(), Failure> {
    let printed = run.plan.answers(
        &[at],
        run.parameters(),
        Strays::None,
        branches.host.limits().gather_bytes,
    );
    let (mut turn, verdict) = (branches.turn_in(cell)?, &run.query.verdict);
    note_piece(&mut turn, verdict, Touch::changes_if(verdict.effect > Effect::Local));
    if run.gathered.are_many() {
        internal::run(&mut turn.binding, &Bound::of(PLAN_FOR_ROWS[0], &[]));
    }
    internal::bind(&mut turn.binding, ON_ROWS, &run.bound(&printed, Results::Text));
    if run.gathered.are_many() {
        internal::run(&mut turn.binding, &Bound::of(PLAN_FOR_ROWS[1], &[]));
    }
    internal::execute(&mut turn.binding, ON_ROWS, None);
    Ok(())
}

/// The last row of each of these cells has the arrays of these fragments.
async fn take_rows(
    branches: &mut Branches<'_, impl Cells>,
    run: &mut Run,
    asked: Vec<(CellName, Vec<usize>)>,
) -> Result<(), Failure> {
    let cells = Vec::from_iter(asked.iter().map(|(cell, _)| *cell));
    let mut answers = branches.rows_of(&cells, &run.room).await;
    if let Err(Failure::Refused(problem)) = &mut answers
        && problem.code == Room::FULL
        && problem.routine().is_empty()
    {
        let tables = run
            .plan
            .fragments
            .iter()
            .flat_map(|fragment| fragment.tables.split(", "));
        let tables = BTreeSet::from_iter(tables.filter(|name| !name.is_empty()));
        problem.message += &format!(" of {}", Vec::from_iter(tables).join(", "));
    }
    for ((_, fragments), answer) in asked.into_iter().zip(answers?) {
        add_rows(run, fragments, &answer)?;
    }
    Ok(())
}

/// The last row of this answer has the arrays of these fragments.
pub(super) fn add_rows(run: &mut Run, fragments: Vec<usize>, answer: &InternalExchange) -> Result<(), Failure> {
    let row = messages(answer, FromServer::DataRow).last().ok_or(Failure::Lost)?;
    let columns = fragments
        .into_iter()
        .flat_map(|fragment| (0..run.plan.fragments[fragment].columns).map(move |at| FragmentColumn { fragment, at }));
    for (column, array) in columns.zip(values(row.body)) {
        run.gathered.add(column, array);
    }
    Ok(())
}
