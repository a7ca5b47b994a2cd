//! A `COPY` without ids runs in `main` first, which draws them as one server would. The other cells then copy from its spool, before
//! the statement ends. `engine/setup/sql/shard/spool.sql` is the server's side.

use synapse_engine_identity::CellName;
use synapse_shard_relay::Keep;
use synapse_shard_relay::settings::from_hex;
use synapse_shard_relay::wire::{FromClient, put};

use super::{Copying, drive, explained, fail_open};
use crate::branches::Branches;
use crate::branches::ask::{Failure, Until, refusal};
use crate::others::kept;
use crate::port::{Cells, Connection};

const TAKE: &str = "SELECT * FROM synapse.take_spool()";

/// How the other cells read the spool.
#[derive(Debug)]
pub(super) struct Readers {
    pub(super) texts: Vec<(CellName, String)>,
    pub(super) has_header: bool,
}

/// Ends a `COPY` that `main` has run, and puts the rows of all cells into its command tag. The transaction is parked.
pub(crate) async fn deliver(branches: &mut Branches<'_, impl Cells>, mut copying: Box<Copying>) -> Result<(), Failure> {
    let readers = copying.readers.take().ok_or(Failure::Lost)?;
    branches.state().progress.copying = Some(copying);
    let problem = refusal(feed(branches, &readers).await)?.map(|problem| explained(branches.state(), problem));
    let copying = branches.state().progress.copying.take().ok_or(Failure::Lost)?;
    if let Some(problem) = problem {
        fail_open(branches).await?;
        return Err(Failure::Refused(problem));
    }
    branches.relay().exchange.owed = Some(copying.tag());
    Ok(())
}

async fn feed(branches: &mut Branches<'_, impl Cells>, readers: &Readers) -> Result<(), Failure> {
    for (cell, sql) in &readers.texts {
        branches.connections.get(*cell)?.backend().ask(sql);
    }
    drive(branches, Until::Copying).await?;
    let (mut messages, mut until) = (Vec::new(), Until::Sent);
    if readers.has_header {
        put(&mut messages, FromClient::CopyData, &[b"\n"]);
    }
    while until == Until::Sent {
        branches.put(CellName::MAIN, &kept(TAKE, &[]))?;
        let row = branches.answer(CellName::MAIN, Keep::Values).await?.rows.pop();
        let Some([Some(batch), Some(more)]) = row.as_deref() else {
            return Err(Failure::Lost);
        };
        put(
            &mut messages,
            FromClient::CopyData,
            &[&from_hex(batch).ok_or(Failure::Lost)?],
        );
        if more != "t" {
            put(&mut messages, FromClient::CopyDone, &[]);
            until = Until::Answered;
        }
        for (cell, _) in &readers.texts {
            branches.connections.get(*cell)?.backend().copy(&messages);
        }
        messages.clear();
        drive(branches, until).await?;
    }
    Ok(())
}
