use std::str::FromStr;

use synapse_engine_identity::{Incarnation, NodeId, Origin};
use synapse_wal_types::{SlotName, SystemId, TimelineId};
use tokio_postgres::Client;

use crate::session::holds;
use crate::slot::{WalStatus, slot_state};
use crate::{Error, Result};

/// What the functions below need to know: which server, and which timeline of it, our journal belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recorded {
    /// The server's system identifier.
    pub system: SystemId,
    /// Its timeline.
    pub timeline: TimelineId,
    /// The slot, once it has been created.
    pub slot: Option<SlotName>,
}

/// Why the journal of a node cannot be continued on this server.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// Another server answers.
    #[error(
        "refused to continue: the server's system identifier is {found}, not {recorded}: it was initialised again{}",
        RESYNC
    )]
    SystemChanged {
        /// What was recorded.
        recorded: SystemId,
        /// What answers.
        found: SystemId,
    },
    /// The server was promoted or restored.
    #[error(
        "refused to continue: the server is on timeline {found}, not {recorded}: it was promoted or restored{}",
        RESYNC
    )]
    TimelineChanged {
        /// What was recorded.
        recorded: TimelineId,
        /// What answers.
        found: TimelineId,
    },
    /// The slot is gone.
    #[error(
        "refused to continue: replication slot {slot} does not exist any more, so changes may be missing{}",
        RESYNC
    )]
    SlotMissing {
        /// Its name.
        slot: SlotName,
    },
    /// The slot is there, its WAL is not.
    #[error(
        "refused to continue: replication slot {slot} has lost WAL that was not read yet{}",
        RESYNC
    )]
    SlotLost {
        /// Its name.
        slot: SlotName,
    },
}

/// The hint in every refusal: how to go on.
const RESYNC: &str = "\nhint: save unreplicated rows with pg_dump, and resync this node: synapsectl node join --from <peer> --replace-local --confirm";

/// Compares the server with what was recorded.
///
/// # Errors
/// [`Error::Refused`] when the journal must not be continued, or PostgreSQL's own.
pub async fn identity_check(client: &Client, recorded: &Recorded) -> Result<()> {
    let (system, timeline) = read(client).await?;
    if system != recorded.system {
        return Err(Refusal::SystemChanged {
            recorded: recorded.system,
            found: system,
        }
        .into());
    }
    if timeline != recorded.timeline {
        return Err(Refusal::TimelineChanged {
            recorded: recorded.timeline,
            found: timeline,
        }
        .into());
    }
    let Some(name) = &recorded.slot else {
        return Ok(());
    };
    match slot_state(client, name).await?.map(|slot| slot.wal_status) {
        None => Err(Refusal::SlotMissing { slot: name.clone() }.into()),
        Some(Some(WalStatus::Lost)) => Err(Refusal::SlotLost { slot: name.clone() }.into()),
        Some(_) => Ok(()),
    }
}

/// Returns the node that this database was set up for, with the server of that time. The slot is left out, because the
/// caller knows whether it created one. Returns `None` if the database was never set up.
///
/// # Errors
/// PostgreSQL's own.
pub async fn recorded_node(client: &Client) -> Result<Option<(Origin, Recorded)>> {
    let doing = "read synapse.node";
    let exists = "SELECT pg_catalog.to_regclass('synapse.node') IS NOT NULL";
    if !holds(client, doing, exists).await? {
        return Ok(None);
    }
    let row = client
        .query_opt("SELECT node, incarnation, system_id, timeline FROM synapse.node", &[])
        .await
        .map_err(Error::doing(doing))?;
    let Some(row) = row else {
        return Ok(None);
    };
    let node = NodeId::from_str(row.get(0)).map_err(|error| Error::answer("synapse.node", error))?;
    let incarnation = u32::try_from(row.get::<_, i64>(1)).map_err(|error| Error::answer("synapse.node", error))?;
    let recorded = Recorded {
        system: SystemId(row.get::<_, i64>(2).cast_unsigned()),
        timeline: timeline(row.get(3)),
        slot: None,
    };
    Ok(Some((
        Origin {
            node,
            incarnation: Incarnation(incarnation),
        },
        recorded,
    )))
}

async fn read(client: &Client) -> Result<(SystemId, TimelineId)> {
    let row = client
        .query_one(
            "SELECT system_identifier, \
                    CASE WHEN NOT pg_is_in_recovery() \
                         THEN ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int \
                         ELSE (SELECT timeline_id FROM pg_control_checkpoint()) END \
               FROM pg_control_system()",
            &[],
        )
        .await
        .map_err(Error::doing("identify the server"))?;
    Ok((SystemId(row.get::<_, i64>(0).cast_unsigned()), timeline(row.get(1))))
}

/// SQL has signed numbers only.
fn timeline(number: i32) -> TimelineId {
    TimelineId(number.cast_unsigned())
}
