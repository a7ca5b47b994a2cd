//! Copies one table's rows from a link into the server.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use synapse_engine_context::error::Error;
use synapse_engine_context::messages::{Answer, Opened, Request, TableShape};
use synapse_engine_context::shared::Shared;
use synapse_engine_context::state::{Copied, Join};
use synapse_engine_identity::NodeId;
use synapse_engine_links::peer_rpc::{Asked, ask};
use synapse_engine_statements::{CopyTarget, DisplacedTable};

/// Copies one table, and records durably that it is complete and what it holds.
pub(super) async fn fill(
    shared: &Arc<Shared>,
    from: NodeId,
    opened: &Opened,
    shape: &TableShape,
    target: &CopyTarget,
) -> Result<(), Error> {
    let name = format!("{}.{}", shape.schema, shape.table);
    let directory = shared.directory();
    let gone = || Error::TryAgain(format!("table {name} was dropped, or has lost columns"));
    let table = directory.get(&shape.schema, &shape.table).ok_or_else(gone)?;
    let columns = shape.columns.iter().map(|column| table.column(column).ok_or_else(gone));
    let columns = columns.collect::<Result<Vec<_>, _>>()?;
    let asked = ask(
        shared,
        from,
        Request::CopyTable {
            copy: opened.copy,
            table: shape.clone(),
        },
    )
    .await?;
    let filled = target.replace(table, &columns, counted(shared, &name, asked)).await?;
    if table.has_key() {
        for aside in DisplacedTable::ALL {
            let asked = ask(shared, from, of_displaced(opened.copy, shape, aside)).await?;
            filled.aside(table, aside, coming(asked)).await?;
        }
    }
    let rows = filled.commit().await?;
    shared.change_state(|state| {
        if let Join::Copying { copies, .. } = &mut state.join {
            let (schema, table) = (shape.schema.clone(), shape.table.clone());
            copies.tables.push(Copied {
                schema,
                table,
                context: opened.context.clone(),
            });
            copies.target.join(&opened.target);
        }
    })?;
    shared.joining.change(|progress| {
        progress.coming.remove(&name);
        progress.tables_done += 1;
        (progress.failures, progress.failure) = (0, None);
    });
    tracing::info!(table = name, rows, "copied");
    Ok(())
}

fn of_displaced(copy: u64, shape: &TableShape, aside: DisplacedTable) -> Request {
    let (schema, table) = (shape.schema.clone(), shape.table.clone());
    match aside {
        DisplacedTable::Displaced => Request::CopyDisplaced { copy, schema, table },
        DisplacedTable::Rivals => Request::CopyRivals { copy, schema, table },
    }
}

/// The rows as they arrive. Counts them for the progress that is shown.
fn counted<'s>(
    shared: &'s Shared,
    name: &'s str,
    asked: Asked,
) -> impl Stream<Item = Result<Bytes, Error>> + Send + use<'s> {
    coming(asked).inspect_ok(|rows| {
        // Each row ends with a line feed and contains no other.
        let count = rows.iter().filter(|byte| **byte == b'\n').count() as u64;
        shared.joining.change(|progress| {
            progress.rows += count;
            progress.bytes += rows.len() as u64;
            *progress.coming.entry(name.to_owned()).or_default() += count;
        });
    })
}

/// The rows as they arrive.
fn coming(asked: Asked) -> impl Stream<Item = Result<Bytes, Error>> + Send {
    stream::try_unfold(asked, |mut asked| async move {
        match asked.next().await? {
            None => Ok(None),
            Some(Answer::CopyRows(rows)) => Ok(Some((rows, asked))),
            Some(_) => Err(Error::TryAgain("a peer sent an answer of the wrong kind".to_owned())),
        }
    })
}
