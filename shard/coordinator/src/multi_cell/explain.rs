//! Has each cell explain its pieces of a statement.

use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_classify::Effect;
use synapse_shard_planner::{CellPlans, Ending, Printed, Strays};
use synapse_shard_relay::wire::data_row;
use synapse_shard_relay::{Keep, Results};

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::multi_cell::run::{Run, Touch, firsts, note_piece, refused};
use crate::multi_cell::snapshots::Assignment;
use crate::multi_cell::stream::Stream;
use crate::port::Cells;

pub(super) async fn explain(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    assignment: &Assignment,
) -> Result<Stream, Failure> {
    let (plan, count, mut fragments) = (&run.plan, run.parameters(), Vec::new());
    let runs = plan.explain.as_ref().is_some_and(|explain| explain.analyzes);
    let cells = match plan.ending {
        Ending::Statement if runs && (plan.is_write || plan.route.main.as_deref() == Some("a temporary table")) => {
            let what = "EXPLAIN ANALYZE would write one cell with rows of several";
            return Err(refused(what, "Explain its query, or leave out ANALYZE."));
        }
        Ending::Statement => &[assignment.of_final][..],
        Ending::Rows(_) | Ending::Copy(_) | Ending::Write => &assignment.of_stream,
    };
    for (at, cells) in assignment.of_fragments.iter().enumerate() {
        fragments.push(
            plans(branches, run, cells, |cell| {
                plan.fragment(at, count, assignment.strays(cell))
            })
            .await?,
        );
    }
    for &cell in cells.iter().filter(|_| runs) {
        let verdict = &run.query.verdict;
        note_piece(
            &mut branches.turn_in(cell)?,
            verdict,
            Touch::changes_if(verdict.effect > Effect::Local),
        );
    }
    let strays = |cell| {
        if plan.ending == Ending::Statement {
            Strays::None
        } else {
            assignment.strays(cell)
        }
    };
    let final_query = plans(branches, run, cells, |cell| plan.final_query(count, strays(cell))).await?;
    let lines = plan.explained(&fragments, &final_query).into_iter();
    Ok(Stream::explained(run, lines.map(|line| data_row(&[line])).collect()))
}

async fn plans(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    cells: &[CellName],
    text: impl Fn(CellName) -> Printed,
) -> Result<CellPlans, Failure> {
    let (words, mut plans) = (
        run.plan.explain.as_ref().map_or("", |explain| &explain.words),
        Vec::new(),
    );
    for &cell in cells {
        let mut printed = text(cell);
        printed.sql.insert_str(0, words);
        branches.put(cell, &run.bound(&printed, Results::Text))?;
        let answer = branches.answer(cell, Keep::Messages(Arc::clone(&run.room))).await?;
        plans.push((
            cell.to_string(),
            firsts(&answer)
                .map(|line| String::from_utf8_lossy(line).into_owned())
                .collect(),
        ));
    }
    Ok(plans)
}
