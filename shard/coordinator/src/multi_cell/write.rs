//! A write that each cell runs.
//!
//! Under `READ COMMITTED` a cell takes the snapshot of a write only when that runs. So all cells begin at once, in a savepoint, and
//! the write notes its snapshot. It has the proofs of a read: [`Snapshot::agree`], and the law **in order**. Without them it is undone,
//! and runs again on rows that were gathered first.
//!
//! Such a write, and any other, takes one cell after the other. So no two of them wait for each other in a circle.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_map::{ShardSet, Snapshot};
use synapse_shard_planner::Reading;
use synapse_shard_relay::wire::{FromServer, Response, text, values};
use synapse_shard_relay::{Bound, InternalExchange, Problem, Relay, Room, internal};

use crate::branches::Branches;
use crate::branches::ask::{Failure, all_or_worst};
use crate::claims;
use crate::multi_cell::run::{Touch, messages, note_piece, rows_of_each};
use crate::multi_cell::snapshots::{MARK, SNAPSHOT, snapshot};
use crate::multi_cell::stream::{Number, Stream};
use crate::multi_cell::{Query, plans, snapshots, stages, stream};
use crate::port::{Cells, Connection, Counted, Host, Node, YIELDED};

const SAVE: &str = "SAVEPOINT synapse_write";
const UNDO: &str = "ROLLBACK TO synapse_write";
const RELEASE: &str = "RELEASE synapse_write";
const NOTED: &str = "SELECT * FROM synapse.noted_snapshot()";
/// A write that takes longer may be too large to gather. Only its first moment decides, so it gets more tries.
const LONG_WRITE: Duration = Duration::from_millis(200);
const TRIES_MAX: usize = 3;

/// A write that reads in its cells, and what these have shown so far.
pub(super) struct Unproven {
    pub(super) query: Query,
    pub(super) seen: Vec<[Snapshot; 2]>,
    /// Whether it notes its snapshot. If not, each cell is asked afterwards.
    pub(super) notes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Tried {
    Proven,
    /// A commit has come between the snapshots of its cells.
    Overtaken,
    /// The statement was in a circle of waits.
    Yielded,
}

impl Unproven {
    fn holds(&self) -> bool {
        Snapshot::agree(&self.seen, ShardSet::ALL).is_ok()
    }

    /// Returns whether the cell's snapshot may show a commit that has begun after the marks.
    fn hear(&mut self, cell: CellName, answer: &InternalExchange) -> Option<bool> {
        let mut row = values(messages(answer, FromServer::DataRow).last()?.body);
        let [before, after] = self.seen.iter_mut().find(|[before, _]| before.cell == cell)?;
        *after = snapshot(cell, row.next()??)?;
        let [shows_new, is_of_write] = [row.next(), row.next()].map(|value| value.flatten() == Some(b"t"));
        if is_of_write {
            before.digests.clone_from(&after.digests);
        }
        Some(shows_new)
    }
}

/// No row is shown before all cells have succeeded.
pub(super) async fn write(branches: &mut Branches<'_, impl Cells>, stream: &mut Stream) -> Result<(), Failure> {
    let mut claiming = BTreeSet::new();
    for cell in stream.cells.clone() {
        for sql in claims::settings(&mut branches.turn_in(cell)?, &stream.verdict) {
            branches.put(cell, &Bound::of(&sql, &[]))?;
            claiming.insert(cell);
        }
    }
    // Its command tag must not count as that of the write.
    rows_of_each(branches, &claiming).await?;
    let mut tries = 0;
    while let Some(mut unproven) = stream.unproven.take() {
        let began = branches.host.now();
        let tried = try_write(branches, stream, &mut unproven).await?;
        if tried == Tried::Proven {
            return Ok(());
        }
        tries += 1;
        branches.host.count(Counted::SnapshotRetry);
        let query = unproven.query;
        *stream = match tried == Tried::Overtaken && tries < TRIES_MAX && branches.host.now() - began > LONG_WRITE {
            true => begin_again(branches, query, Reading::InCells).await?,
            false => (begin_again(branches, query, Reading::Gathered).await).map_err(overtaken)?,
        };
    }
    while let Some(cell) = stream.cells.pop_front() {
        write_in(branches, &[cell], stream, None).await?;
    }
    Ok(())
}

/// Afterwards it is proven or undone.
async fn try_write(
    branches: &mut Branches<'_, impl Cells>,
    stream: &mut Stream,
    unproven: &mut Unproven,
) -> Result<Tried, Failure> {
    if !unproven.notes && !unproven.holds() {
        return Ok(Tried::Overtaken);
    }
    let cells = Vec::from_iter(stream.cells.drain(..));
    for &cell in &cells {
        let mut turn = branches.turn_in(cell)?;
        internal::run(&mut turn.binding, &Bound::of(SAVE, &[]));
        if unproven.notes {
            internal::run(&mut turn.binding, &Bound::of(MARK, &[]));
        }
    }
    rows_of_each(branches, &cells.iter().copied().collect()).await?;
    let tried = match write_at_once(branches, &cells, stream, unproven).await {
        Ok(Tried::Proven) => {
            return end_savepoints(branches, &cells, &[RELEASE])
                .await
                .map(|()| Tried::Proven);
        }
        Err(Failure::Refused(problem)) if [YIELDED, "40P01"].contains(&&*problem.code) => Ok(Tried::Yielded),
        tried @ (Ok(_) | Err(Failure::Refused(_))) => tried,
        Err(failure) => return Err(failure),
    };
    match end_savepoints(branches, &cells, &[UNDO, RELEASE]).await {
        Err(Failure::Lost) => Err(Failure::Lost),
        ended => tried.and_then(|tried| ended.map(|()| tried)),
    }
}

async fn write_at_once(
    branches: &mut Branches<'_, impl Cells>,
    cells: &[CellName],
    stream: &mut Stream,
    unproven: &mut Unproven,
) -> Result<Tried, Failure> {
    branches.host.yields(true);
    let look = if unproven.notes { NOTED } else { SNAPSHOT };
    let answers = write_in(branches, cells, stream, Some(look)).await;
    branches.host.yields(false);
    let mut newer = BTreeSet::new();
    for (&cell, answer) in cells.iter().zip(&answers?) {
        newer.extend(unproven.hear(cell, answer).ok_or(Failure::Lost)?.then_some(cell));
    }
    let cells = cells.iter().copied().collect();
    let is_proven = unproven.holds() && snapshots::prove_order(branches, &cells, &newer).await?.is_ok();
    Ok(if is_proven { Tried::Proven } else { Tried::Overtaken })
}

/// Each of these cells runs `then` behind the write.
async fn write_in(
    branches: &mut Branches<'_, impl Cells>,
    cells: &[CellName],
    stream: &mut Stream,
    then: Option<&str>,
) -> Result<Vec<InternalExchange>, Failure> {
    for &cell in cells {
        let mut turn = branches.turn_in(cell)?;
        note_piece(&mut turn, &stream.verdict, Touch::Changes);
        internal::execute(&mut turn.binding, &stream.portal, None);
        if let Some(sql) = then {
            internal::run(&mut turn.binding, &Bound::of(sql, &[]));
        }
    }
    let answers = branches.rows_of(cells, &stream.waiting.1).await?;
    for answer in &answers {
        hear_write(branches.relay(), stream, answer);
    }
    Ok(answers)
}

fn hear_write(relay: &mut Relay, stream: &mut Stream, answer: &InternalExchange) {
    for message in Response::all(&answer.messages) {
        if message.tag == FromServer::RowDescription {
            relay.hear_columns(message);
        } else if message.tag == FromServer::DataRow {
            stream.waiting.0.push_back(relay.translated(message));
        } else if message.tag == FromServer::CommandComplete {
            String::from_utf8_lossy(text(message.body).0)
                .trim_end_matches(|letter: char| letter.is_ascii_digit())
                .clone_into(&mut stream.verb);
            stream.number = match stream.number {
                _ if !stream.waiting.0.is_empty() => Number::OfRows,
                Number::Is(before) => Number::Is(before + message.count()),
                Number::OfRows | Number::None => Number::Is(message.count()),
            };
            return;
        }
    }
}

/// Puts rows in the order of their last values, and takes these away. `None` if one is no number.
pub(super) fn sort_by_places(rows: &mut VecDeque<Vec<u8>>) -> Option<()> {
    let placed = |mut row: Vec<u8>| {
        let (others, digits) = values(&row).enumerate().last()?;
        let (length, place) = (digits?.len(), str::from_utf8(digits?).ok()?.parse::<u64>().ok()?);
        row.truncate(row.len() - 4 - length);
        row[..2].copy_from_slice(&u16::try_from(others).ok()?.to_be_bytes());
        Some((place, row))
    };
    let mut all = rows.drain(..).map(placed).collect::<Option<Vec<_>>>()?;
    all.sort_by_key(|(place, _)| *place);
    rows.extend(all.into_iter().map(|(_, row)| row));
    Some(())
}

/// Nothing cancels these. After an error they let the transaction fail at the client's own savepoint, which frees its locks.
async fn end_savepoints(
    branches: &mut Branches<'_, impl Cells>,
    cells: &[CellName],
    statements: &[&str],
) -> Result<(), Failure> {
    for &cell in cells {
        let mut turn = branches.turn_in(cell)?;
        for sql in statements {
            internal::run(&mut turn.binding, &Bound::of(sql, &[]));
        }
    }
    let (asker, mut asked) = (branches.asker(), Vec::new());
    for branch in branches.connections.all_mut() {
        if cells.contains(&branch.node().cell()) {
            asked.push(asker.ask(branch, &[""]));
        }
    }
    let answers = join_all(asked).await;
    asker.finish(branches.relay());
    all_or_worst(answers).map(drop)
}

async fn begin_again(
    branches: &mut Branches<'_, impl Cells>,
    query: Query,
    reading: Reading,
) -> Result<Stream, Failure> {
    let mut run = plans::plan(branches, query, reading).await?;
    let assignment = stages::gather(branches, &mut run).await?;
    stream::open(branches, &run, &assignment).await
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
        Failure::Refused(_) | Failure::Lost | Failure::ReleasedForRetry | Failure::Left => failure,
    }
}
