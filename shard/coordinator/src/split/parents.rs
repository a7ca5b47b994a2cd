//! The new rows of a child go to the cells of their parents (decision 42). A row whose parent no cell has stays in the cell in use, whose
//! foreign key then has its say.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::CellName;
use synapse_shard_map::Shard;
use synapse_shard_relay::{Bound, Keep, Problem, Row, Sent};
use synapse_shard_sql::{Child, RowSource, literal};

use super::{SplitStep, Splitting, cannot_divide};
use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::coordinator::Task;
use crate::decide::values_of;
use crate::departures::elements;
use crate::dispatcher::Turn;
use crate::distributed::sync::Begin;
use crate::others::{self, Stop, kept};
use crate::port::Cells;

const SUMS: &str = "SELECT * FROM synapse.take_sums()";

impl Splitting {
    /// The value of each row's foreign key as SQL, or `None` where a server has to compute it.
    pub(super) fn read_parents(&self, turn: &Turn<'_>, child: &Child) -> Option<Vec<Option<String>>> {
        let given = values_of(turn.binding.relay, &self.arguments(&self.sql));
        let read = |keys| {
            let texts = given.texts_in_order(self.route(), keys)?.into_iter();
            Some(Vec::from_iter(
                texts.map(|text| text.map_or("NULL".to_owned(), |text| literal(&text))),
            ))
        };
        Some(match &self.split().source {
            RowSource::Values(rows) => Vec::from_iter(rows.iter().map(|key| read(key.as_slice())?.pop())),
            RowSource::Arrays | RowSource::Listed(_) | RowSource::Copy => {
                read(&child.keys)?.into_iter().map(Some).collect()
            }
        })
    }

    /// Has the cells say which shards the parents have.
    pub(super) fn seek_parents(&mut self, turn: &mut Turn<'_>) -> Sent {
        self.step = SplitStep::Placed;
        if self.split().child.is_none() {
            return Ok(());
        }
        for (parent, (shard, computed)) in self.parents.iter_mut().zip(&mut self.keys) {
            *shard = None;
            if let Some(computed) = computed {
                let Ok(computed) = str::from_utf8(computed) else {
                    return turn.binding.refuse_statement(cannot_divide());
                };
                *parent = Some(computed.to_owned());
            }
        }
        Err(turn.pause(Task::Parents))
    }

    /// The different parents of these rows.
    pub(super) fn parents_of(&self, rows: impl Iterator<Item = usize>) -> Vec<&str> {
        Vec::from_iter(BTreeSet::from_iter(
            rows.filter_map(|row| self.parents.get(row)?.as_deref()),
        ))
    }

    fn missing_parents(&self) -> Vec<&str> {
        self.parents_of((0..self.keys.len()).filter(|row| self.keys[*row].0.is_none()))
    }

    /// Takes the answers to a query for the parents that were missing.
    fn hear_parents<'r>(&mut self, rows: impl Iterator<Item = &'r Row>) {
        let (asked, mut found) = (self.missing_parents(), BTreeMap::new());
        for shards in rows.filter_map(|row| row.first()?.as_deref()) {
            let shards = asked.iter().zip(elements(shards));
            found.extend(shards.filter_map(|(parent, shard)| Some(((*parent).to_owned(), Shard(shard.parse().ok()?)))));
        }
        for (parent, (shard, _)) in self.parents.iter().zip(&mut self.keys) {
            *shard = shard.or_else(|| found.get(parent.as_ref()?).copied());
        }
    }
}

/// [`Task::Parents`].
pub(crate) async fn run(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    let stop = Stop::park(branches);
    let outcome = async {
        ask(branches, &[branches.connections.active_cell()].into()).await?;
        let cells = others::with_shards(branches);
        let silent = ask(branches, &cells).await?;
        if !silent.is_empty() {
            if !branches.read_first(Begin::Plain).await? {
                let what =
                    "could not serialize access, because another cell cannot be asked for the parent of a new row";
                let hint = "Run it again, or begin the transaction with a statement in that parent's cell.";
                return Err(Failure::Refused(Problem::new("40001", what).hint(hint)));
            }
            branches.join(silent.clone()).await?;
            ask(branches, &silent).await?;
        }
        Ok(())
    };
    let outcome = outcome.await;
    if let Some(problem) = stop.resume(branches, outcome)? {
        branches.turn().refuse(problem);
    }
    Ok(())
}

/// Returns the cells that have given no answer, if parents are still missing.
async fn ask(
    branches: &mut Branches<'_, impl Cells>,
    cells: &BTreeSet<CellName>,
) -> Result<BTreeSet<CellName>, Failure> {
    let query = |splitting: &Splitting| {
        let missing = Some(splitting.missing_parents()).filter(|missing| !missing.is_empty());
        splitting.split().shards_of_parents(&missing?)
    };
    let Some(sql) = branches.state().progress.splitting.as_deref().and_then(query) else {
        return Ok(BTreeSet::new());
    };
    let rows = others::ask(branches, cells, &Bound::of(&sql, &[])).await?;
    let splitting = branches.state().progress.splitting.as_mut().ok_or(Failure::Lost)?;
    splitting.hear_parents(rows.values());
    let is_silent = |cell: &&CellName| !rows.contains_key(cell) && !splitting.missing_parents().is_empty();
    Ok(cells.iter().filter(is_silent).copied().collect())
}

/// After a load whose rows each cell has picked by their parents: fails unless each row was taken once.
pub(crate) async fn compare_sums(
    branches: &mut Branches<'_, impl Cells>,
    cells: &BTreeSet<CellName>,
) -> Result<(), Failure> {
    let (mut offered, mut taken) = (BTreeSet::new(), 0);
    for &cell in cells {
        branches.put(cell, &kept(SUMS, &[]))?;
        let row = branches
            .answer(cell, Keep::Values)
            .await?
            .rows
            .pop()
            .unwrap_or_default();
        let [own, its] = [0, 1].map(|at| row.get(at)?.as_ref()?.parse::<i128>().ok());
        offered.insert(own.ok_or(Failure::Lost)?);
        taken += its.ok_or(Failure::Lost)?;
    }
    if offered.iter().all(|sum| *sum == taken) {
        return Ok(());
    }
    let what = "insert violates a foreign key constraint, because no cell has the parent of one of its rows";
    Err(Failure::Refused(
        Problem::new("23503", what).hint("Load the parents first."),
    ))
}
