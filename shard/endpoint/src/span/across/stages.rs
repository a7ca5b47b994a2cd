//! Gathers the rows of a statement's parts, stage by stage. Each cell has one portal, with a row for each of its stages.

use std::collections::BTreeSet;
use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_gather::{PartColumn, Site, Strays};
use synapse_shard_relay::wire::{FromServer, values};
use synapse_shard_relay::{Aside, Bound, Keep, Results, Room};

use super::snapshots::Places;
use super::{Branches, Run, messages};
use crate::span::ask::Failure;

/// That portal.
pub(super) const PARTS: &[u8] = b"synapse_parts";
const FEED: &str = "SELECT pg_catalog.set_config($1, $2, true) IS NULL";

impl Branches<'_> {
    pub(super) async fn stages(&mut self, run: &mut Run, places: &Places) -> Result<(), Failure> {
        let plan = Arc::clone(&run.plan);
        let own = |cell: CellName| {
            let is_its = move |at: &usize| places.of_parts[*at].contains(&cell);
            (0..places.of_parts.len())
                .filter(is_its)
                .filter(|at| plan.parts[*at].site != Site::Rest)
        };
        for stage in 0..plan.parts.iter().map(|it| it.stage + 1).max().unwrap_or(0) {
            let mut asked = Vec::new();
            for (&cell, answers) in &places.answers {
                let parts = Vec::from_iter(own(cell).filter(|at| plan.parts[*at].stage == stage));
                let stages = || own(cell).map(|at| plan.parts[at].stage);
                let fed_from = stages().filter(|it| *it < stage).max().unwrap_or(0);
                let is_due = |it: &&PartColumn| (fed_from..stage).contains(&plan.parts[it.part].stage);
                if !parts.is_empty() {
                    self.feed(
                        cell,
                        run,
                        &Vec::from_iter(answers.settings.iter().filter(is_due).copied()),
                    )?;
                    self.binding(cell)?
                        .execute_aside(PARTS, stages().any(|it| it > stage).then_some(1));
                    asked.push((cell, parts));
                }
                // Statements that lock rows in one order of the cells do not wait for each other in a circle.
                if plan.locks {
                    self.gather(run, std::mem::take(&mut asked)).await?;
                }
            }
            self.gather(run, asked).await?;
            for at in
                (0..plan.parts.len()).filter(|at| plan.parts[*at].site == Site::Rest && plan.parts[*at].stage == stage)
            {
                let (cell, limit) = (places.of_parts[at][0], self.session.endpoint.gather_limit());
                let statement = run.bound(
                    &plan.answers(&[at], run.parameters(), Strays::None, limit),
                    Results::Text,
                );
                self.binding(cell)?.runs_piece(
                    &run.across.verdict,
                    run.across.verdict.effect > synapse_shard_classify::Effect::Local,
                );
                self.run_on_rows(cell, run, &statement)?;
                self.gather(run, vec![(cell, vec![at])]).await?;
            }
        }
        Ok(())
    }

    /// Gives a cell these columns as settings of its transaction.
    pub(super) fn feed(&mut self, cell: CellName, run: &Run, columns: &[PartColumn]) -> Result<(), Failure> {
        let mut binding = self.binding(cell)?;
        for column in columns {
            binding.run_aside(&Bound::of(
                FEED,
                &[column.setting().as_bytes(), run.gathered.get(*column)],
            ));
        }
        Ok(())
    }

    /// The last row of each of these cells has the arrays of these parts.
    async fn gather(&mut self, run: &mut Run, asked: Vec<(CellName, Vec<usize>)>) -> Result<(), Failure> {
        let keep = |(cell, _): &(CellName, _)| (*cell, Aside::keeping(Keep::Messages(Arc::clone(&run.room))));
        let mut answers = self.answers(asked.iter().map(keep)).await;
        if let Err(Failure::Refused(problem)) = &mut answers
            && problem.code == Room::FULL
            && problem.routine().is_empty()
        {
            let tables = run.plan.parts.iter().flat_map(|it| it.tables.split(", "));
            let tables = BTreeSet::from_iter(tables.filter(|it| !it.is_empty()));
            problem.message += &format!(" of {}", Vec::from_iter(tables).join(", "));
        }
        for ((_, parts), answer) in asked.into_iter().zip(answers?) {
            let row = messages(&answer, FromServer::DataRow).last().ok_or(Failure::Lost)?;
            let columns = parts
                .into_iter()
                .flat_map(|part| (0..run.plan.parts[part].columns).map(move |at| PartColumn { part, at }));
            columns
                .zip(values(row.body))
                .for_each(|(column, array)| run.gathered.add(column, array));
        }
        Ok(())
    }
}
