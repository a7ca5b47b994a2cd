//! Evens the cells, on the writer of `main`. It stores that this is due, and no plan: the next writer makes its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_identity::CellName;
use synapse_engine_local::error::Error;
use synapse_engine_local::shared::UNPOISONED;
use synapse_shard_map::{Layout, Placement, Planned, Shard, ShardSet, Usage};
use synapse_shard_tables::{ShardSize, Sizes};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_postgres::types::Type;

use crate::messages::OfWriter;
use crate::plan::{PATIENCE, Plan, PlannedMove, SCAN_PATIENCE, in_cell, not_added};
use crate::writing::Writing;
use crate::{Balance, BalanceChange, Moves, Rebalancing, When, failure};

const LOOK_EVERY: Duration = Duration::from_secs(1);
const FOLLOW_EVERY: Duration = Duration::from_millis(200);
/// The pause after a failure doubles from the first to the second.
const RETRY_AFTER: (Duration, Duration) = (Duration::from_secs(5), Duration::from_secs(600));
/// An overloaded cell has to be found so in this many looks in a row. Each reads a sample of all sharded tables.
const LOOKS: u32 = 6;
const READ: &str = "SELECT settings::text FROM synapse.balance";
const WRITE: &str = "INSERT INTO synapse.balance (settings) VALUES ($1::jsonb) \
    ON CONFLICT (only_row) DO UPDATE SET settings = excluded.settings";
const HAS_SHARDS: &str = "SELECT FROM synapse.kinds WHERE kind = 'sharded' LIMIT 1";

/// What one term of the writer of `main` knows.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    /// Held while the settings change.
    changing: tokio::sync::Mutex<()>,
    changed: Notify,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    moves_left: usize,
    failure: Option<String>,
    /// The transactions of each shard. Each look halves the earlier ones.
    load: Vec<u64>,
    /// When it has last looked for an overloaded cell, and how often in a row it has found one.
    looked: Option<(Instant, u32)>,
}

/// The cells as they are.
struct Survey {
    placements: Vec<Placement>,
    served: BTreeMap<Shard, (CellName, ShardSize)>,
}

impl Balancer {
    fn has_begun(&self, moves_left: usize) {
        let mut state = self.state();
        (state.moves_left, state.failure) = (moves_left, None);
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }
}

impl Writing {
    async fn read_balance(&self) -> Result<Balance, Error> {
        let session = self.term.node.session().await?;
        let rows = session.query_typed(READ, &[]).await?;
        self.term.node.keep(session);
        let settings = rows.first().map_or(Ok("{}"), |row| row.try_get(0))?;
        serde_json::from_str(settings).map_err(|error| failure(format!("synapse.balance cannot be read: {error}")))
    }

    pub(crate) async fn change_balance(&self, change: impl FnOnce(&mut Balance)) -> Result<(), Error> {
        let _alone = self.balancer.changing.lock().await;
        let (mut settings, session) = (self.read_balance().await?, self.term.node.session().await?);
        change(&mut settings);
        let settings = serde_json::to_string(&settings).map_err(failure)?;
        session.batch_execute("BEGIN").await?;
        session.execute_typed(WRITE, &[(&settings, Type::TEXT)]).await?;
        self.term.tenure.commit(&session).await?;
        self.balancer.state().failure = None;
        self.balancer.changed.notify_one();
        Ok(())
    }

    pub(crate) async fn rebalancing(&self) -> Result<Rebalancing, Error> {
        let (settings, state) = (self.read_balance().await?, self.balancer.state());
        Ok(Rebalancing {
            settings,
            moves_left: state.moves_left,
            failure: state.failure.clone(),
        })
    }

    pub(crate) fn rebalancing_failure(&self) -> Option<String> {
        self.balancer.state().failure.clone()
    }

    /// Once another cell has shards, a table with rows can no longer be sharded.
    pub(crate) async fn has_sharded_tables(&self) -> Result<bool, Error> {
        let session = self.term.node.session().await?;
        Ok(!session.query_typed(HAS_SHARDS, &[]).await?.is_empty())
    }
}

impl Moves {
    /// The moves after which each cell has its share under the changed settings. With `confirm` and without an obstacle these are
    /// stored, and the writer of `main` makes the moves.
    ///
    /// # Errors
    /// When a cell does not answer.
    pub fn rebalance(&self, change: BalanceChange, confirm: bool) -> BoxFuture<'_, Result<Plan, Error>> {
        Box::pin(self.ask(CellName::MAIN, OfWriter::Rebalance(change, confirm), SCAN_PATIENCE))
    }

    /// Stops rebalancing and undoes the moves that can be undone, or lets it go on.
    ///
    /// # Errors
    /// When a cell does not answer.
    pub fn pause(&self, paused: bool) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            in_cell(
                CellName::MAIN,
                self.ask::<()>(CellName::MAIN, OfWriter::Pause(paused), PATIENCE).await,
            )?;
            if paused { self.cancel().await.map(drop) } else { Ok(()) }
        })
    }

    /// Asks the writer of `main`.
    ///
    /// # Errors
    /// When that does not answer.
    pub fn rebalancing(&self) -> BoxFuture<'_, Result<Rebalancing, Error>> {
        Box::pin(async move {
            match self.has_cells() || self.node.membership.state().is_none() {
                true => in_cell(
                    CellName::MAIN,
                    self.ask(CellName::MAIN, OfWriter::Rebalancing, PATIENCE).await,
                ),
                false => Ok(Rebalancing::default()),
            }
        })
    }

    /// It asks the cells by [`Moves::ask`], which is what has called it.
    pub(crate) fn answer_rebalance<'a>(
        &'a self,
        main: &'a Writing,
        change: BalanceChange,
        confirm: bool,
    ) -> BoxFuture<'a, Result<Plan, Error>> {
        Box::pin(async move {
            let (mut settings, added) = (main.read_balance().await?, main.added(false).await?);
            settings.apply(&change);
            let mut plan = match change.cells().find(|it| !added.contains(it)) {
                Some(cell) => Plan::with_obstacle(not_added(cell)),
                None => self.plan_evenly(main, &settings, &added).await?,
            };
            if confirm && plan.obstacles.is_empty() {
                let due = |it: &mut Balance| {
                    it.apply(&change);
                    it.due = true;
                };
                main.change_balance(due).await?;
                plan.begun = true;
            }
            Ok(plan)
        })
    }

    async fn survey(&self, cells: &BTreeSet<CellName>) -> Result<Survey, Error> {
        let (mut placements, mut served) = (Vec::new(), BTreeMap::new());
        for &cell in cells {
            let (placement, _) = in_cell(cell, self.status(cell).await)?;
            let sizes: Sizes = in_cell(cell, self.ask(cell, OfWriter::Sizes, SCAN_PATIENCE).await)?;
            let own = ShardSet::ALL.iter().zip(sizes.shards);
            served.extend(
                own.filter(|(it, _)| placement.serves.contains(*it))
                    .map(|(shard, size)| (shard, (cell, size))),
            );
            placements.push(placement);
        }
        Ok(Survey { placements, served })
    }

    /// A move that runs is no obstacle: the writer waits for it, and plans again.
    async fn plan_evenly(&self, main: &Writing, settings: &Balance, cells: &BTreeSet<CellName>) -> Result<Plan, Error> {
        let mut survey = self.survey(cells).await?;
        let layout = survey.layout(settings, &main.balancer.state().load);
        let planned = match layout.and_then(|it| it.plan().map_err(|error| error.to_string())) {
            Ok(planned) => planned,
            Err(obstacle) => return Ok(Plan::with_obstacle(obstacle)),
        };
        let moves = Vec::from_iter(planned.into_iter().map(|it| survey.sized(it)));
        let takes_part = |cell| moves.iter().any(|it| it.source == cell || it.target == cell);
        survey.placements.retain(|it| takes_part(it.cell));
        survey.placements.iter_mut().for_each(|it| it.moving = None);
        let mut obstacles = Vec::from_iter(self.obstacles(&survey.placements).await?);
        obstacles.extend(self.other_locales(&moves).await);
        Ok(Plan {
            moves,
            obstacles,
            begun: false,
        })
    }

    pub(crate) async fn keep_even(&self, main: &Writing) {
        let mut pause = RETRY_AFTER.0;
        loop {
            let outcome = self.even_if_due(main).await;
            let why = outcome.err().map(|error| error.to_string());
            why.iter()
                .for_each(|why| tracing::warn!(why, ?pause, "rebalancing has failed; retrying"));
            let wait = if why.is_some() { pause } else { LOOK_EVERY };
            pause = if why.is_some() {
                (2 * pause).min(RETRY_AFTER.1)
            } else {
                RETRY_AFTER.0
            };
            main.balancer.state().moves_left = 0;
            // A difference of the copy stays on show while it has paused rebalancing.
            if why.is_some() {
                main.balancer.state().failure = why;
            }
            timeout(wait, main.balancer.changed.notified()).await.ok();
        }
    }

    async fn even_if_due(&self, main: &Writing) -> Result<(), Error> {
        // A lost server shows in other ways.
        let Ok(settings) = main.read_balance().await else {
            return Ok(());
        };
        if settings.paused || !settings.due && settings.when != When::Load {
            return Ok(());
        }
        // This waits for a cell that is being added.
        let cells = main.added(settings.due).await?;
        if !settings.due {
            return self.look_for_overload(main, &settings, &cells).await;
        }
        for &cell in &cells {
            let (placement, progress) = in_cell(cell, self.status(cell).await)?;
            if placement.moving.is_some() || progress.sends {
                return Ok(());
            }
        }
        // It plans once: sizes from a sample could send a shard back and forth.
        let Plan { moves, obstacles, .. } = self.plan_evenly(main, &settings, &cells).await?;
        obstacles.first().map_or(Ok(()), |it| Err(failure(it)))?;
        for (done, it) in moves.iter().enumerate() {
            {
                // A pause finds the move that has begun before it.
                let _unchanged = main.balancer.changing.lock().await;
                if main.read_balance().await? != settings {
                    return Ok(());
                }
                self.begin(it).await?;
            }
            main.balancer.has_begun(moves.len() - done);
            self.until_moved(main, it).await?;
        }
        main.change_balance(|it| it.due &= *it != settings).await
    }

    /// Only the placements say how a move has ended. The cells answer at different moments, so one look can miss it in both.
    async fn until_moved(&self, main: &Writing, it: &PlannedMove) -> Result<(), Error> {
        let (shards, mut was_over): (ShardSet, _) = (it.shards.parse().map_err(failure)?, false);
        loop {
            sleep(FOLLOW_EVERY).await;
            let (source, target) = tokio::join!(self.status(it.source), self.status(it.target));
            let ((from, sent), (to, _)) = (in_cell(it.source, source)?, in_cell(it.target, target)?);
            let is_over = from.moving.is_none() && to.moving.is_none() && !sent.sends;
            if !(std::mem::replace(&mut was_over, is_over) && is_over) {
                continue;
            } else if shards - to.serves == ShardSet::EMPTY || main.read_balance().await?.paused {
                return Ok(());
            } else if sent.differs {
                main.change_balance(|it| it.paused = true).await?;
            }
            let why = sent
                .failure
                .unwrap_or_else(|| "its cell has got another writer".to_owned());
            return Err(failure(format!("the move of shards {shards} was undone: {why}")));
        }
    }

    async fn look_for_overload(
        &self,
        main: &Writing,
        settings: &Balance,
        cells: &BTreeSet<CellName>,
    ) -> Result<(), Error> {
        let (at, in_a_row) = *main.balancer.state().looked.get_or_insert_with(|| (Instant::now(), 0));
        if at.elapsed() < Duration::from_secs(settings.overload_seconds) / LOOKS {
            return Ok(());
        }
        let (survey, new) = (self.survey(cells).await?, self.node.writer.cell.take_load());
        let is_due = {
            let mut state = main.balancer.state();
            let sum = |at| state.load.get(at).unwrap_or(&0) / 2 + new.get(at).unwrap_or(&0);
            state.load = (0..Shard::COUNT).map(sum).collect();
            let layout = survey.layout(settings, &state.load);
            let helps = layout.is_ok_and(|it| it.is_overloaded() && it.plan().is_ok_and(|moves| !moves.is_empty()));
            let in_a_row = if helps { in_a_row + 1 } else { 0 };
            (state.looked, state.failure) = (Some((Instant::now(), in_a_row % LOOKS)), None);
            in_a_row == LOOKS
        };
        if is_due && main.has_sharded_tables().await? {
            tracing::info!("a cell is overloaded, so rebalancing begins");
            main.change_balance(|it| it.due = true).await?;
        }
        Ok(())
    }
}

impl Survey {
    fn layout(&self, settings: &Balance, load: &[u64]) -> Result<Layout, String> {
        let load = if settings.when == When::Load { load } else { &[] };
        // Files do not shrink when rows leave. By their bytes, a cell that has given shards would look as full as before.
        let usage = |(shard, (cell, size)): (&Shard, &(CellName, ShardSize))| {
            let transactions = load.get(usize::from(shard.0)).copied().unwrap_or_default();
            (
                *cell,
                Usage {
                    bytes: size.rows,
                    transactions,
                },
            )
        };
        Ok(Layout {
            shards: Vec::from_iter(self.served.iter().map(usage)).try_into().map_err(|_| {
                let missing = ShardSet::ALL - self.served.keys().copied().collect();
                format!(
                    "no cell serves the shards {missing}; hint: try again when `synapsectl cell list` shows no move"
                )
            })?,
            capacities: self
                .placements
                .iter()
                .map(|it| (it.cell, settings.capacity(it.cell)))
                .collect(),
            pins: settings
                .pins
                .iter()
                .map(|(shard, cell)| (Shard(*shard), *cell))
                .collect(),
        })
    }

    fn sized(&self, Planned { source, target, shards }: Planned) -> PlannedMove {
        PlannedMove {
            source,
            target,
            shards: shards.to_string(),
            rows: shards.iter().map(|it| self.served[&it].1.rows).sum(),
            bytes: shards.iter().map(|it| self.served[&it].1.bytes).sum(),
        }
    }
}
