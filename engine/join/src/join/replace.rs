//! Removes a node's rows and history, so that it joins again from the beginning.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use synapse_engine_context::check::wanted;
use synapse_engine_context::clock;
use synapse_engine_context::error::Error;
use synapse_engine_context::shared::Shared;
use synapse_engine_context::sql;
use synapse_engine_context::state::{Copies, Join};
use synapse_engine_context::tables::{exclusions, refresh};
use synapse_engine_identity::{Incarnation, NodeId};
use synapse_engine_setup::Act;
use synapse_wal_retry::Schedule;
use synapse_wal_types::{ErrorClass, Lsn};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::empty::name;

/// How long to try to refuse the application's writes to every table, and the pause between two attempts.
const FENCE_TIMEOUT: Duration = Duration::from_secs(8);
const FENCE_RETRY_DELAY: Duration = Duration::from_millis(20);

/// Records that this node is to be copied anew from `from`, as a new incarnation. The daemon does it when it has
/// restarted.
pub fn replace(shared: &Shared, from: NodeId) -> Result<(), Error> {
    shared.change_state(|state| {
        let next = state.incarnation.0.saturating_add(1);
        state.incarnation = Incarnation(clock::now_incarnation().0.max(next));
        (state.set_up, state.slot_created) = (true, false);
        (state.start, state.term, state.voided) = (Lsn::ZERO, None, Vec::new());
        state.join = Join::Replacing { from };
    })?;
    tracing::warn!(%from, "deleting all rows of this node's replicated tables; they are copied from a peer");
    Ok(())
}

/// Refuses the application's writes to this node. If the daemon ends before the node is copied, it allows them again when
/// it starts.
pub fn refuse_writes(shared: &Shared) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let _fencing = shared.fencing.lock().await;
        let mut client = sql::connect(shared, "join").await?;
        let mut schedule = Schedule::every(FENCE_RETRY_DELAY).within(FENCE_TIMEOUT);
        // An application may hold a table's lock at each attempt. Tables that are fenced stay so.
        while let Err(error) = synapse_engine_setup::raise_fence(&mut client, &exclusions(shared)).await {
            if error.class() != ErrorClass::Transient || !schedule.wait().await {
                return Err(error.into());
            }
        }
        Ok(())
    })
}

/// Allows the application's writes again, after [`refuse_writes`].
pub fn allow_writes(shared: &Shared) -> BoxFuture<'_, Result<(), Error>> {
    Box::pin(async move {
        let _fencing = shared.fencing.lock().await;
        synapse_engine_setup::lower_fence(&mut sql::connect(shared, "join").await?).await?;
        Ok(())
    })
}

/// Removes the slot, the replication origins, the journal and the rows. If it is interrupted at any point, it is run
/// again.
pub fn clear<'a>(shared: &'a Arc<Shared>, client: &'a mut Client, from: NodeId) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        synapse_engine_setup::drop_slot(client, &shared.server.slot).await?;
        let state = shared.state();
        synapse_engine_setup::install(client, &wanted(&shared.config, shared.me.incarnation, state.ordinal)?).await?;
        let (known, journalled) = (
            synapse_engine_setup::origins(client).await?,
            shared.logs.journal.origins(),
        );
        let mut origins: Vec<String> = known.into_iter().map(|(name, _)| name).collect();
        origins.extend(journalled.iter().map(synapse_engine_setup::origin_name));
        for origin in origins {
            synapse_engine_setup::drop_origin(client, &origin).await?;
        }
        for origin in shared.logs.journal.origins() {
            shared.logs.journal.remove(origin)?;
        }
        synapse_engine_setup::raise_fence(client, &exclusions(shared)).await?;
        refresh(shared, client).await?;
        super::whole::ends(client).await?;
        empty(shared, client).await?;
        tracing::warn!("deleted all rows of the replicated tables");
        shared.change_state(|state| {
            state.join = Join::Copying {
                from,
                begins: None,
                copies: Copies::default(),
            }
        })
    })
}

async fn empty(shared: &Shared, client: &Client) -> Result<(), Error> {
    // Displaced rows have lost against rows that are removed now.
    client
        .batch_execute("DELETE FROM synapse.displaced; DELETE FROM synapse.rivals")
        .await?;
    let directory = shared.directory();
    let own = synapse_engine_setup::OF_CELLS
        .into_iter()
        .chain(synapse_engine_setup::OF_FEEDS);
    for table in own.chain([synapse_engine_setup::VERSIONS]) {
        if directory.get(synapse_engine_setup::SCHEMA, table).is_some() {
            let delete = format!("SET LOCAL session_replication_role = replica; DELETE FROM synapse.{table}");
            client.batch_execute(&delete).await?;
        }
    }
    let tables = directory.catalog.tables.iter();
    let tables: Vec<(String, String)> = tables.map(|t| (t.schema.clone(), t.name.clone())).collect();
    if tables.is_empty() {
        return Ok(());
    }
    // Application triggers and foreign keys must not act on this.
    client
        .batch_execute("SET session_replication_role = replica; SET lock_timeout = '10s'")
        .await?;
    match synapse_engine_setup::act_on(client, Act::Truncate, &tables).await {
        Ok(()) => {}
        // A table that is not replicated has a foreign key to one that is.
        Err(error) if error.code() == Some(&SqlState::FEATURE_NOT_SUPPORTED) => {
            for (schema, table) in tables {
                let table = name(&schema, &table);
                client.batch_execute(&format!("DELETE FROM ONLY {table}")).await?;
            }
        }
        Err(error) => return Err(error.into()),
    }
    client
        .batch_execute("RESET session_replication_role; RESET lock_timeout")
        .await?;
    Ok(())
}
