//! Prepares the server: checks it, sets it up and makes the slot.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use synapse_engine_capture::slot::make_slot;
use synapse_engine_context::check::wanted;
use synapse_engine_context::damage::RESYNC;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::state::Join;
use synapse_engine_context::{parts, sql};
use synapse_engine_identity::VersionVector;
use synapse_engine_join::clear;
use synapse_engine_setup::Recorded;
use synapse_wal_types::Lsn;
use tokio_postgres::Client;

/// Checks that the server is the same as before, installs what capture needs, and makes the slot. Returns the server's
/// major version.
pub(crate) async fn prepare(shared: &Arc<Shared>) -> Result<u16, Error> {
    let mut client = sql::connect(shared, "setup").await?;
    if let Join::Replacing { from } = shared.state().join {
        clear(shared, &mut client, from).await?;
    }
    let recorded = synapse_engine_setup::recorded_node(&client).await?;
    let state = shared.state();
    match recorded {
        Some((origin, _)) if origin != shared.me && state.slot_created => {
            return Err(Error::Refused(format!(
                "the database belongs to {origin}, the data directory to {}; one of them was restored or replaced; \
                 hint: resync this node",
                shared.me
            )));
        }
        Some((origin, _)) if origin.node == shared.me.node && (origin != shared.me || !state.set_up) => {
            return Err(Error::Refused(format!(
                "the database was set up as {origin}, and the data directory is new; hint: restore the data \
                 directory, or save unreplicated rows with pg_dump and resync this node: \
                 synapsectl node join --from PEER --replace-local --confirm"
            )));
        }
        Some((_, recorded)) => {
            let slot = state.slot_created.then(|| shared.server.slot.clone());
            synapse_engine_setup::identity_check(&client, &Recorded { slot, ..recorded }).await?;
        }
        None if state.slot_created => {
            return Err(Error::Refused("the database was detached or replaced, and the data directory is older; hint: give this node a new data directory".to_owned()));
        }
        // This is recorded before the set-up is done, because two incarnations that begin within the same second have
        // the same number.
        None if !state.set_up => shared.change_state(|state| state.set_up = true)?,
        None => {}
    }
    // The locks of a schema change would stop all that follows.
    parts::roll_back_all(shared, &client).await?;
    if synapse_engine_setup::parts_in_doubt(&client).await?.is_empty() {
        let wanted = wanted(&shared.config, shared.me.incarnation, state.ordinal)?;
        for change in synapse_engine_setup::install(&mut client, &wanted).await?.changes {
            tracing::info!(?change, "changed the database during set-up");
        }
    }
    synapse_shard_tables::record_cell(&client, shared.cell()).await?;
    synapse_engine_setup::take_restored(&client).await?;
    let row = client
        .query_one(
            "SELECT current_setting('server_version'), current_setting('server_version_num')::int4",
            &[],
        )
        .await?;
    let (version, number): (String, i32) = (row.try_get(0)?, row.try_get(1)?);
    let version = version.split_whitespace().next().unwrap_or_default().to_owned();
    *shared
        .server
        .version
        .lock()
        .expect(synapse_engine_context::shared::UNPOISONED) = version;
    // A node that is copied from another has no stream until the copy is complete.
    if !state.slot_created && !matches!(state.join, Join::Copying { .. } | Join::TakingSchema) {
        make_slot(shared, &client, VersionVector::new(), |_| {}).await?;
    }
    Ok(u16::try_from(number / 10_000).unwrap_or(0))
}

/// Checks, each time that the daemon has connected, that the server still has the WAL that this node's journal continues.
/// Another server may stand at its address since: a promoted standby, or an older copy.
pub(crate) async fn same_server(shared: &Arc<Shared>, client: &Client, known: Lsn) -> Result<(), Error> {
    if let Some(why) = &*shared.server.went_back.borrow() {
        return Err(Error::Refused(why.clone()));
    }
    let Some((_, recorded)) = synapse_engine_setup::recorded_node(client).await? else {
        return Err(Error::Refused(format!(
            "the database does not have the schema `synapse` any more; hint: save unreplicated rows with pg_dump, and resync this node: {RESYNC}"
        )));
    };
    let slot = Some(shared.server.slot.clone());
    synapse_engine_setup::identity_check(client, &Recorded { slot, ..recorded }).await?;
    shared
        .stream
        .server_run
        .store(sql::server_run(client).await?, Ordering::SeqCst);
    let end = sql::wal_end(shared).await?;
    if end < known {
        return Err(Error::Refused(format!(
            "the server's WAL ends at {end}, and this node has read it up to {known}: the server was restored from an \
             older copy; hint: save later writes with pg_dump, and resync this node: {RESYNC}"
        )));
    }
    Ok(())
}
