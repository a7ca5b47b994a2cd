//! Binds a statement's pieces in their cells, again and again until the snapshots are those of one server.
//!
//! [`Snapshot::agree`] and [`must_be_current`] are the proof.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use synapse_engine_identity::CellName;
use synapse_shard_cut::Route;
use synapse_shard_gather::{Ending, Part, Printed, Site, Strays};
use synapse_shard_map::{Discord, Shard, ShardSet, Snapshot, Version, must_be_current};
use synapse_shard_relay::{Aside, Bound, Isolation, Keep, Problem, Results};

use super::stages::PARTS;
use super::{Branches, Run, firsts};
use crate::lock;
use crate::node_pools::Access;
use crate::span::ask::Failure;

pub(super) const SNAPSHOT: &str = "SELECT synapse.snapshot()";
const LOCK: &str = "SELECT synapse.lock_served()";
pub(super) const MARK: &str = "SELECT synapse.mark_commits()";
const SHOWS_NEW: &str = "SELECT synapse.shows_new_commit()";
const MISSES: &str = "SELECT synapse.misses_commit()";

/// What each cell is believed to serve, and whether it holds more.
type Believed = BTreeMap<CellName, (ShardSet, Strays)>;

/// Which cells run each piece of a statement.
pub(super) struct Places {
    pub(super) of_parts: Vec<Vec<CellName>>,
    /// Where the rest runs, if that is one statement.
    pub(super) of_rest: CellName,
    /// Where it runs otherwise.
    pub(super) of_spread: Vec<CellName>,
    /// The statement with each cell's parts.
    pub(super) answers: BTreeMap<CellName, Printed>,
    /// What the cells have shown before and after they bound their pieces.
    pub(super) seen: Vec<[Snapshot; 2]>,
    /// The cells that read rows, if the order of their commits has to be proven.
    marked: BTreeSet<CellName>,
    believed: Believed,
    read: ShardSet,
    written: ShardSet,
}

impl Places {
    fn print_answers(&mut self, run: &Run, limit: usize) {
        for cell in BTreeSet::from_iter(self.of_parts.iter().flatten().copied()) {
            let is_its = |at: &usize| run.plan.parts[*at].site != Site::Rest && self.of_parts[*at].contains(&cell);
            let own = Vec::from_iter((0..run.plan.parts.len()).filter(is_its));
            let answers = run.plan.answers(&own, run.parameters(), self.strays(cell), limit);
            self.answers.extend((!own.is_empty()).then_some((cell, answers)));
        }
    }

    pub(super) fn strays(&self, cell: CellName) -> Strays {
        self.believed.get(&cell).map_or(Strays::None, |(_, it)| *it)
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
        others: others.split(' ').filter_map(|it| it.parse().ok()).collect(),
    })
}

impl Branches<'_> {
    pub(super) fn believe_map(&mut self) -> Believed {
        self.session.follow_map();
        let all = self.session.relay.map().into_iter().flat_map(|it| it.placements());
        let asked = all.filter(|it| it.serves != ShardSet::EMPTY || it.cell.is_main());
        asked.map(|it| (it.cell, belief(it.serves, it.holds()))).collect()
    }

    fn places(&self, run: &Run, believed: Believed) -> Places {
        let (plan, home) = (&run.plan, self.home());
        let shards = |route: &Route| self.session.relay.shards(route, &run.across.bound);
        let serving = |shards: ShardSet| {
            Vec::from_iter(
                believed
                    .iter()
                    .filter(|(_, it)| it.0 & shards != ShardSet::EMPTY)
                    .map(|(it, _)| *it),
            )
        };
        let spread = if plan.ending == Ending::Statement {
            ShardSet::EMPTY
        } else {
            shards(&plan.route)
        };
        let of_part = |it: &Part| match it.site {
            Site::Split => shards(&it.route),
            Site::Shard(shard) => ShardSet::from_iter([Shard(shard)]),
            Site::Anywhere | Site::One | Site::Main | Site::Rest => ShardSet::EMPTY,
        };
        let needed = Vec::from_iter(plan.parts.iter().map(of_part));
        let all = needed.iter().fold(spread, |all, it| all | *it);
        let needs_main = plan.parts.iter().any(|it| it.site == Site::Main);
        let any = serving(all)
            .first()
            .copied()
            .filter(|_| !needs_main)
            .unwrap_or(CellName::MAIN);
        let or_any = |shards| {
            Some(serving(shards))
                .filter(|it| !it.is_empty())
                .unwrap_or_else(|| vec![any])
        };
        let in_main = |route: &Route| if route.main.is_some() { CellName::MAIN } else { home };
        let of_parts = plan.parts.iter().zip(&needed).map(|(part, shards)| match part.site {
            Site::Main => vec![CellName::MAIN],
            Site::Rest => vec![in_main(&part.route)],
            Site::Anywhere | Site::One | Site::Shard(_) | Site::Split => or_any(*shards),
        });
        let mut places = Places {
            of_parts: of_parts.collect(),
            of_rest: in_main(&plan.route),
            of_spread: if plan.ending == Ending::Statement {
                Vec::new()
            } else {
                or_any(spread)
            },
            answers: BTreeMap::new(),
            seen: Vec::new(),
            marked: BTreeSet::new(),
            written: if !plan.locks {
                ShardSet::EMPTY
            } else if plan.ending == Ending::Write {
                spread
            } else {
                all
            },
            read: all,
            believed,
        };
        places.print_answers(run, self.session.endpoint.gather_limit());
        places
    }

    /// Afterwards each cell has its portal, and has locked the shards that the statement writes.
    pub(super) async fn snapshots(&mut self, run: &Run) -> Result<Places, Failure> {
        let (is_isolated, mut believed) = (
            self.session.relay.isolation() != Isolation::ReadCommitted,
            self.believe_map(),
        );
        if is_isolated {
            self.join_together(self.home()).await?;
            believed = self
                .span
                .snapshots
                .iter()
                .map(|it| (it.cell, belief(it.serves, it.holds)))
                .collect();
        }
        loop {
            let mut places = self.places(run, believed);
            let mut cells = BTreeSet::from_iter(places.answers.keys().chain(&places.of_spread).copied());
            let reads = !places.answers.is_empty()
                || run.plan.is_unproven
                || matches!(run.plan.ending, Ending::Rows(_) | Ending::Copy(_));
            if cells.len() > 1 && reads {
                cells.extend(places.believed.keys());
            }
            let mut used = cells.clone();
            used.extend(places.of_parts.iter().flatten().chain([&places.of_rest]));
            self.join(used).await?;
            self.follow_locks(cells.iter().copied()).await?;
            self.require_one_locale(&places)?;
            if !is_isolated {
                places.marked = self.mark(run, &places).await?;
            }
            let (seen, newer) = self.bind_between(&cells, Some((run, &places))).await?;
            let agreed = match reads.then(|| Snapshot::agree(&seen, places.read)) {
                // Commits that were held back for it would go on just as it runs. Its own snapshots are compared afterwards.
                Some(Err(Discord::Commits(..))) if run.plan.is_unproven => Ok(()),
                agreed => agreed.unwrap_or(Ok(())),
            };
            let agreed = agreed.and_then(|()| Snapshot::admit_write(&seen, places.written));
            let found = Vec::from_iter(seen.iter().map(|[_, it]| (it.cell, belief(it.serves, it.holds))));
            let is_as_believed = found.iter().all(|(cell, it)| places.believed.get(cell) == Some(it));
            let agreed = match agreed {
                Ok(()) if is_as_believed => self.prove_order(&places.marked, &newer).await?,
                agreed => agreed,
            };
            believed = match agreed {
                Ok(()) if is_as_believed => {
                    self.session.discords = None;
                    return Ok(Places { seen, ..places });
                }
                Err(Discord::Unasked(cell)) => places
                    .believed
                    .into_iter()
                    .chain([(cell, belief(ShardSet::EMPTY, ShardSet::EMPTY))])
                    .collect(),
                Err(discord) if is_isolated => return Err(self.repeat_for(discord).await),
                Err(Discord::Shards) => self.wait_for(Discord::Shards).await.map(|()| self.believe_map())?,
                Err(discord @ (Discord::Commits(..) | Discord::Order(_))) => {
                    self.wait_for(discord).await.map(|()| places.believed)?
                }
                Ok(()) => places.believed,
            };
            believed.extend(found.into_iter().filter(|_| agreed != Err(Discord::Shards)));
        }
    }

    /// Under `REPEATABLE READ` all cells join at once, while their snapshots can still be that of the home.
    pub(in crate::span) async fn join_together(&mut self, wanted: CellName) -> Result<(), Failure> {
        if self.span.branch(self.active, wanted).is_some() && !self.span.snapshots.is_empty() {
            return Ok(());
        }
        // No cell can be marked before the home has its snapshot. So each that comes later may show a new commit.
        let is_proven = self.span.parked.is_empty() || !self.span.snapshots.is_empty();
        let (earlier, believed) = (Some(self.cells()).filter(|_| is_proven), self.believe_map());
        self.join(believed.into_keys().chain([wanted])).await?;
        let seen = loop {
            let cells = self.cells();
            let (seen, _) = self.bind_between(&cells, None).await?;
            let agreed = match Snapshot::agree(&seen, ShardSet::ALL) {
                Ok(()) if self.can_prove_order(&cells) => {
                    let newer = &cells - earlier.as_ref().unwrap_or(&BTreeSet::new());
                    self.prove_order(&cells, &newer).await?
                }
                agreed => agreed,
            };
            match agreed {
                Ok(()) => break seen,
                Err(Discord::Unasked(cell)) => self.join([cell]).await?,
                Err(discord) => return Err(self.repeat_for(discord).await),
            }
        };
        (self.session.discords, self.span.snapshots) = (None, seen.into_iter().map(|[it, _]| it).collect());
        Ok(())
    }

    fn cells(&self) -> BTreeSet<CellName> {
        let all = std::iter::once(&*self.active).chain(&self.span.parked);
        all.map(|it| it.node_pools.cell).collect()
    }

    /// The law **cells compute alike**, for a cell that has got its shards before they were compared.
    fn require_one_locale(&self, places: &Places) -> Result<(), Failure> {
        let all = std::iter::once(&*self.active).chain(&self.span.parked);
        let is_used = |cell| places.answers.contains_key(cell) || places.of_spread.contains(cell);
        let mut used = all.map(|it| &it.node_pools).filter(|it| is_used(&it.cell));
        let Some((cell, how)) = used.find_map(|it| Some((it.cell, lock(&it.other_locale).clone()?))) else {
            return Ok(());
        };
        let what = format!("the statement needs several cells, and cell {cell} compares texts otherwise: {how}");
        let hint = format!("Name the shard key, or move the shards of cell {cell} to other cells.");
        Err(Failure::Refused(Problem::new("55000", what).hint(&hint)))
    }

    /// Each replica lags by itself. A writer of version 0.2.0 lacks the functions.
    pub(super) fn can_prove_order(&self, cells: &BTreeSet<CellName>) -> bool {
        let all = std::iter::once(&*self.active).chain(&self.span.parked);
        let mut asked = all.filter(|it| cells.contains(&it.node_pools.cell));
        cells.len() > 1 && asked.all(|it| it.access == Access::Write && it.node_pools.proves_order.load(Relaxed))
    }

    /// Returns the cells that have been marked.
    async fn mark(&mut self, run: &Run, places: &Places) -> Result<BTreeSet<CellName>, Failure> {
        let spread = places.of_spread.iter().filter(|_| run.plan.ending != Ending::Write);
        let cells = BTreeSet::from_iter(places.answers.keys().chain(spread).copied());
        if run.plan.explain.is_some() || !self.can_prove_order(&cells) {
            return Ok(BTreeSet::new());
        }
        self.ask_each(&cells, MARK).await.map(|_| cells)
    }

    /// The law **in order**. All these cells have their snapshots.
    pub(super) async fn prove_order(
        &mut self,
        cells: &BTreeSet<CellName>,
        newer: &BTreeSet<CellName>,
    ) -> Result<Result<(), Discord>, Failure> {
        let missing = self.ask_each(&must_be_current(cells, newer), MISSES).await?;
        Ok(missing.first().map_or(Ok(()), |cell| Err(Discord::Order(*cell))))
    }

    /// Returns the cells that have answered with true.
    async fn ask_each(&mut self, cells: &BTreeSet<CellName>, sql: &str) -> Result<BTreeSet<CellName>, Failure> {
        for &cell in cells {
            self.binding(cell)?.run_aside(&Bound::of(sql, &[]));
        }
        Ok(say_yes(cells, &self.rows_of_each(cells).await?))
    }

    pub(super) async fn rows_of_each(&mut self, cells: &BTreeSet<CellName>) -> Result<Vec<Aside>, Failure> {
        let room = self.session.relay.room(usize::MAX);
        let keep = |cell: &CellName| (*cell, Aside::keeping(Keep::Messages(Arc::clone(&room))));
        self.answers(cells.iter().map(keep)).await
    }

    /// A portal has its snapshot from its `Bind` on. Also returns the marked cells that show a new commit.
    async fn bind_between(
        &mut self,
        cells: &BTreeSet<CellName>,
        what: Option<(&Run, &Places)>,
    ) -> Result<(Vec<[Snapshot; 2]>, BTreeSet<CellName>), Failure> {
        let look = Bound::of(SNAPSHOT, &[]);
        for &cell in cells {
            let mut binding = self.binding(cell)?;
            let what = what.filter(|(run, _)| run.plan.explain.as_ref().is_none_or(|it| it.analyzes));
            if what.is_some_and(|(_, it)| {
                it.believed
                    .get(&cell)
                    .is_some_and(|(serves, _)| *serves & it.written != ShardSet::EMPTY)
            }) {
                binding.run_aside(&Bound::of(LOCK, &[]));
            }
            binding.run_aside(&look);
            let Some((run, places)) = what else { continue };
            if let Some(answers) = places.answers.get(&cell) {
                binding.runs_piece(&run.across.verdict, run.plan.locks && !run.plan.is_write);
                binding.bind_aside(PARTS, &run.bound(answers, Results::Text));
            } else if places.of_spread.contains(&cell) && run.plan.ending != Ending::Write && run.plan.explain.is_none()
            {
                let own = run.plan.rest(run.parameters(), places.strays(cell));
                binding.runs_piece(&run.across.verdict, run.plan.locks);
                binding.bind_aside(&super::spread::portal(&run.across), &run.bound(&own, Results::Clients));
            } else {
                continue;
            }
            if places.marked.contains(&cell) {
                binding.run_aside(&Bound::of(SHOWS_NEW, &[]));
            }
            binding.run_aside(&look);
        }
        let answers = self.rows_of_each(cells).await?;
        let both = |(cell, answer): (&CellName, &Aside)| {
            let all = Vec::from_iter(firsts(answer).filter_map(|it| snapshot(*cell, it)));
            Some([all.first()?.clone(), all.last()?.clone()])
        };
        let seen = cells.iter().zip(&answers).map(both).collect::<Option<_>>();
        Ok((seen.ok_or(Failure::Lost)?, say_yes(cells, &answers)))
    }
}

/// The cells whose answers have the value true.
fn say_yes(cells: &BTreeSet<CellName>, answers: &[Aside]) -> BTreeSet<CellName> {
    let says_yes = |answer| firsts(answer).any(|it| it == b"t");
    let all = cells.iter().zip(answers);
    all.filter_map(|(cell, answer)| says_yes(answer).then_some(*cell))
        .collect()
}
