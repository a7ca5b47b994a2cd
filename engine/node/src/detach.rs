//! `synapsectl node detach` and `cell restore`.

use synapse_engine_context::check::slot_name;
use synapse_engine_context::config::Config;
use synapse_engine_context::error::Error;
use synapse_engine_context::sql;
use synapse_engine_setup::{Detach, Promoted, Restored};
use synapse_wal_client::Dsn;

pub use synapse_engine_setup::{Detached, Discard};

/// Removes from the database everything that the daemon put there. The daemon must not be running. Rows that no other
/// node has are lost only as far as `discard` allows.
///
/// # Errors
/// If the server cannot be reached, the slot or an origin is in use, or rows would be lost that no other node has.
pub async fn detach(config: &Config, discard: Discard) -> Result<Detached, Error> {
    let request = Detach {
        slot: Some(slot_name(config)?),
        discard,
    };
    let mut client = sql::open(&config.postgres.dsn, "detach").await?;
    let detached = synapse_engine_setup::detach(&mut client, &request).await?;
    if let Some(archive) = &config.archive {
        // Nothing reads this slot any more. If it stayed, it would fill the server's disk.
        let drop = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1";
        client.execute(drop, &[&archive.slot.as_str()]).await?;
    }
    Ok(detached)
}

/// See [`synapse_engine_setup::restore_cells`].
///
/// # Errors
/// If a server cannot be reached, or refuses.
pub async fn restore_cells(servers: &[Dsn], promoted: Promoted, confirm: bool) -> Result<Restored, Error> {
    let mut clients = Vec::new();
    for server in servers {
        clients.push(sql::open(server, "detach").await?);
    }
    Ok(synapse_engine_setup::restore_cells(&mut clients, promoted, confirm).await?)
}
