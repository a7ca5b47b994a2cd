//! Binds a statement's pieces in their cells, again and again until the snapshots are those of one server.
//!
//! [`Snapshot::agree`] and [`must_be_current`] are the proof.

use std::collections::{BTreeMap, BTreeSet};

use synapse_engine_identity::CellName;
use synapse_shard_map::{Discord, Needs, Shard, ShardSet, Snapshot, Version, must_be_current};
use synapse_shard_planner::{Ending, Fragment, Plan, Printed, Site, Strays, Work};
use synapse_shard_relay::{Bound, InternalExchange, Problem, Results, internal};
use synapse_shard_router::Demand;
use synapse_shard_sql::Route;

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::decide::values_of;
use crate::multi_cell::run::{Run, Touch, firsts, note_piece, rows_of_each};
use crate::multi_cell::stages::FRAGMENTS;
use crate::multi_cell::{locks, retries, stream};
use crate::port::{Access, Cells, Connection, Host, Node};
use crate::routing::Isolation;

pub(super) const SNAPSHOT: &str = "SELECT synapse.snapshot()";
/// Otherwise a server gives no snapshot to a transaction that has changed names or code.
const PLANS_ANEW: &str = "SET LOCAL synapse.ddl_plans_anew = 'on'";
const LOCK: &str = "SELECT synapse.lock_served()";
pub(super) const MARK: &str = "SELECT synapse.mark_commits()";
const SHOWS_NEW: &str = "SELECT synapse.shows_new_commit()";
const MISSES: &str = "SELECT synapse.misses_commit()";

/// What each cell is believed to serve, and whether it holds more.
pub(crate) type Believed = BTreeMap<CellName, (ShardSet, Strays)>;

/// Which cells run each piece of a statement.
pub(super) struct Assignment {
    pub(super) of_fragments: Vec<Vec<CellName>>,
    /// Where the final query runs, if that is one statement.
    pub(super) of_final: CellName,
    /// The cells that stream their rows otherwise.
    pub(super) of_stream: Vec<CellName>,
    /// The statement with each cell's fragments.
    pub(super) answers: BTreeMap<CellName, Printed>,
    /// What the cells have shown before and after they bound their pieces.
    pub(super) seen: Vec<[Snapshot; 2]>,
    /// The cells that read rows, if the order of their commits has to be proven.
    marked: BTreeSet<CellName>,
    believed: Believed,
    pub(super) read: ShardSet,
    written: ShardSet,
}

impl Assignment {
    fn print_answers(&mut self, run: &Run, limit: usize) {
        for cell in BTreeSet::from_iter(self.of_fragments.iter().flatten().copied()) {
            let own = self.fragments_in(cell, &run.plan);
            let answers = run.plan.answers(&own, run.parameters(), self.strays(cell), limit);
            self.answers.extend((!own.is_empty()).then_some((cell, answers)));
        }
    }

    /// The fragments that read the tables of this cell.
    pub(super) fn fragments_in(&self, cell: CellName, plan: &Plan) -> Vec<usize> {
        let reads = |fragment: &Fragment| fragment.site != Site::Session && fragment.work != Work::Writes;
        let is_its = |at: &usize| reads(&plan.fragments[*at]) && self.of_fragments[*at].contains(&cell);
        (0..plan.fragments.len()).filter(is_its).collect()
    }

    /// The cells that run a final query by themselves, or a `WITH` query that writes.
    pub(super) fn writers(&self, plan: &Plan) -> impl Iterator<Item = CellName> {
        let fragments = plan.fragments.iter().zip(&self.of_fragments);
        let early = fragments.filter(|(fragment, _)| fragment.work == Work::Writes);
        early.flat_map(|(_, cells)| cells).chain(&self.of_stream).copied()
    }

    /// Whether a cell has the shards that its pieces were printed for. One that was not counted on has none.
    pub(super) fn believes(&self, seen: &Snapshot) -> bool {
        let believed = self.believed.get(&seen.cell).copied();
        believed.unwrap_or(belief(ShardSet::EMPTY, ShardSet::EMPTY)) == belief(seen.serves, seen.holds)
    }

    pub(super) fn strays(&self, cell: CellName) -> Strays {
        self.believed.get(&cell).map_or(Strays::None, |(_, strays)| *strays)
    }
}

fn belief(serves: ShardSet, holds: ShardSet) -> (ShardSet, Strays) {
    (serves, if holds == serves { Strays::None } else { Strays::Some })
}

pub(super) fn snapshot(cell: CellName, text: &[u8]) -> Option<Snapshot> {
    let [version, serves, writes, holds, digests, others] = Vec::from_iter(str::from_utf8(text).ok()?.split('|'))[..]
    else {
        return None;
    };
    let words = Vec::from_iter(digests.split(' '));
    let digest = |[cell, digest]: &[&str; 2]| Some((cell.parse().ok()?, digest.parse().ok()?));
    Some(Snapshot {
        cell,
        version: Version(version.parse().ok()?),
        serves: ShardSet::of_bits(serves),
        writes: ShardSet::of_bits(writes),
        holds: ShardSet::of_bits(holds),
        digests: words.as_chunks().0.iter().filter_map(digest).collect(),
        others: others.split(' ').filter_map(|name| name.parse().ok()).collect(),
    })
}

pub(crate) fn believe_map(branches: &mut Branches<'_, impl Cells>) -> Believed {
    branches.cells.follow_map();
    let all = branches.state().map.iter().flat_map(|map| map.placements());
    let asked = all.filter(|placement| placement.serves != ShardSet::EMPTY || placement.cell.is_main());
    asked
        .map(|placement| (placement.cell, belief(placement.serves, placement.holds())))
        .collect()
}

/// The cells that are believed to serve any of these shards.
pub(crate) fn serving(believed: &Believed, shards: ShardSet) -> Vec<CellName> {
    let serving = believed
        .iter()
        .filter(|(_, (serves, _))| *serves & shards != ShardSet::EMPTY);
    serving.map(|(cell, _)| *cell).collect()
}

pub(super) fn assign(branches: &mut Branches<'_, impl Cells>, run: &Run, believed: Believed) -> Assignment {
    let (plan, first_cell, limit) = (&run.plan, branches.first(), branches.host.limits().gather_bytes);
    let values = values_of(branches.relay(), &run.query.bound.arguments());
    let shards = |route: &Route| Demand::of(route, &values, Needs::default()).needs.shards;
    let stream = if plan.ending == Ending::Statement {
        ShardSet::EMPTY
    } else {
        shards(&plan.route)
    };
    let of_fragment = |fragment: &Fragment| match fragment.site {
        Site::Split => shards(&fragment.route),
        Site::Shard(shard) => ShardSet::from_iter([Shard(shard)]),
        Site::Anywhere | Site::One | Site::Main | Site::Session => ShardSet::EMPTY,
    };
    let needed = Vec::from_iter(plan.fragments.iter().map(of_fragment));
    let all = needed.iter().fold(stream, |all, shards| all | *shards);
    let needs_main = plan.fragments.iter().any(|fragment| fragment.site == Site::Main);
    let any = serving(&believed, all)
        .first()
        .copied()
        .filter(|_| !needs_main)
        .unwrap_or(CellName::MAIN);
    let or_any = |shards| {
        Some(serving(&believed, shards))
            .filter(|cells| !cells.is_empty())
            .unwrap_or_else(|| vec![any])
    };
    let in_main = |route: &Route| {
        if route.main.is_some() {
            CellName::MAIN
        } else {
            first_cell
        }
    };
    let of_fragments = plan
        .fragments
        .iter()
        .zip(&needed)
        .map(|(fragment, shards)| match fragment.site {
            Site::Main => vec![CellName::MAIN],
            Site::Session => vec![in_main(&fragment.route)],
            Site::Anywhere | Site::One | Site::Shard(_) | Site::Split => or_any(*shards),
        });
    let mut assignment = Assignment {
        of_fragments: of_fragments.collect(),
        of_final: in_main(&plan.route),
        of_stream: if plan.ending == Ending::Statement {
            Vec::new()
        } else {
            or_any(stream)
        },
        answers: BTreeMap::new(),
        seen: Vec::new(),
        marked: BTreeSet::new(),
        written: if !plan.locks {
            ShardSet::EMPTY
        } else if plan.ending == Ending::Write && !plan.locks_early() {
            stream
        } else {
            all
        },
        read: all,
        believed,
    };
    assignment.print_answers(run, limit);
    assignment
}

/// Afterwards each cell has its portal, and has locked the shards that the statement writes.
pub(super) async fn take(branches: &mut Branches<'_, impl Cells>, run: &Run) -> Result<Assignment, Failure> {
    let (is_isolated, mut believed) = (
        branches.state().isolation() != Isolation::ReadCommitted,
        believe_map(branches),
    );
    if is_isolated {
        let first_cell = branches.first();
        join_together(branches, first_cell).await?;
        let agreed = branches.ledger.snapshots.iter();
        believed = agreed
            .map(|seen| (seen.cell, belief(seen.serves, seen.holds)))
            .collect();
    }
    loop {
        let mut assignment = assign(branches, run, believed);
        let mut cells = BTreeSet::from_iter(assignment.answers.keys().copied().chain(assignment.writers(&run.plan)));
        let reads = !assignment.answers.is_empty()
            || run.plan.is_unproven
            || matches!(run.plan.ending, Ending::Rows(_) | Ending::Copy(_));
        if cells.len() > 1 && reads {
            cells.extend(assignment.believed.keys());
        }
        let mut used = cells.clone();
        used.extend(assignment.of_fragments.iter().flatten().chain([&assignment.of_final]));
        branches.join(used).await?;
        locks::follow(branches, cells.clone()).await?;
        require_one_locale(branches, &assignment)?;
        if !is_isolated {
            assignment.marked = mark(branches, run, &assignment).await?;
        }
        let (seen, newer) = bind_between(branches, &cells, Some((run, &assignment))).await?;
        let agreed = match reads.then(|| Snapshot::agree(&seen, assignment.read)) {
            // Commits that were held back for it would go on just as it runs. Its own snapshots are compared afterwards.
            Some(Err(Discord::Commits(..))) if run.plan.is_unproven => Ok(()),
            agreed => agreed.unwrap_or(Ok(())),
        };
        let agreed = agreed.and_then(|()| Snapshot::admit_write(&seen, assignment.written));
        let found = Vec::from_iter(
            seen.iter()
                .map(|[_, after]| (after.cell, belief(after.serves, after.holds))),
        );
        let is_as_believed = found
            .iter()
            .all(|(cell, belief)| assignment.believed.get(cell) == Some(belief));
        let agreed = match agreed {
            Ok(()) if is_as_believed => prove_order(branches, &assignment.marked, &newer).await?,
            agreed => agreed,
        };
        believed = match agreed {
            Ok(()) if is_as_believed => {
                branches.attempts.snapshot_retries = None;
                return Ok(Assignment { seen, ..assignment });
            }
            Err(Discord::Unasked(cell)) => assignment
                .believed
                .into_iter()
                .chain([(cell, belief(ShardSet::EMPTY, ShardSet::EMPTY))])
                .collect(),
            Err(discord) if is_isolated => return Err(retries::repeat_for(branches, discord).await),
            Err(Discord::Shards) => retries::wait_for(branches, Discord::Shards)
                .await
                .map(|()| believe_map(branches))?,
            Err(discord @ (Discord::Commits(..) | Discord::Order(_))) => retries::wait_for(branches, discord)
                .await
                .map(|()| assignment.believed)?,
            Ok(()) => assignment.believed,
        };
        believed.extend(found.into_iter().filter(|_| agreed != Err(Discord::Shards)));
    }
}

/// Under `REPEATABLE READ` all cells join at once, while their snapshots can still be that of the first branch.
pub(crate) async fn join_together(branches: &mut Branches<'_, impl Cells>, wanted: CellName) -> Result<(), Failure> {
    if branches.connections.get(wanted).is_ok() && !branches.ledger.snapshots.is_empty() {
        return Ok(());
    }
    // No cell can be marked before the first branch has its snapshot. So each that comes later may show a new commit.
    let is_proven = branches.connections.parked.is_empty() || !branches.ledger.snapshots.is_empty();
    let (earlier, believed) = (is_proven.then(|| branches.connections.cells()), believe_map(branches));
    branches
        .join(BTreeSet::from_iter(believed.into_keys().chain([wanted])))
        .await?;
    let seen = loop {
        let cells = branches.connections.cells();
        let (seen, _) = bind_between(branches, &cells, None).await?;
        let agreed = match Snapshot::agree(&seen, ShardSet::ALL) {
            Ok(()) if can_prove_order(branches, &cells) => {
                let newer = &cells - earlier.as_ref().unwrap_or(&BTreeSet::new());
                prove_order(branches, &cells, &newer).await?
            }
            agreed => agreed,
        };
        match agreed {
            Ok(()) => break seen,
            Err(Discord::Unasked(cell)) => branches.join([cell]).await?,
            Err(discord) => return Err(retries::repeat_for(branches, discord).await),
        }
    };
    (branches.attempts.snapshot_retries, branches.ledger.snapshots) =
        (None, seen.into_iter().map(|[before, _]| before).collect());
    Ok(())
}

/// The law **cells compute alike**, for a cell that has got its shards before they were compared.
pub(super) fn require_one_locale(branches: &Branches<'_, impl Cells>, assignment: &Assignment) -> Result<(), Failure> {
    let is_used = |cell: &CellName| assignment.answers.contains_key(cell) || assignment.of_stream.contains(cell);
    let mut used = branches
        .connections
        .all()
        .map(Connection::node)
        .filter(|node| is_used(&node.cell()));
    let Some((cell, how)) = used.find_map(|node| Some((node.cell(), node.other_locale()?))) else {
        return Ok(());
    };
    let what = format!("the statement needs several cells, and cell {cell} compares texts otherwise: {how}");
    let hint = format!("Name the shard key, or move the shards of cell {cell} to other cells.");
    Err(Failure::Refused(Problem::new("55000", what).hint(&hint)))
}

/// Whether these cells can prove the law **in order**. Replicas cannot: each lags by itself.
pub(super) fn can_prove_order(branches: &Branches<'_, impl Cells>, cells: &BTreeSet<CellName>) -> bool {
    let mut asked = branches
        .connections
        .all()
        .filter(|branch| cells.contains(&branch.node().cell()));
    cells.len() > 1 && asked.all(|branch| branch.access() == Access::Write && branch.node().proves_order())
}

/// Returns the cells that have been marked.
async fn mark(
    branches: &mut Branches<'_, impl Cells>,
    run: &Run,
    assignment: &Assignment,
) -> Result<BTreeSet<CellName>, Failure> {
    let stream = assignment.of_stream.iter().filter(|_| run.plan.ending != Ending::Write);
    let cells = BTreeSet::from_iter(assignment.answers.keys().chain(stream).copied());
    if run.plan.explain.is_some() || !can_prove_order(branches, &cells) {
        return Ok(BTreeSet::new());
    }
    ask_each(branches, &cells, MARK).await.map(|_| cells)
}

/// The law **in order**. All these cells have their snapshots.
pub(super) async fn prove_order(
    branches: &mut Branches<'_, impl Cells>,
    cells: &BTreeSet<CellName>,
    newer: &BTreeSet<CellName>,
) -> Result<Result<(), Discord>, Failure> {
    let missing = ask_each(branches, &must_be_current(cells, newer), MISSES).await?;
    Ok(missing.first().map_or(Ok(()), |cell| Err(Discord::Order(*cell))))
}

/// Returns the cells that have answered with true.
async fn ask_each(
    branches: &mut Branches<'_, impl Cells>,
    cells: &BTreeSet<CellName>,
    sql: &str,
) -> Result<BTreeSet<CellName>, Failure> {
    for &cell in cells {
        branches.put(cell, &Bound::of(sql, &[]))?;
    }
    Ok(say_yes(cells, &rows_of_each(branches, cells).await?))
}

/// A portal has its snapshot from its `Bind` on. Also returns the marked cells that show a new commit.
async fn bind_between(
    branches: &mut Branches<'_, impl Cells>,
    cells: &BTreeSet<CellName>,
    what: Option<(&Run, &Assignment)>,
) -> Result<(Vec<[Snapshot; 2]>, BTreeSet<CellName>), Failure> {
    let look = Bound::of(SNAPSHOT, &[]);
    for &cell in cells {
        let mut turn = branches.turn_in(cell)?;
        if turn.distributed().broadcasting.has_new_meanings {
            internal::run(&mut turn.binding, &Bound::of(PLANS_ANEW, &[]));
        }
        let what = what.filter(|(run, _)| run.plan.explain.as_ref().is_none_or(|explain| explain.analyzes));
        if what.is_some_and(|(_, assignment)| {
            assignment
                .believed
                .get(&cell)
                .is_some_and(|(serves, _)| *serves & assignment.written != ShardSet::EMPTY)
        }) {
            internal::run(&mut turn.binding, &Bound::of(LOCK, &[]));
        }
        internal::run(&mut turn.binding, &look);
        let Some((run, assignment)) = what else { continue };
        if let Some(answers) = assignment.answers.get(&cell) {
            note_piece(&mut turn, &run.query.verdict, Touch::changes_if(run.plan.locks_early()));
            internal::bind(&mut turn.binding, FRAGMENTS, &run.bound(answers, Results::Text));
        } else if assignment.of_stream.contains(&cell) && run.plan.ending != Ending::Write && run.plan.explain.is_none()
        {
            let own = run.plan.final_query(run.parameters(), assignment.strays(cell));
            note_piece(&mut turn, &run.query.verdict, Touch::changes_if(run.plan.locks));
            internal::bind(
                &mut turn.binding,
                &stream::portal(&run.query),
                &run.bound(&own, Results::Clients),
            );
        } else {
            continue;
        }
        if assignment.marked.contains(&cell) {
            internal::run(&mut turn.binding, &Bound::of(SHOWS_NEW, &[]));
        }
        internal::run(&mut turn.binding, &look);
    }
    let answers = rows_of_each(branches, cells).await?;
    let both = |(cell, answer): (&CellName, &InternalExchange)| {
        let all = Vec::from_iter(firsts(answer).filter_map(|text| snapshot(*cell, text)));
        Some([all.first()?.clone(), all.last()?.clone()])
    };
    let seen = cells.iter().zip(&answers).map(both).collect::<Option<_>>();
    Ok((seen.ok_or(Failure::Lost)?, say_yes(cells, &answers)))
}

/// The cells whose answers have the value true.
fn say_yes(cells: &BTreeSet<CellName>, answers: &[InternalExchange]) -> BTreeSet<CellName> {
    let says_yes = |answer| firsts(answer).any(|value| value == b"t");
    let all = cells.iter().zip(answers);
    all.filter_map(|(cell, answer)| says_yes(answer).then_some(*cell))
        .collect()
}
