//! A `COPY` without ids runs in `main` first, which draws them as one server would. The other cells then copy from its spool, before
//! the statement ends. `engine/setup/sql/shard/spool.sql` is the server's side.
//!
//! A default that reads the clock has to do so in the transaction's first cell. If that is another, `main` only draws the ids. The
//! first cell then copies its spool, and writes a second one with the times. All others copy that, and so does `main`.

use synapse_engine_identity::CellName;
use synapse_shard_relay::Keep;
use synapse_shard_relay::settings::from_hex;
use synapse_shard_relay::wire::{FromClient, put};
use synapse_shard_sql::{Filled, Split, Spool};

use super::{Copying, as_text, drive, explained, fail_open};
use crate::branches::Branches;
use crate::branches::ask::{Failure, Until, refusal};
use crate::others::kept;
use crate::port::{Cells, Connection};

const TAKE: &str = "SELECT * FROM synapse.take_spool()";

/// How the cells read the spools.
#[derive(Debug)]
pub(super) struct Readers {
    /// In their order: the cell that has a spool, and the texts of those that read it.
    rounds: Vec<(CellName, Vec<(CellName, String)>)>,
    has_header: bool,
}

impl Readers {
    /// Takes the texts of [`Split::filtered`] for `main` and for the others. The first result is what `main` runs on the client's data.
    pub(super) fn of(
        (split, spool): (&Split, &Spool),
        own: Vec<u8>,
        mut others: Vec<(CellName, Vec<u8>)>,
        clock: CellName,
    ) -> Option<(Vec<u8>, Self)> {
        let (has_header, mut rounds) = (Spool::has_header(&own), Vec::new());
        let first = spool.writing(&own, if clock.is_main() { Filled::All } else { Filled::Ids })?;
        if !clock.is_main() {
            let (_, sql) = others.remove(others.iter().position(|(cell, _)| *cell == clock)?);
            let sql = spool.writing(&spool.reading(split, &sql, Filled::Ids)?, Filled::All)?;
            rounds.push((CellName::MAIN, vec![as_text((clock, sql))?]));
            others.push((CellName::MAIN, own));
        }
        let reading = |(cell, sql): (CellName, Vec<u8>)| as_text((cell, spool.reading(split, &sql, Filled::All)?));
        rounds.push((clock, others.into_iter().map(reading).collect::<Option<_>>()?));
        Some((first, Readers { rounds, has_header }))
    }
}

/// Ends a `COPY` that `main` has run, and puts the rows of all cells into its command tag. The transaction is parked.
pub(crate) async fn deliver(branches: &mut Branches<'_, impl Cells>, mut copying: Box<Copying>) -> Result<(), Failure> {
    let readers = copying.readers.take().ok_or(Failure::Lost)?;
    branches.state().progress.copying = Some(copying);
    let here = branches.connections.active_cell();
    let problem = refusal(feed_all(branches, &readers).await)?.map(|problem| explained(branches.state(), problem));
    let copying = branches.state().progress.copying.take().ok_or(Failure::Lost)?;
    fail_open(branches).await?;
    branches.connections.activate(here);
    if let Some(problem) = problem {
        return Err(Failure::Refused(problem));
    }
    branches.relay().exchange.owed = Some(copying.tag());
    Ok(())
}

async fn feed_all(branches: &mut Branches<'_, impl Cells>, readers: &Readers) -> Result<(), Failure> {
    for (source, texts) in &readers.rounds {
        // Only parked branches can copy.
        branches.connections.activate(*source);
        feed(branches, *source, texts, readers.has_header).await?;
    }
    Ok(())
}

async fn feed(
    branches: &mut Branches<'_, impl Cells>,
    source: CellName,
    texts: &[(CellName, String)],
    has_header: bool,
) -> Result<(), Failure> {
    for (cell, sql) in texts {
        branches.connections.get(*cell)?.backend().ask(sql);
    }
    drive(branches, Until::Copying).await?;
    let (mut messages, mut until) = (Vec::new(), Until::Sent);
    if has_header {
        put(&mut messages, FromClient::CopyData, &[b"\n"]);
    }
    while until == Until::Sent {
        branches.put(source, &kept(TAKE, &[]))?;
        let row = branches.answer(source, Keep::Values).await?.rows.pop();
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
        for (cell, _) in texts {
            branches.connections.get(*cell)?.backend().copy(&messages);
        }
        messages.clear();
        drive(branches, until).await?;
    }
    Ok(())
}
