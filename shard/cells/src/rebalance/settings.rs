//! The settings for rebalancing in `synapse.balance`, and what the writer of `main` knows beside them.

use std::sync::{Arc, Mutex, MutexGuard};

use synapse_engine_context::shared::UNPOISONED;
use synapse_engine_writer::Tenure;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_postgres::types::Type;

use crate::error::Error;
use crate::node::Node;
use crate::rebalance::balance::{Balance, Rebalancing};

const READ: &str = "SELECT settings::text FROM synapse.balance";
const WRITE: &str = "INSERT INTO synapse.balance (settings) VALUES ($1::jsonb) \
    ON CONFLICT (only_row) DO UPDATE SET settings = excluded.settings";
const HAS_SHARDS: &str = "SELECT FROM synapse.kinds WHERE kind = 'sharded' LIMIT 1";

/// What one term of the writer of `main` knows.
#[derive(Debug)]
pub(crate) struct Balancer {
    node: Arc<Node>,
    tenure: Tenure,
    /// Held while the settings change.
    pub(super) changing: tokio::sync::Mutex<()>,
    pub(super) changed: Notify,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) moves_left: usize,
    pub(super) failure: Option<String>,
    /// The transactions of each shard. Each look halves the earlier ones.
    pub(super) load: Vec<u64>,
    /// When it has last looked for an overloaded cell, and how often in a row it has found one.
    pub(super) looked: Option<(Instant, u32)>,
}

impl Balancer {
    pub(crate) fn new(node: Arc<Node>, tenure: Tenure) -> Self {
        Balancer {
            node,
            tenure,
            changing: tokio::sync::Mutex::default(),
            changed: Notify::new(),
            state: Mutex::default(),
        }
    }

    pub(super) fn has_begun(&self, moves_left: usize) {
        let mut state = self.state();
        (state.moves_left, state.failure) = (moves_left, None);
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(UNPOISONED)
    }

    pub(super) async fn read(&self) -> Result<Balance, Error> {
        let rows = self.node.rows(READ, &[]).await?;
        let settings = rows.first().map_or(Ok("{}"), |row| row.try_get(0))?;
        Balance::of_stored(settings).map_err(Error::Balance)
    }

    pub(crate) async fn change(&self, change: impl FnOnce(&mut Balance)) -> Result<(), Error> {
        let _alone = self.changing.lock().await;
        let (mut settings, session) = (self.read().await?, self.node.session().await?);
        change(&mut settings);
        let text = settings.stored().map_err(Error::value)?;
        session.batch_execute("BEGIN").await?;
        session.execute_typed(WRITE, &[(&text, Type::TEXT)]).await?;
        self.tenure.commit(&session).await?;
        self.state().failure = None;
        self.changed.notify_one();
        self.put_homes(&settings).await
    }

    /// The metadata log lacks the homes after a restore, or if a writer has failed between its two steps.
    pub(super) async fn publish_homes(&self, settings: &Balance) -> Result<(), Error> {
        let agreed = self.node.membership.state().unwrap_or_default();
        if agreed.residency().homes() == settings.homes {
            return Ok(());
        }
        let _alone = self.changing.lock().await;
        self.put_homes(&self.read().await?).await?;
        self.state().failure = None;
        Ok(())
    }

    async fn put_homes(&self, settings: &Balance) -> Result<(), Error> {
        let agreed = self.node.membership.state().unwrap_or_default();
        if let Some((name, value)) = agreed.residency().change_to_homes(&settings.homes) {
            self.node.membership.put(&name, value.as_deref()).await?;
        }
        Ok(())
    }

    pub(crate) async fn rebalancing(&self) -> Result<Rebalancing, Error> {
        let (settings, state) = (self.read().await?, self.state());
        Ok(Rebalancing {
            settings,
            moves_left: state.moves_left,
            failure: state.failure.clone(),
        })
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.state().failure.clone()
    }

    /// Once another cell has shards, a table with rows can no longer be sharded.
    pub(crate) async fn has_sharded_tables(&self) -> Result<bool, Error> {
        let session = self.node.session().await?;
        Ok(!session.query_typed(HAS_SHARDS, &[]).await?.is_empty())
    }
}
