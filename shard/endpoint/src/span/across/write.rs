//! A write that each cell runs. One cell comes after the other, so that two such writes do not wait for each other in a circle.
//!
//! Under `READ COMMITTED` a cell takes the snapshot of a write only when that runs. So each is asked before and after, and
//! [`Snapshot::agree`] is the proof. Without it the write is undone, and runs again on rows that were gathered first.

use std::sync::Arc;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_gather::Reading;
use synapse_shard_map::{ShardSet, Snapshot};
use synapse_shard_relay::wire::{FromServer, Response, text};
use synapse_shard_relay::{Across, Bound, Keep, Problem, Room};

use super::snapshots::{SNAPSHOT, snapshot};
use super::spread::{Number, Spread};
use super::{Branches, firsts};
use crate::span::ask::{Asker, Failure};

const SAVE: &str = "SAVEPOINT synapse_write";
const UNDO: &str = "ROLLBACK TO synapse_write";
const RELEASE: &str = "RELEASE synapse_write";

/// A write that reads in its cells, and what these have shown so far.
pub(super) struct Unproven {
    pub(super) across: Across,
    pub(super) seen: Vec<[Snapshot; 2]>,
}

impl Unproven {
    fn holds(&self) -> bool {
        Snapshot::agree(&self.seen, ShardSet::ALL).is_ok()
    }
}

impl Branches<'_> {
    /// No row is shown before all cells have succeeded.
    pub(super) async fn write(&mut self, spread: &mut Spread) -> Result<(), Failure> {
        if let Some(mut unproven) = spread.unproven.take() {
            let mut begun = Vec::new();
            let tried = self.try_write(spread, &mut unproven, &mut begun).await;
            let ended = match tried {
                Ok(()) if unproven.holds() => return self.end_savepoints(&begun, &[RELEASE]).await,
                Ok(()) | Err(Failure::Refused(_)) => self.end_savepoints(&begun, &[UNDO, RELEASE]).await,
                Err(failure) => return Err(failure),
            };
            if matches!(ended, Err(Failure::Lost)) {
                return ended;
            }
            tried.and(ended)?;
            self.session.endpoint.metrics.snapshots_repeated.add(1);
            *spread = self.gather_first(unproven.across).await.map_err(overtaken)?;
        }
        while let Some(cell) = spread.cells.pop_front() {
            self.write_in(cell, spread, None).await?;
        }
        Ok(())
    }

    /// Stops at the first cell that has seen another commit than the others.
    async fn try_write(
        &mut self,
        spread: &mut Spread,
        unproven: &mut Unproven,
        begun: &mut Vec<CellName>,
    ) -> Result<(), Failure> {
        while unproven.holds()
            && let Some(cell) = spread.cells.pop_front()
        {
            begun.push(cell);
            let seen = unproven.seen.iter_mut().find(|[it, _]| it.cell == cell);
            let [_, after] = seen.ok_or(Failure::Lost)?;
            self.write_in(cell, spread, Some(after)).await?;
        }
        Ok(())
    }

    /// With `after` it can be undone, and the cell says what it shows then.
    async fn write_in(
        &mut self,
        cell: CellName,
        spread: &mut Spread,
        after: Option<&mut Snapshot>,
    ) -> Result<(), Failure> {
        let [save, look] = [SAVE, SNAPSHOT].map(|sql| after.is_some().then(|| Bound::of(sql, &[])));
        let mut binding = self.binding(cell)?;
        binding.runs_piece(&spread.verdict, true);
        save.inspect(|it| binding.run_aside(it));
        binding.execute_aside(&spread.portal, None);
        look.inspect(|it| binding.run_aside(it));
        let answer = self.answer(cell, Keep::Messages(Arc::clone(&spread.waiting.1))).await?;
        let all = Vec::from_iter(Response::all(&answer.messages));
        let mut statements = all.split_inclusive(|it| it.tag == FromServer::CommandComplete);
        for &message in statements.nth(usize::from(after.is_some())).ok_or(Failure::Lost)? {
            if message.tag == FromServer::RowDescription {
                self.session.relay.hear_columns(message);
            } else if message.tag == FromServer::DataRow {
                spread.waiting.0.push_back(self.session.relay.translated(message));
            } else if message.tag == FromServer::CommandComplete {
                String::from_utf8_lossy(text(message.body).0)
                    .trim_end_matches(|it: char| it.is_ascii_digit())
                    .clone_into(&mut spread.verb);
                spread.number = match spread.number {
                    _ if !spread.waiting.0.is_empty() => Number::OfRows,
                    Number::Is(before) => Number::Is(before + message.count()),
                    Number::OfRows | Number::None => Number::Is(message.count()),
                };
            }
        }
        if let Some(after) = after {
            let shown = firsts(&answer).last().and_then(|it| snapshot(cell, it));
            *after = shown.ok_or(Failure::Lost)?;
        }
        Ok(())
    }

    /// Nothing cancels these. After an error they let the transaction fail at the client's own savepoint, which frees its locks.
    async fn end_savepoints(&mut self, cells: &[CellName], statements: &[&str]) -> Result<(), Failure> {
        for &cell in cells {
            let mut binding = self.binding(cell)?;
            statements.iter().for_each(|it| binding.run_aside(&Bound::of(it, &[])));
        }
        let client = Arc::clone(&self.session.client);
        let (asker, mut asked) = (Asker::new(&client, &self.span.watch), Vec::new());
        for branch in std::iter::once(&mut *self.active).chain(&mut self.span.parked) {
            if cells.contains(&branch.node_pools.cell) {
                asked.push(asker.ask(branch, &[""]));
            }
        }
        let failures = join_all(asked).await.into_iter().filter_map(Result::err);
        let failure = failures.min_by_key(|it| matches!(it, Failure::Refused(_)));
        asker.finish(&mut self.session.relay);
        failure.map_or(Ok(()), Err)
    }

    async fn gather_first(&mut self, across: Across) -> Result<Spread, Failure> {
        let mut run = self.plan(across, Reading::Gathered).await?;
        let places = self.snapshots(&run).await?;
        self.stages(&mut run, &places).await?;
        self.spread(&run, &places).await
    }
}

/// What only the second way has against a statement is no fault of that statement.
fn overtaken(failure: Failure) -> Failure {
    match failure {
        Failure::Refused(problem) if ["0A000", "42501", Room::FULL].contains(&&*problem.code) => {
            let what =
                "could not serialize access, because a transaction in several cells has committed during this write";
            let why = format!("Its rows cannot be gathered first: {}.", problem.message);
            let hint = "Run it again, for fewer rows at once, or under REPEATABLE READ.";
            Failure::Refused(Problem::new("40001", what).detail(&why).hint(hint))
        }
        Failure::Refused(_) | Failure::Lost | Failure::GivenWay | Failure::Left => failure,
    }
}
