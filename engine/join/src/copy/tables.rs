//! Checks that all of the donor's tables exist here, so that none is silently left out.

use std::sync::Arc;
use std::time::Duration;

use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, Request, TableShape};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::tables::{exclusions, refresh};
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::ask_one;
use tokio_postgres::Client;

use super::history::History;

/// How often to look again for missing tables.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most table names in a message. If more tables are missing, the message gives their number.
const NAMED_MAX: usize = 5;

/// Waits until every table of `from` exists here. This comes before the snapshot is taken, because the snapshot would
/// be held open during the wait.
pub(super) async fn wait_for_all(
    shared: &Arc<Shared>,
    from: NodeId,
    history: &History,
    client: &mut Client,
) -> Result<(), Error> {
    let mut said = String::new();
    loop {
        let stopped = history.catch_up(shared).await?;
        let Answer::Tables(wanted) = ask_one(shared, from, Request::CopyTables).await? else {
            return Err(Error::TryAgain(format!("{from} sent an answer of the wrong kind")));
        };
        let Some(why) = missing(shared, &wanted, client).await? else {
            return Ok(());
        };
        let why = stopped.map_or(why.clone(), |stopped| format!("{why}; {stopped}"));
        if why != said {
            tracing::warn!("{why}");
            said.clone_from(&why);
        }
        shared.joining.change(|progress| {
            progress.from = Some(from);
            progress.tables_total = wanted.len();
            progress.waits = Some(why);
        });
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Says which of the `wanted` tables or columns are missing here. Also raises the fence on tables that have been
/// created since.
pub(super) async fn missing(
    shared: &Arc<Shared>,
    wanted: &[TableShape],
    client: &mut Client,
) -> Result<Option<String>, Error> {
    synapse_engine_setup::raise_fence(client, &exclusions(shared)).await?;
    refresh(shared, client).await?;
    let directory = shared.directory();
    let lacking = wanted.iter().filter_map(|shape| {
        let name = format!("{}.{}", shape.schema, shape.table);
        let Some(table) = directory.get(&shape.schema, &shape.table) else {
            return Some(name);
        };
        let writable = |c: &String| table.column(c).is_some_and(|id| table.at(id).writable);
        let column = shape.columns.iter().find(|c| !writable(c))?;
        Some(format!("{name} ({column})"))
    });
    let lacking: Vec<String> = lacking.collect();
    shared
        .joining
        .change(|progress| progress.missing_tables.clone_from(&lacking));
    let named = lacking.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    Ok(match lacking.len() {
        0 => None,
        n if n <= NAMED_MAX => Some(format!(
            "waits for table {named}: create it here, and the copy continues automatically"
        )),
        n => Some(format!(
            "waits for {n} tables, like {named}: create them here, and the copy continues automatically"
        )),
    })
}
