//! Has each cell explain its pieces of a statement.

use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_gather::{CellPlans, Ending, Printed, Strays};
use synapse_shard_relay::{Keep, Results};

use super::snapshots::Places;
use super::{Branches, Run, Spread, firsts, refused};
use crate::span::ask::Failure;

impl Branches<'_> {
    pub(super) async fn explain(&mut self, run: &Run, places: &Places) -> Result<Spread, Failure> {
        let (plan, count, mut parts) = (&run.plan, run.parameters(), Vec::new());
        let runs = plan.explain.as_ref().is_some_and(|it| it.analyzes);
        let cells = match plan.ending {
            Ending::Statement if runs && (plan.is_write || plan.route.main.as_deref() == Some("a temporary table")) => {
                let what = "EXPLAIN ANALYZE would write one cell with rows of several";
                return Err(refused(what, "Explain its query, or leave out ANALYZE."));
            }
            Ending::Statement => &[places.of_rest][..],
            Ending::Rows(_) | Ending::Copy(_) | Ending::Write => &places.of_spread,
        };
        for (at, cells) in places.of_parts.iter().enumerate() {
            parts.push(
                self.plans(run, cells, |cell| plan.part(at, count, places.strays(cell)))
                    .await?,
            );
        }
        for &cell in cells.iter().filter(|_| runs) {
            self.binding(cell)?.runs_piece(
                &run.across.verdict,
                run.across.verdict.effect > synapse_shard_classify::Effect::Local,
            );
        }
        let strays = |cell| {
            if plan.ending == Ending::Statement {
                Strays::None
            } else {
                places.strays(cell)
            }
        };
        let rest = self.plans(run, cells, |cell| plan.rest(count, strays(cell))).await?;
        let row = |line: String| {
            [
                &[0, 1],
                &u32::try_from(line.len()).unwrap_or_default().to_be_bytes()[..],
                line.as_bytes(),
            ]
            .concat()
        };
        Ok(Spread::explained(
            run,
            plan.explained(&parts, &rest).into_iter().map(row).collect(),
        ))
    }

    async fn plans(
        &mut self,
        run: &Run,
        cells: &[CellName],
        text: impl Fn(CellName) -> Printed,
    ) -> Result<CellPlans, Failure> {
        let (words, mut plans) = (run.plan.explain.as_ref().map_or("", |it| &it.words), Vec::new());
        for &cell in cells {
            let mut printed = text(cell);
            printed.sql.insert_str(0, words);
            self.binding(cell)?.run_aside(&run.bound(&printed, Results::Text));
            let answer = self.answer(cell, Keep::Messages(Arc::clone(&run.room))).await?;
            plans.push((
                cell.to_string(),
                firsts(&answer)
                    .map(|it| String::from_utf8_lossy(it).into_owned())
                    .collect(),
            ));
        }
        Ok(plans)
    }
}
