//! What the applier shares with the tasks beside it.

use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use synapse_engine_context::error::Error;
use synapse_engine_context::peer::Trying;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables;
use tokio::sync::Notify;
use tokio_postgres::Client;

use crate::conflicts::Conflicts;
use crate::left_behind::LeftBehind;
use crate::orphans::{self, Orphans};

/// The work that applying leaves to other tasks: what is to be reported, mended or sent.
#[derive(Debug)]
pub struct Applying {
    /// The node.
    pub shared: Arc<Shared>,
    /// Signals that the applier has more blocks to take.
    pub(crate) blocks_ready: Notify,
    /// The re-check that has failed each time so far, if there is one.
    pub rechecking: Mutex<Option<Trying>>,
    /// Conflicts as they were decided.
    pub conflicts: Conflicts,
    /// Rows whose foreign key refers to nothing.
    pub orphans: Orphans,
    pub(crate) left_behind: LeftBehind,
}

impl Applying {
    /// With nothing in it.
    pub fn new(shared: Arc<Shared>) -> Applying {
        Applying {
            blocks_ready: Notify::new(),
            rechecking: Mutex::default(),
            conflicts: Conflicts::new(&shared.config.conflicts),
            orphans: Orphans::default(),
            left_behind: LeftBehind::default(),
            shared,
        }
    }

    /// Reads the catalogue anew: the tables, and the foreign keys between them.
    pub fn refresh<'a>(&'a self, client: &'a mut Client) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            tables::refresh(&self.shared, client).await?;
            orphans::refresh(self, client).await?;
            Ok(())
        })
    }
}
