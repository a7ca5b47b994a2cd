//! `COPY FROM` runs in all cells at once. Each gets all the data, and its `WHERE` keeps its own rows.
//!
//! So the servers read the formats, and an error names the client's line. The relay passes the data to the branch in use, and the
//! coordinator gives the others the same messages. If the data lacks ids, they get the rows from a [`spool`] instead.

pub(crate) mod spool;

use futures_util::future::join_all;
use synapse_engine_identity::CellName;
use synapse_shard_map::ShardSet;
use synapse_shard_relay::wire::{FromClient, FromServer, Request, Response, put};
use synapse_shard_relay::{Flow, InternalExchange, Problem, Sent, Stalled};
use synapse_shard_sql::Spool;

use crate::answers::{WRONG_CELL, refused_row};
use crate::branches::Branches;
use crate::branches::ask::{Cancel, Failure, Until, all_or_worst, refusal};
use crate::coordinator::Task;
use crate::dispatcher::{Dispatcher, Turn};
use crate::distributed::sync;
use crate::port::{Cells, Connection};
use crate::split::{Splitting, by_cells, cannot_divide, cell_of, ids};
use crate::{claims, defaults};
use spool::Readers;

/// The other branches get the data in pieces of this size.
const PIECE_BYTES: usize = 128 << 10;

/// The `COPY` of the present exchange.
#[derive(Debug, Default)]
pub(crate) struct Copying {
    /// The text for the branch in use.
    own: Vec<u8>,
    /// What each branch takes.
    shards: Vec<(CellName, ShardSet)>,
    /// The messages that the other branches lack.
    messages: Vec<u8>,
    /// Whether the last message is among them, or has gone.
    has_ended: bool,
    /// How many rows the branches have taken that have ended.
    rows: u64,
    is_query: bool,
    /// If the other branches begin when `main` has ended.
    readers: Option<Readers>,
}

impl Copying {
    fn tag(&self) -> Vec<u8> {
        format!("COPY {}\0", self.rows).into_bytes()
    }

    pub(crate) fn shards_of(&self, cell: CellName) -> Option<ShardSet> {
        self.shards
            .iter()
            .find(|(taker, _)| *taker == cell)
            .map(|(_, shards)| *shards)
    }
}

/// What the cells run for a `COPY`.
struct Texts {
    /// For the branch in use.
    own: Vec<u8>,
    /// The other branches run these before it begins.
    others: Vec<(CellName, String)>,
    readers: Option<Readers>,
}

impl Texts {
    /// The branch in use is the first of `takers`. It also takes the rows that have no shard.
    fn of(
        splitting: &Splitting,
        takers: &[(CellName, ShardSet)],
        spool: Option<&Spool>,
        clock: CellName,
    ) -> Option<Self> {
        let (split, sql) = (splitting.split(), &splitting.sql);
        let own = split.filtered(sql, &(ShardSet::ALL - takers[0].1).bits(), true)?;
        let filtered =
            |(cell, shards): &(CellName, ShardSet)| Some((*cell, split.filtered(sql, &shards.bits(), false)?));
        let others = takers[1..].iter().map(filtered).collect::<Option<Vec<_>>>()?;
        let Some(spool) = spool else {
            let (others, readers) = (others.into_iter().map(as_text).collect::<Option<_>>()?, None);
            return Some(Texts { own, others, readers });
        };
        let before = Vec::from_iter(others.iter().map(|(cell, _)| (*cell, Spool::expect(split))));
        let (own, readers) = Readers::of((split, spool), own, others, clock)?;
        Some(Texts {
            own,
            others: before,
            readers: Some(readers),
        })
    }
}

fn as_text((cell, sql): (CellName, Vec<u8>)) -> Option<(CellName, String)> {
    Some((cell, String::from_utf8(sql).ok()?))
}

/// Begins the `COPY` of the branch in use, once the others have begun theirs.
pub(super) fn step(turn: &mut Turn<'_>, splitting: &mut Splitting) -> Sent {
    let Some(copying) = &mut turn.state.progress.copying else {
        splitting.verdict = defaults::learn(turn, &splitting.verdict, &splitting.arguments(&splitting.sql))?;
        return enter_all(turn, splitting);
    };
    copying.is_query = turn.binding.relay.exchange.is_in_query();
    synapse_shard_relay::commit::runs(&mut turn.binding, splitting.verdict.effect)?;
    turn.binding.copy_instead(&copying.own);
    Ok(())
}

/// Each attempt goes by the latest map, until every cell has entered its shards.
fn enter_all(turn: &mut Turn<'_>, splitting: &Splitting) -> Sent {
    let (cells, split, mut entered) = (by_cells(turn, ShardSet::ALL), splitting.split(), Vec::new());
    // A transaction that can still begin in `main` has its clock there, and needs one spool only.
    if split.spool.is_some() && turn.state.first_branch().is_none() {
        ids::go_to_main(turn, &splitting.verdict)?;
    }
    for &shards in &cells {
        match cell_of(turn, shards) {
            Some(cell)
                if sync::has_entered(turn, cell, shards) && !claims::lacks_setting(turn, cell, &splitting.verdict) =>
            {
                entered.push((cell, shards))
            }
            Some(_) | None => return splitting.begin_fragment(turn, shards, None).and(Err(Stalled)),
        }
    }
    // A server of version 0.2.0 has no spool.
    let is_mixed = turn.distributed().has_old_server || !turn.state.server.shows_placement;
    let (spool, mut clock) = (split.spool.as_ref().filter(|it| it.draws || !is_mixed), CellName::MAIN);
    if let Some(spool) = spool {
        ids::go_to_main(turn, &splitting.verdict)?;
        if let Some(column) = spool.drawn_time.as_ref().filter(|_| turn.is_in_further_cell()) {
            return turn.binding.refuse_statement(defaults::cannot_time_copy(column));
        }
        if !entered[0].0.is_main() {
            entered.insert(0, (CellName::MAIN, ShardSet::EMPTY));
        }
        clock = turn.state.first_branch().filter(|_| spool.has_times()).unwrap_or(clock);
        if entered.iter().all(|(cell, _)| *cell != clock) {
            let what = format!(
                "the transaction has begun in cell {clock}, which has no shards and cannot give a COPY its time"
            );
            return turn
                .binding
                .refuse_statement(Problem::new("40001", what).hint("Retry the transaction."));
        }
    } else if entered[0].0 != turn.cell() {
        return splitting.enter(turn, cells[0]).and(Err(Stalled));
    }
    let Some(Texts { own, others, readers }) = Texts::of(splitting, &entered, spool, clock) else {
        return turn.binding.refuse_statement(cannot_divide());
    };
    for (cell, _) in &others {
        turn.distributed().writes_in(*cell);
    }
    splitting.begin_fragment(turn, entered[0].1, None)?;
    if let Some(spool) = spool {
        turn.binding.run(&spool.begin(split));
    }
    turn.state.progress.copying = Some(Box::new(Copying {
        own,
        shards: entered,
        readers,
        ..Copying::default()
    }));
    Err(turn.pause(Task::BeginCopies(others)))
}

/// Notes a message of a `COPY` for the other branches. They take the last one first, so that their errors fail this one.
pub(crate) fn mirror(turn: &mut Turn<'_>, message: Request<'_>) -> Sent {
    let is_copying = turn.exchange().flow == Flow::Copying;
    let Some(copying) = turn
        .state
        .progress
        .copying
        .as_mut()
        .filter(|copying| is_copying && !copying.has_ended)
    else {
        return Ok(());
    };
    match message.tag {
        FromClient::Terminate | FromClient::Flush | FromClient::Sync => {}
        FromClient::CopyData if copying.readers.is_some() => {}
        FromClient::CopyDone if copying.readers.is_some() => copying.has_ended = true,
        FromClient::CopyData if copying.messages.len() < PIECE_BYTES => {
            put(&mut copying.messages, message.tag, &[message.body])
        }
        FromClient::CopyData => return Err(turn.pause(Task::Copy)),
        FromClient::CopyDone => {
            put(&mut copying.messages, message.tag, &[]);
            copying.has_ended = true;
            return Err(turn.pause(Task::Copy));
        }
        _ => turn.state.progress.copying = None,
    }
    Ok(())
}

/// Returns whether this is the command tag of a `COPY` in the branch in use. If so, the client gets the one for all branches. A
/// `Query` that is a transaction has it only after its commit.
pub(crate) fn takes_tag(turn: &mut Turn<'_>, tag: Response<'_>) -> bool {
    let Some(mut copying) = turn.state.progress.copying.take_if(|copying| copying.has_ended) else {
        return false;
    };
    copying.rows += tag.count();
    let tag = copying.tag();
    if turn.distributed().claiming.is_due() {
        turn.state.progress.framing.await_tag();
    }
    match copying.is_query && turn.exchange().is_implicit || turn.distributed().claiming.is_due() {
        true => turn.exchange().owed = Some(tag),
        false => turn.binding.relay.show(FromServer::CommandComplete, &tag),
    }
    if copying.readers.is_some() {
        let claiming = &mut turn.distributed().claiming;
        assert!(claiming.is_due(), "no COPY commits without the rows of other cells");
        claiming.spooled = Some(copying);
    }
    true
}

/// [`Task::BeginCopies`].
pub(crate) async fn begin_others(
    branches: &mut Branches<'_, impl Cells>,
    texts: Vec<(CellName, String)>,
) -> Result<(), Failure> {
    for (cell, sql) in texts {
        branches.connections.get(cell)?.backend().ask(&sql);
    }
    if let Some(problem) = refusal(drive(branches, Until::Copying).await)? {
        branches.turn().refuse(problem);
    }
    Ok(())
}

/// [`Task::Copy`]. If another branch fails, so does the one in use, and the client gets the first error.
pub(crate) async fn feed_others(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    let copying = branches.state().progress.copying.as_mut();
    let (messages, are_last) = copying
        .map(|copying| (std::mem::take(&mut copying.messages), copying.has_ended))
        .unwrap_or_default();
    for branch in busy(branches.connections.parked) {
        branch.backend().copy(&messages);
    }
    if let Some(problem) = refusal(drive(branches, if are_last { Until::Answered } else { Until::Sent }).await)? {
        let mut turn = branches.turn();
        turn.binding.backend.fail_copy("another cell has refused a row");
        let problem = explained(turn.state, problem);
        turn.state.progress.copying = None;
        turn.exchange().cancelled_for = Some(Box::new(problem));
    }
    Ok(())
}

/// The client's error for that of another branch.
fn explained(state: &Dispatcher, problem: Problem) -> Problem {
    match problem.code.as_bytes() == WRONG_CELL {
        true => refused_row(state, &problem),
        false => problem,
    }
}

/// Fails the `COPY`s that parked branches still have. Their errors are expected: the statement has failed already.
pub(crate) async fn fail_open(branches: &mut Branches<'_, impl Cells>) -> Result<(), Failure> {
    let open = busy(branches.connections.parked);
    if open.is_empty() {
        return Ok(());
    }
    for branch in open {
        branch.backend().fail_copy("another cell has failed");
    }
    refusal(drive(branches, Until::Answered).await).map(drop)
}

async fn drive(branches: &mut Branches<'_, impl Cells>, until: Until) -> Result<(), Failure> {
    let (asker, mut steps) = (branches.asker(), Vec::new());
    for branch in busy(branches.connections.parked) {
        steps.push(asker.go_on(branch, InternalExchange::default(), until, Cancel::Allowed));
    }
    let outcomes = join_all(steps).await;
    asker.finish(branches.relay());
    let rows: u64 = all_or_worst(outcomes)?.iter().map(|answer| answer.count).sum();
    if let Some(copying) = &mut branches.state().progress.copying {
        copying.rows += rows;
    }
    Ok(())
}

/// Nothing but a `COPY` keeps a parked branch busy.
fn busy<T: Connection>(parked: &mut [T]) -> Vec<&mut T> {
    parked
        .iter_mut()
        .filter_map(|branch| branch.backend().is_busy().then_some(branch))
        .collect()
}
