//! Drops what this node keeps of members that were removed, once it needs nothing of them any more.

use synapse_engine_context::error::Error;
use synapse_engine_context::stream::lock;
use synapse_engine_context::{feeds, sql};
use synapse_engine_identity::Origin;

use super::Applier;

impl Applier {
    /// Whether nothing is needed any more of a member that was removed.
    pub(super) fn is_spent(&self, origin: Origin) -> bool {
        lock(&self.kernel).is_spent(origin)
    }

    /// Drops the replication origins and the logs of past members. An origin that is still in use is dropped later.
    pub(super) async fn drop_past(&mut self) -> Result<(), Error> {
        let origins = self.shared.logs.journal.origins().into_iter();
        let floors = feeds::floors(&self.shared);
        let is_read = |origin: &Origin| {
            let log = self.shared.logs.journal.existing(*origin);
            log.is_none_or(|log| feeds::floor_of(&floors, *origin) >= log.end())
        };
        let spent: Vec<Origin> = origins
            .filter(|origin| self.is_spent(*origin) && is_read(origin))
            .collect();
        for origin in spent {
            self.queues.remove(&origin);
            self.sessions.remove(&origin);
            let name = synapse_engine_setup::origin_name(&origin);
            let mut client = sql::connect(&self.shared, "setup").await?;
            match synapse_engine_setup::drop_origin(&mut client, &name).await {
                Ok(_) => {
                    let _pruning = self.shared.logs.pruning.lock().await;
                    self.shared.logs.journal.remove(origin)?;
                    tracing::info!(%origin, "dropped the local state of a removed member");
                }
                Err(synapse_engine_setup::Error::OriginActive { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
