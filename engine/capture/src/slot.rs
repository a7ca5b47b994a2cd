//! The slot that capture reads from.

use std::sync::Arc;

use synapse_engine_context::error::Error;
use synapse_engine_context::messages;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::state::Join;
use synapse_engine_identity::VersionVector;
use synapse_wal_client::{Connection, Kind, LogicalSlot, Session, SlotLife, SlotSnapshot};

/// Creates the slot, and the progress from which capture begins. After a crash in between, both are created again.
/// `applied` is what this node contains of other origins when its stream begins. `then` changes the state of joining in
/// the same step.
pub async fn make_slot(
    shared: &Arc<Shared>,
    client: &tokio_postgres::Client,
    applied: VersionVector,
    then: impl FnOnce(&mut Join),
) -> Result<(), Error> {
    synapse_engine_setup::drop_slot(client, &shared.server.slot).await?;
    shared.logs.journal.remove(shared.me)?;
    let mut connection = Connection::connect(&shared.config.postgres.dsn, Kind::Logical, &Session::default()).await?;
    let slot = LogicalSlot {
        life: SlotLife::Permanent,
        snapshot: SlotSnapshot::None,
    };
    let created = connection.create_logical_slot(&shared.server.slot, slot).await?;
    connection.close().await?;
    let log = shared.logs.own()?;
    let start = created.consistent_point;
    log.begin_after(start)?;
    let progress = synapse_engine_replication::Progress {
        captured: start,
        applied,
        ..Default::default()
    };
    log.append_progress(start, &messages::encode(&progress))?;
    log.sync()?;
    shared.logs.allow_shipping(start);
    shared.change_state(|state| {
        (state.slot_created, state.start) = (true, start);
        then(&mut state.join);
    })
}
