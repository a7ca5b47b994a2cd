//! Binds a statement's pieces in their cells, again and again until the snapshots are those of one server.
//!
//! [`Snapshot::agree`] is the proof. All else here only makes it likely that the next try has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use synapse_engine_identity::CellName;
use synapse_shard_cut::Route;
use synapse_shard_gate::{NodeRequest, PartRequest};
use synapse_shard_gather::{Ending, Part, Printed, Site, Strays};
use synapse_shard_map::{Discord, Shard, ShardSet, Snapshot, Version};
use synapse_shard_relay::{Aside, Bound, Isolation, Keep, Problem, Results};
use tokio::time::{Instant, sleep, timeout};

use super::stages::PARTS;
use super::{Branches, Run, firsts};
use crate::contact::Contact;
use crate::span::ask::{Failure, interrupted};
use crate::{Endpoint, lock};

pub(super) const SNAPSHOT: &str = "SELECT synapse.snapshot()";
const LOCK: &str = "SELECT synapse.lock_served()";
/// A part commits about a millisecond after its decider, and a switch of shards takes a hundred.
const RETRY_DELAYS: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(10)];
/// A pause that has not helped in this time meets a part that is stuck. Commits then go on for as long.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// How long a writer may take to grant a pause.
const PAUSE_PATIENCE: Duration = Duration::from_millis(1_500);
/// Digests that differ for so long may do so for good.
const EVEN_EVERY: Duration = Duration::from_secs(2);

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
    believed: Believed,
    read: ShardSet,
    written: ShardSet,
}

/// How a session's snapshots have failed to agree so far. It outlasts a repeat.
pub(crate) struct Discords {
    since: Instant,
    evened: Instant,
    pause: Option<Pause>,
}

/// Some writers decide no commit until it is dropped.
struct Pause {
    read: u64,
    since: Instant,
    writers: Vec<Arc<Contact>>,
}

impl Drop for Pause {
    fn drop(&mut self) {
        for writer in &self.writers {
            writer.tell(NodeRequest::Part(PartRequest::Resume(self.read)));
        }
    }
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
            let places = self.places(run, believed);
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
            let seen = self.bind_between(&cells, Some((run, &places))).await?;
            let agreed = match reads.then(|| Snapshot::agree(&seen, places.read)) {
                // Commits that were held back for it would go on just as it runs. It takes its second way instead.
                Some(Err(Discord::Commits(..))) if run.plan.is_unproven => Ok(()),
                agreed => agreed.unwrap_or(Ok(())),
            };
            let agreed = agreed.and_then(|()| Snapshot::admit_write(&seen, places.written));
            let found = Vec::from_iter(seen.iter().map(|[_, it]| (it.cell, belief(it.serves, it.holds))));
            let is_as_believed = found.iter().all(|(cell, it)| places.believed.get(cell) == Some(it));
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
                Err(discord @ Discord::Commits(..)) => self.wait_for(discord).await.map(|()| places.believed)?,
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
        let believed = self.believe_map();
        self.join(believed.into_keys().chain([wanted])).await?;
        let seen = loop {
            let cells = std::iter::once(&*self.active)
                .chain(&self.span.parked)
                .map(|it| it.node_pools.cell);
            let seen = self.bind_between(&cells.collect(), None).await?;
            match Snapshot::agree(&seen, ShardSet::ALL) {
                Ok(()) => break seen,
                Err(Discord::Unasked(cell)) => self.join([cell]).await?,
                Err(discord) => return Err(self.repeat_for(discord).await),
            }
        };
        (self.session.discords, self.span.snapshots) = (None, seen.into_iter().map(|[it, _]| it).collect());
        Ok(())
    }

    /// A portal has its snapshot from its `Bind` on.
    async fn bind_between(
        &mut self,
        cells: &BTreeSet<CellName>,
        what: Option<(&Run, &Places)>,
    ) -> Result<Vec<[Snapshot; 2]>, Failure> {
        let (look, room) = (Bound::of(SNAPSHOT, &[]), self.session.relay.room(usize::MAX));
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
            binding.run_aside(&look);
        }
        let answers = self
            .answers(
                cells
                    .iter()
                    .map(|it| (*it, Aside::keeping(Keep::Messages(Arc::clone(&room))))),
            )
            .await?;
        let both = |(cell, answer): (&CellName, &Aside)| {
            let all = Vec::from_iter(firsts(answer).filter_map(|it| snapshot(*cell, it)));
            Some([all.first()?.clone(), all.last()?.clone()])
        };
        cells
            .iter()
            .zip(&answers)
            .map(both)
            .collect::<Option<_>>()
            .ok_or(Failure::Lost)
    }

    /// The home's snapshot cannot change. So the transaction begins again, if it can.
    async fn repeat_for(&mut self, discord: Discord) -> Failure {
        if !self.session.binding(self.active).can_give_way() {
            let why = match discord {
                Discord::Shards | Discord::Unasked(_) => "Shards have moved since it took its snapshot.",
                Discord::Commits(..) => "A transaction in several cells has committed since it took its snapshot.",
            };
            let problem = Problem::new(
                "40001",
                "could not serialize access, because the transaction needs a further cell",
            );
            return Failure::Refused(
                problem
                    .detail(why)
                    .hint("Run it again, and let its first query read all cells."),
            );
        }
        if let Err(failure) = self.wait_for(discord).await {
            return failure;
        }
        self.session.binding(self.active).gives_way();
        self.session.endpoint.metrics.rerouted.add(1);
        Failure::GivenWay
    }

    /// Makes it likely that the next try succeeds.
    async fn wait_for(&mut self, discord: Discord) -> Result<(), Failure> {
        let (endpoint, now, cells) = (Arc::clone(&self.session.endpoint), Instant::now(), self.believe_map());
        endpoint.metrics.snapshots_repeated.add(1);
        if let Some(problem) = interrupted(&self.session.client) {
            self.session.client.cancel_done();
            return Err(Failure::Refused(problem));
        }
        let new = || {
            Box::new(Discords {
                since: now,
                evened: now,
                pause: None,
            })
        };
        let discords = self.session.discords.get_or_insert_with(new);
        if now - discords.since > endpoint.config().wait_timeout {
            self.session.discords = None;
            return Err(Failure::Refused(timed_out(discord, endpoint.config().wait_timeout)));
        }
        match (discord, discords.pause.take()) {
            (Discord::Shards | Discord::Unasked(_), _) => sleep(RETRY_DELAYS[1]).await,
            (Discord::Commits(..), Some(pause)) if now - pause.since < PAUSE_MAX => {
                discords.pause = Some(pause);
                sleep(RETRY_DELAYS[0]).await;
            }
            (Discord::Commits(..), Some(pause)) => {
                drop(pause);
                sleep(PAUSE_MAX).await;
                if now - discords.evened > EVEN_EVERY {
                    ask_writer(&endpoint, CellName::MAIN, PartRequest::Even).await;
                    discords.evened = Instant::now();
                }
            }
            (Discord::Commits(..), None) => discords.pause = Some(pause(&endpoint, cells.into_keys()).await),
        }
        Ok(())
    }
}

/// In the order of the cells, so that no two reads wait for each other.
async fn pause(endpoint: &Endpoint, cells: impl Iterator<Item = CellName>) -> Pause {
    let mut pause = Pause {
        read: rand::random(),
        since: Instant::now(),
        writers: Vec::new(),
    };
    for cell in cells {
        pause
            .writers
            .extend(ask_writer(endpoint, cell, PartRequest::Pause(pause.read)).await);
    }
    pause.since = Instant::now();
    pause
}

/// Nothing depends on the answer. Returns the writer that was asked.
async fn ask_writer(endpoint: &Endpoint, cell: CellName, request: PartRequest) -> Option<Arc<Contact>> {
    let writer = Arc::clone(&lock(&endpoint.cells).of(cell).writer.as_ref()?.contact);
    let answer = timeout(PAUSE_PATIENCE, writer.ask(NodeRequest::Part(request))).await;
    tracing::trace!(%cell, ?answer, "a read of several cells has asked a writer for help");
    Some(writer)
}

fn timed_out(discord: Discord, limit: Duration) -> Problem {
    let (why, hint) = match discord {
        Discord::Shards | Discord::Unasked(_) => (
            "Some shards are between two cells.".to_owned(),
            "Run it again. `synapsectl status` shows the move.",
        ),
        Discord::Commits(one, other) => (
            format!("The cells {one} and {other} do not show the same commits."),
            "Run it again. `synapsectl cell settle` shows the transactions that have not ended.",
        ),
    };
    Problem::new("40001", format!("the cells have not shown one state within {limit:?}"))
        .detail(&why)
        .hint(hint)
}
