//! Has all cells answer a short query until their looks prove that they have shown one state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use synapse_engine_identity::CellName;
use synapse_shard_map::{Discord, Snapshot, must_be_current};
use synapse_shard_planner::Ending;
use synapse_shard_relay::wire::FromServer;
use synapse_shard_relay::{Bound, InternalExchange, Results, Room, internal};

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::multi_cell::retries;
use crate::multi_cell::run::{Run, messages};
use crate::multi_cell::short::looks::{self, Look};
use crate::multi_cell::snapshots::{Assignment, can_prove_order};
use crate::multi_cell::stages::FRAGMENTS;
use crate::port::{Cells, Connection, Counted, Host, Node};

/// A cell that has so many rows is not asked for the rest.
const ROWS_MAX: u64 = 1_000;
/// So many tries hold no commit back. A prepared branch commits about when a round trip is over.
const FREE_TRIES: usize = 3;
/// Rollbacks count as commits here, and no pause stops them. The usual way tells them apart.
const TRIES_MAX: usize = 8;

/// What a cell runs besides its look, and how many rows of it are asked for.
type Pieces = BTreeMap<CellName, (Bound, Option<u64>)>;

/// What a cell has answered in one round trip.
pub(super) struct Answer {
    /// The look that its connection had before.
    earlier: Option<Arc<Look>>,
    pub(super) look: Arc<Look>,
    pub(super) exchange: InternalExchange,
}

pub(super) type Answers = BTreeMap<CellName, Answer>;

impl Answer {
    fn follows_an_end(&self) -> bool {
        let earlier = self.earlier.as_ref();
        earlier.is_some_and(|earlier| self.look.follows_an_end(earlier))
    }
}

/// The answers of one state. `None` if the query has to go the usual way: the schema or the shards have changed, or commits do not stop.
pub(super) async fn agreed(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    assignment: &Assignment,
    schema: &str,
) -> Result<Option<Answers>, Failure> {
    let pieces = pieces(run, assignment);
    for tried in 0..TRIES_MAX {
        let Some(cells) = join_all(branches).await? else {
            return Ok(None);
        };
        // The looks of one try are the marks of the next, unless it has waited since.
        let marks = tried > FREE_TRIES
            || (branches.connections.all_mut().map(Connection::last_look))
                .any(|last| last.look.is_none() || last.is_busy && tried == 0);
        if marks {
            let Some(marked) = round(branches, &cells, &Pieces::new(), &run.room).await? else {
                return Ok(None);
            };
            note_pace(branches, marked.iter().filter(|_| tried == 0))?;
        }
        let Some(answers) = round(branches, &cells, &pieces, &run.room).await? else {
            return Ok(None);
        };
        note_pace(branches, answers.iter().filter(|_| tried == 0 && !marks))?;
        let is_as_believed = answers
            .values()
            .all(|answer| assignment.believes(&answer.look.snapshot));
        if !is_as_believed || *answers[&branches.connections.active_cell()].look.schema != *schema {
            return Ok(None);
        }
        match prove(branches, run, assignment, &answers).await? {
            Ok(()) => return Ok(Some(answers)),
            Err(Discord::Shards) => return Ok(None),
            Err(Discord::Unasked(_)) => {}
            Err(_) if tried < FREE_TRIES => branches.host.count(Counted::SnapshotRetry),
            Err(discord) => retries::wait_for(branches, discord).await?,
        }
        run.room.clear();
    }
    Ok(None)
}

/// Adds the cells without shards that the last looks name. Returns all cells, unless one is away or has no `synapse.look` yet.
async fn join_all(branches: &mut Branches<'_, impl Cells>) -> Result<Option<BTreeSet<CellName>>, Failure> {
    let looks = branches
        .connections
        .all_mut()
        .filter_map(|branch| branch.last_look().look.as_ref());
    let named = BTreeSet::from_iter(looks.flat_map(|look| &look.snapshot.others).copied());
    // Such a cell may have been removed since those looks. The usual way finds that out.
    if !named.iter().all(|cell| branches.host.serves(*cell)) {
        branches
            .connections
            .all_mut()
            .for_each(|branch| branch.last_look().look = None);
        return Ok(None);
    }
    branches.lend(&named).await?;
    let can_look = branches.connections.all().all(|branch| branch.node().proves_order());
    Ok(can_look.then(|| branches.connections.cells()))
}

fn pieces(run: &Run, assignment: &Assignment) -> Pieces {
    let of_stream = assignment.of_stream.iter().map(|&cell| {
        let own = run.plan.final_query(run.parameters(), assignment.strays(cell));
        (cell, (run.bound(&own, Results::Clients), Some(ROWS_MAX)))
    });
    let of_fragments = assignment.answers.iter();
    match run.plan.ending {
        Ending::Statement => {
            Pieces::from_iter(of_fragments.map(|(cell, own)| (*cell, (run.bound(own, Results::Text), None))))
        }
        Ending::Rows(_) | Ending::Copy(_) | Ending::Write => of_stream.collect(),
    }
}

/// These are the first answers for a query. They show whether the last query's looks would have been good marks.
fn note_pace<'a>(
    branches: &mut Branches<'_, impl Cells>,
    answers: impl Iterator<Item = (&'a CellName, &'a Answer)>,
) -> Result<(), Failure> {
    for (cell, answer) in answers {
        branches.connections.get(*cell)?.last_look().is_busy = answer.follows_an_end();
    }
    Ok(())
}

/// The laws **whole or not at all** and **in order**.
async fn prove(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    assignment: &Assignment,
    answers: &Answers,
) -> Result<Result<(), Discord>, Failure> {
    let marked = |answer: &'_ Answer| Arc::clone(answer.earlier.as_ref().expect("each cell has been marked"));
    let both = |answer: &Answer| [marked(answer).snapshot.clone(), answer.look.snapshot.clone()];
    let agreed = Snapshot::agree(&Vec::from_iter(answers.values().map(both)), assignment.read);
    let reading = BTreeSet::from_iter(assignment.answers.keys().chain(&assignment.of_stream).copied());
    if agreed.is_err() || !can_prove_order(branches, &reading) {
        return Ok(agreed);
    }
    let is_newer = |cell: &&CellName| answers[*cell].look.may_show_new_commit(&marked(&answers[*cell]));
    let current = must_be_current(&reading, &reading.iter().filter(is_newer).copied().collect());
    if let Some(cell) = current.iter().find(|cell| answers[*cell].follows_an_end()) {
        return Ok(Err(Discord::Order(*cell)));
    } else if current.is_empty() {
        return Ok(Ok(()));
    }
    let later = round(branches, &current, &Pieces::new(), &run.room).await?;
    let may_miss = |cell: &&CellName| later.as_ref().is_none_or(|later| later[*cell].follows_an_end());
    Ok(current
        .iter()
        .find(may_miss)
        .map_or(Ok(()), |cell| Err(Discord::Order(*cell))))
}

/// One round trip to each of these cells, and one transaction in each. `None` if the session's settings allow no look.
///
/// A portal has its snapshot from its `Bind` on, so that lies between the connection's last look and this one.
pub(super) async fn round(
    branches: &mut Branches<'_, impl Cells>,
    cells: &BTreeSet<CellName>,
    pieces: &Pieces,
    room: &Arc<Room>,
) -> Result<Option<Answers>, Failure> {
    for &cell in cells {
        let (last, piece) = (branches.connections.get(cell)?.last_look(), pieces.get(&cell));
        // A busy cell may have begun a commit, which a new mark can name.
        let question = looks::question(last.look.as_deref().filter(|_| piece.is_some() || !last.is_busy));
        let binding = &mut branches.turn_in(cell)?.binding;
        if let Some((statement, _)) = piece {
            internal::bind(binding, FRAGMENTS, statement);
        }
        internal::run(binding, &question);
        if let Some((_, limit)) = piece {
            internal::execute(binding, FRAGMENTS, *limit);
        }
    }
    let cells = Vec::from_iter(cells.iter().copied());
    let (exchanges, mut answers) = (branches.rows_of(&cells, room).await?, Answers::new());
    for (cell, exchange) in cells.into_iter().zip(exchanges) {
        let last = branches.connections.get(cell)?.last_look();
        let row = messages(&exchange, FromServer::DataRow).next().ok_or(Failure::Lost)?;
        let Some(look) = Look::of(cell, &Vec::from_iter(row.values()), last.look.as_ref()) else {
            return Ok(None);
        };
        let earlier = last.look.replace(Arc::clone(&look));
        answers.insert(
            cell,
            Answer {
                earlier,
                look,
                exchange,
            },
        );
    }
    Ok(Some(answers))
}
