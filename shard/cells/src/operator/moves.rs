//! What an operator asks about moves and rebalancing.

use futures_util::future::{BoxFuture, join_all};
use synapse_engine_identity::{CellName, Region};
use synapse_shard_map::ShardSet;

use crate::error::Error;
use crate::homes::{self, Home};
use crate::messages::OfWriter;
use crate::moves::plan::{self, Plan, PlannedMove};
use crate::rebalance::balance::{BalanceChange, Rebalancing};
use crate::service::Moves;
use crate::writers::{ASK_TIMEOUT, SCAN_TIMEOUT};

impl Moves {
    /// Changes nothing. `None` if there is no such cell.
    ///
    /// # Errors
    /// When a cell that takes part does not answer.
    pub fn plan(&self, shards: ShardSet, target: CellName) -> BoxFuture<'_, Result<Option<Plan>, Error>> {
        Box::pin(plan::plan(&self.writers, shards, target))
    }

    /// Has the source's writer begin a move. It goes on without the caller.
    ///
    /// # Errors
    /// When that writer has another move, or does not answer.
    pub fn begin<'a>(&'a self, planned: &'a PlannedMove) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(plan::begin(&self.writers, planned))
    }

    /// Has all cells stop sending, and returns those that were. A move whose shards were given goes on.
    ///
    /// # Errors
    /// When a cell does not answer. The others were told all the same.
    pub fn cancel(&self) -> BoxFuture<'_, Result<Vec<CellName>, Error>> {
        let cancel = async |cell| {
            let was_sending: bool = self.writers.ask_cell(cell, OfWriter::Cancel, ASK_TIMEOUT).await?;
            Ok(was_sending.then_some(cell))
        };
        Box::pin(async move {
            let answers = join_all(self.writers.names().into_iter().map(cancel)).await;
            answers.into_iter().filter_map(Result::transpose).collect()
        })
    }

    /// The moves after which each cell has its share under the changed settings. With `confirm` and without an obstacle these are
    /// stored, and the writer of `main` makes the moves.
    ///
    /// # Errors
    /// When a cell does not answer.
    pub fn rebalance(&self, change: BalanceChange, confirm: bool) -> BoxFuture<'_, Result<Plan, Error>> {
        Box::pin(
            self.writers
                .ask(CellName::MAIN, OfWriter::Rebalance(change, confirm), SCAN_TIMEOUT),
        )
    }

    /// The same for the home of some shards. `None` takes it away.
    ///
    /// # Errors
    /// When a cell does not answer.
    pub fn give_home(
        &self,
        shards: ShardSet,
        region: Option<Region>,
        confirm: bool,
    ) -> BoxFuture<'_, Result<Plan, Error>> {
        Box::pin(async move {
            let agreed = self.writers.node.membership.latest().await?;
            if let Some(old) = agreed.residency().member_without_homes().filter(|_| region.is_some()) {
                return Ok(Plan::with_obstacle(Error::WithoutHomes(old).to_string()));
            }
            let question = OfWriter::Home(shards, region, confirm);
            self.writers.ask(CellName::MAIN, question, SCAN_TIMEOUT).await
        })
    }

    /// The homes, as this node knows them. It asks no other.
    #[must_use]
    pub fn homes(&self) -> Vec<Home> {
        homes::list(&self.writers.node.membership.state().unwrap_or_default())
    }

    /// Which shards are not at home, and which member would not keep them there.
    #[must_use]
    pub fn warnings_of_homes(&self) -> Vec<String> {
        homes::warnings(&self.writers.node.membership.state().unwrap_or_default())
    }

    /// Stops rebalancing and undoes the moves that can be undone, or lets it go on.
    ///
    /// # Errors
    /// When a cell does not answer.
    pub fn pause(&self, paused: bool) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.writers
                .ask_cell::<()>(CellName::MAIN, OfWriter::Pause(paused), ASK_TIMEOUT)
                .await?;
            if paused { self.cancel().await.map(drop) } else { Ok(()) }
        })
    }

    /// Asks the writer of `main`.
    ///
    /// # Errors
    /// When that does not answer.
    pub fn rebalancing(&self) -> BoxFuture<'_, Result<Rebalancing, Error>> {
        Box::pin(async move {
            match self.writers.has_cells() || self.writers.node.membership.state().is_none() {
                true => {
                    self.writers
                        .ask_cell(CellName::MAIN, OfWriter::Rebalancing, ASK_TIMEOUT)
                        .await
                }
                false => Ok(Rebalancing::default()),
            }
        })
    }
}
