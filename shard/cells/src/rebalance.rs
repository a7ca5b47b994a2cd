//! Evens the cells, on the writer of `main`. It stores that this is due, and no plan: the next writer makes its own.

pub(crate) mod balance;
pub(crate) mod settings;
mod survey;

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_identity::{CellName, Region};
use synapse_shard_map::{Shard, ShardSet};
use synapse_wal_retry::{Failures, Schedule};
use tokio::time::{Instant, sleep, timeout};

use crate::adding::Roster;
use crate::error::Error;
use crate::homes;
use crate::moves::plan::{self, Plan, PlannedMove};
use crate::rebalance::balance::{Balance, BalanceChange, When};
use crate::rebalance::settings::Balancer;
use crate::rebalance::survey::Survey;
use crate::writers::{Writers, in_cell};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);
/// The pause after a failure doubles from the first to the second.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(600);
/// An overloaded cell has to be found so in this many looks in a row. Each reads a sample of all sharded tables.
const LOOKS: u32 = 6;

/// Plans and makes the moves that even the cells.
#[derive(Clone, Copy)]
pub(crate) struct Rebalancer<'a> {
    pub(crate) writers: &'a Writers,
    pub(crate) balancer: &'a Balancer,
    pub(crate) roster: &'a Roster,
}

impl<'a> Rebalancer<'a> {
    /// The future is boxed because it asks the cells by [`Writers::ask`], which is what has called it.
    pub(crate) fn answer(self, change: BalanceChange, confirm: bool) -> BoxFuture<'a, Result<Plan, Error>> {
        Box::pin(async move {
            let (mut settings, added) = (self.balancer.read().await?, self.roster.added(false).await?);
            settings.apply(&change);
            let mut plan = match change.cells().find(|cell| !added.contains(cell)) {
                Some(cell) => Plan::with_obstacle(Error::NotAdded(cell).to_string()),
                None => self.plan_evenly(&settings, &added).await?,
            };
            if confirm && plan.obstacles.is_empty() {
                let due = |balance: &mut Balance| {
                    balance.apply(&change);
                    balance.due = true;
                };
                self.balancer.change(due).await?;
                plan.begun = true;
            }
            Ok(plan)
        })
    }

    /// The same for a home. To take one away needs no move, and so no other cell.
    pub(crate) fn give_home(
        self,
        shards: ShardSet,
        region: Option<Region>,
        confirm: bool,
    ) -> BoxFuture<'a, Result<Plan, Error>> {
        Box::pin(async move {
            let (mut settings, region) = (self.balancer.read().await?, region.as_ref());
            let mut plan = match homes::change(&mut settings.homes, shards, region) {
                Err(obstacle) => Plan::with_obstacle(obstacle.to_string()),
                Ok(()) if region.is_none() => Plan::default(),
                Ok(()) => self.plan_evenly(&settings, &self.roster.added(false).await?).await?,
            };
            if confirm && plan.obstacles.is_empty() {
                // Another request may have given them a home since.
                let mut changed = Ok(());
                let store = |balance: &mut Balance| {
                    changed = homes::change(&mut balance.homes, shards, region);
                    balance.due |= changed.is_ok() && region.is_some();
                };
                self.balancer.change(store).await?;
                plan.begun = changed.is_ok();
                plan.obstacles.extend(changed.err().map(|it| it.to_string()));
            }
            Ok(plan)
        })
    }

    /// A move that runs is no obstacle: the writer waits for it, and plans again.
    async fn plan_evenly(self, settings: &Balance, cells: &BTreeSet<CellName>) -> Result<Plan, Error> {
        let mut survey = Survey::take(self.writers, cells).await?;
        let layout = survey.layout(settings, &self.balancer.state().load);
        let planned = match layout.and_then(|layout| layout.plan().map_err(Error::Move)) {
            Ok(planned) => planned,
            Err(obstacle) => return Ok(Plan::with_obstacle(obstacle.to_string())),
        };
        let moves = Vec::from_iter(planned.into_iter().map(|planned| survey.sized(planned)));
        let takes_part = |cell| {
            moves
                .iter()
                .any(|planned| planned.source == cell || planned.target == cell)
        };
        survey.placements.retain(|placement| takes_part(placement.cell));
        for placement in &mut survey.placements {
            placement.moving = None;
        }
        let mut obstacles = Vec::from_iter(plan::obstacles(self.writers, &survey.placements).await?);
        obstacles.extend(plan::unfit_targets(self.writers, &moves).await);
        Ok(Plan {
            moves,
            obstacles,
            begun: false,
        })
    }

    pub(crate) async fn run(self) {
        let mut failures = Failures::to("rebalance");
        let mut retries = Schedule::doubling(RETRY_DELAY, RETRY_DELAY_MAX);
        loop {
            let (outcome, changed) = (self.even_if_due().await, self.balancer.changed.notified());
            failures.note(outcome.as_ref());
            self.balancer.state().moves_left = 0;
            // A difference of the copy stays on show while it has paused rebalancing.
            if let Err(error) = outcome {
                self.balancer.state().failure = Some(error.to_string());
                tokio::select! {
                    biased;
                    _ = retries.wait() => {}
                    () = changed => {}
                }
            } else {
                retries.reset();
                timeout(POLL_INTERVAL, changed).await.ok();
            }
        }
    }

    async fn even_if_due(self) -> Result<(), Error> {
        // A lost server shows in other ways.
        let Ok(settings) = self.balancer.read().await else {
            return Ok(());
        };
        self.balancer.publish_homes(&settings).await?;
        if settings.paused || !settings.due && settings.when != When::Load {
            return Ok(());
        }
        // This waits for a cell that is being added.
        let cells = self.roster.added(settings.due).await?;
        if !settings.due {
            return self.look_for_overload(&settings, &cells).await;
        }
        for &cell in &cells {
            let (placement, progress) = in_cell(cell, self.writers.status(cell).await)?;
            if placement.moving.is_some() || progress.sends {
                return Ok(());
            }
        }
        // It plans once: sizes from a sample could send a shard back and forth.
        let Plan { moves, obstacles, .. } = self.plan_evenly(&settings, &cells).await?;
        if let Some(obstacle) = obstacles.into_iter().next() {
            return Err(Error::Obstacle(obstacle));
        }
        for (done, planned) in moves.iter().enumerate() {
            {
                // A pause finds the move that has begun before it.
                let _unchanged = self.balancer.changing.lock().await;
                if self.balancer.read().await? != settings {
                    return Ok(());
                }
                plan::begin(self.writers, planned).await?;
            }
            self.balancer.has_begun(moves.len() - done);
            self.until_moved(planned).await?;
        }
        self.balancer
            .change(|balance| balance.due &= *balance != settings)
            .await
    }

    /// Only the placements say how a move has ended. The cells answer at different moments, so one look can miss it in both.
    async fn until_moved(self, planned: &PlannedMove) -> Result<(), Error> {
        let (shards, mut was_over): (ShardSet, _) = (planned.shards.parse().map_err(Error::Move)?, false);
        loop {
            sleep(FOLLOW_INTERVAL).await;
            let (source, target) =
                tokio::join!(self.writers.status(planned.source), self.writers.status(planned.target));
            let ((from, sent), (to, _)) = (in_cell(planned.source, source)?, in_cell(planned.target, target)?);
            let is_over = from.moving.is_none() && to.moving.is_none() && !sent.sends;
            if !(std::mem::replace(&mut was_over, is_over) && is_over) {
                continue;
            } else if shards - to.serves == ShardSet::EMPTY || self.balancer.read().await?.paused {
                return Ok(());
            } else if sent.differs {
                self.balancer.change(|balance| balance.paused = true).await?;
            }
            let why = sent
                .failure
                .unwrap_or_else(|| "its cell has got another writer".to_owned());
            return Err(Error::Undone { shards, why });
        }
    }

    async fn look_for_overload(self, settings: &Balance, cells: &BTreeSet<CellName>) -> Result<(), Error> {
        let (at, in_a_row) = *self.balancer.state().looked.get_or_insert_with(|| (Instant::now(), 0));
        if at.elapsed() < Duration::from_secs(settings.overload_seconds) / LOOKS {
            return Ok(());
        }
        let survey = Survey::take(self.writers, cells).await?;
        let new = self.writers.node.writer.cell.take_load();
        let is_due = {
            let mut state = self.balancer.state();
            let sum = |at| state.load.get(at).unwrap_or(&0) / 2 + new.get(at).unwrap_or(&0);
            state.load = (0..Shard::COUNT).map(sum).collect();
            let layout = survey.layout(settings, &state.load);
            let helps =
                layout.is_ok_and(|layout| layout.is_overloaded() && layout.plan().is_ok_and(|moves| !moves.is_empty()));
            let in_a_row = if helps { in_a_row + 1 } else { 0 };
            (state.looked, state.failure) = (Some((Instant::now(), in_a_row % LOOKS)), None);
            in_a_row == LOOKS
        };
        if is_due && self.balancer.has_sharded_tables().await? {
            tracing::info!("a cell is overloaded, so rebalancing begins");
            self.balancer.change(|balance| balance.due = true).await?;
        }
        Ok(())
    }
}
