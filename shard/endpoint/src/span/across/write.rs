//! A write that each cell runs.
//!
//! Under `READ COMMITTED` a cell takes the snapshot of a write only when that runs. So all cells begin at once, in a savepoint, and
//! the write notes its snapshot. It has the proofs of a read: [`Snapshot::agree`], and the law **in order**. Without them it is undone,
//! and runs again on rows that were gathered first.
//!
//! Such a write, and any other, takes one cell after the other. So no two of them wait for each other in a circle.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_gather::Reading;
use synapse_shard_map::{ShardSet, Snapshot};
use synapse_shard_relay::wire::{FromServer, Response, text, values};
use synapse_shard_relay::{Across, Aside, Bound, Keep, Problem, Room};
use tokio::time::Instant;

use super::snapshots::{MARK, SNAPSHOT, snapshot};
use super::spread::{Number, Spread};
use super::{Branches, messages};
use crate::deadlocks::YIELDED;
use crate::span::ask::{Asker, Failure};

const SAVE: &str = "SAVEPOINT synapse_write";
const UNDO: &str = "ROLLBACK TO synapse_write";
const RELEASE: &str = "RELEASE synapse_write";
const NOTED: &str = "SELECT * FROM synapse.noted_snapshot()";
/// A write that takes longer may be too large to gather. Only its first moment decides, so it gets more tries.
const LONG_WRITE: Duration = Duration::from_millis(200);
const TRIES_MAX: usize = 3;

/// A write that reads in its cells, and what these have shown so far.
pub(super) struct Unproven {
    pub(super) across: Across,
    pub(super) seen: Vec<[Snapshot; 2]>,
    /// Whether it notes its snapshot. If not, each cell is asked afterwards.
    pub(super) notes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tried {
    Proven,
    /// A commit has come between the snapshots of its cells.
    Overtaken,
    /// It was in a circle of waits.
    Yielded,
}

impl Unproven {
    fn holds(&self) -> bool {
        Snapshot::agree(&self.seen, ShardSet::ALL).is_ok()
    }

    /// Returns whether the cell's snapshot may show a commit that has begun after the marks.
    fn hear(&mut self, cell: CellName, answer: &Aside) -> Option<bool> {
        let mut row = values(messages(answer, FromServer::DataRow).last()?.body);
        let [before, after] = self.seen.iter_mut().find(|[it, _]| it.cell == cell)?;
        *after = snapshot(cell, row.next()??)?;
        let [shows_new, is_of_write] = [row.next(), row.next()].map(|it| it.flatten() == Some(b"t"));
        if is_of_write {
            before.digests.clone_from(&after.digests);
        }
        Some(shows_new)
    }
}

impl Branches<'_> {
    /// No row is shown before all cells have succeeded.
    pub(super) async fn write(&mut self, spread: &mut Spread) -> Result<(), Failure> {
        let mut tries = 0;
        while let Some(mut unproven) = spread.unproven.take() {
            let began = Instant::now();
            let tried = self.try_write(spread, &mut unproven).await?;
            if tried == Tried::Proven {
                return Ok(());
            }
            tries += 1;
            self.session.endpoint.metrics.snapshots_repeated.add(1);
            let across = unproven.across;
            *spread = match tried == Tried::Overtaken && tries < TRIES_MAX && began.elapsed() > LONG_WRITE {
                true => self.begin_again(across, Reading::InCells).await?,
                false => (self.begin_again(across, Reading::Gathered).await).map_err(overtaken)?,
            };
        }
        while let Some(cell) = spread.cells.pop_front() {
            self.write_in(&[cell], spread, None).await?;
        }
        Ok(())
    }

    /// Afterwards it is proven or undone.
    async fn try_write(&mut self, spread: &mut Spread, unproven: &mut Unproven) -> Result<Tried, Failure> {
        if !unproven.notes && !unproven.holds() {
            return Ok(Tried::Overtaken);
        }
        let cells = Vec::from_iter(spread.cells.drain(..));
        for &cell in &cells {
            let mut binding = self.binding(cell)?;
            binding.run_aside(&Bound::of(SAVE, &[]));
            if unproven.notes {
                binding.run_aside(&Bound::of(MARK, &[]));
            }
        }
        self.rows_of_each(&cells.iter().copied().collect()).await?;
        let tried = match self.write_at_once(&cells, spread, unproven).await {
            Ok(Tried::Proven) => return self.end_savepoints(&cells, &[RELEASE]).await.map(|()| Tried::Proven),
            Err(Failure::Refused(problem)) if [YIELDED, "40P01"].contains(&&*problem.code) => Ok(Tried::Yielded),
            tried @ (Ok(_) | Err(Failure::Refused(_))) => tried,
            Err(failure) => return Err(failure),
        };
        match self.end_savepoints(&cells, &[UNDO, RELEASE]).await {
            Err(Failure::Lost) => Err(Failure::Lost),
            ended => tried.and_then(|it| ended.map(|()| it)),
        }
    }

    async fn write_at_once(
        &mut self,
        cells: &[CellName],
        spread: &mut Spread,
        unproven: &mut Unproven,
    ) -> Result<Tried, Failure> {
        self.span.watch.yields(true);
        let look = if unproven.notes { NOTED } else { SNAPSHOT };
        let answers = self.write_in(cells, spread, Some(look)).await;
        self.span.watch.yields(false);
        let mut newer = BTreeSet::new();
        for (&cell, answer) in cells.iter().zip(&answers?) {
            newer.extend(unproven.hear(cell, answer).ok_or(Failure::Lost)?.then_some(cell));
        }
        let cells = cells.iter().copied().collect();
        let is_proven = unproven.holds() && self.prove_order(&cells, &newer).await?.is_ok();
        Ok(if is_proven { Tried::Proven } else { Tried::Overtaken })
    }

    /// Each of these cells runs `then` behind the write.
    async fn write_in(
        &mut self,
        cells: &[CellName],
        spread: &mut Spread,
        then: Option<&str>,
    ) -> Result<Vec<Aside>, Failure> {
        for &cell in cells {
            let mut binding = self.binding(cell)?;
            binding.runs_piece(&spread.verdict, true);
            binding.execute_aside(&spread.portal, None);
            then.inspect(|it| binding.run_aside(&Bound::of(it, &[])));
        }
        let keep = |cell: &CellName| (*cell, Aside::keeping(Keep::Messages(Arc::clone(&spread.waiting.1))));
        let answers = self.answers(cells.iter().map(keep)).await?;
        for answer in &answers {
            self.hear_write(spread, answer);
        }
        Ok(answers)
    }

    fn hear_write(&mut self, spread: &mut Spread, answer: &Aside) {
        for message in Response::all(&answer.messages) {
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
                return;
            }
        }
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

    async fn begin_again(&mut self, across: Across, reading: Reading) -> Result<Spread, Failure> {
        let mut run = self.plan(across, reading).await?;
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
                "could not serialize access, because another transaction has come between the cells of this write";
            let why = format!("Its rows cannot be gathered first: {}.", problem.message);
            let hint = "Run it again, for fewer rows at once, or under REPEATABLE READ.";
            Failure::Refused(Problem::new("40001", what).detail(&why).hint(hint))
        }
        Failure::Refused(_) | Failure::Lost | Failure::GivenWay | Failure::Left => failure,
    }
}
