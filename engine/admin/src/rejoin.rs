//! One cell comes back from its archive, while the others keep all they have (decision 48).

use std::fmt;

use anyhow::{Context, ensure};
use serde::Serialize;
use serde_json::json;
use synapse_backup_catalog::target::Moment;
use synapse_engine_identity::CellName;
use synapse_engine_setup::{release_restored, save_restored};
use synapse_shard_cells::{Noted, Vacancy};
use synapse_shard_map::ShardSet;
use synapse_shard_twophase::{Cut, Id, Note, Unmet};
use synapse_wal_types::PgTimestamp;
use tokio_postgres::Client;

use crate::archives::Chosen;
use crate::survey::{Survey, Surveyed};

/// The text shows so many transactions. JSON has all.
const SHOWN_MAX: usize = 20;
/// A source that has given shards has their rows until their target serves them. The stage has all other rows deleted.
const KEEP: &str = "INSERT INTO synapse.placement (cell, version, serves, moving, stage) \
    SELECT cell, version, CASE stage WHEN 'given' THEN serves | moving ELSE serves END & $1::text::bit(256), 0::bit(256), 'discarding' \
      FROM synapse.present_placement \
    ON CONFLICT (only_row) DO UPDATE SET (serves, stage) = (excluded.serves, excluded.stage)";
const IS_SAVED: &str = "SELECT WHERE to_regclass('synapse_restored.state') IS NOT NULL";
const OTHERS: &str = "SELECT coalesce(others, '{}') FROM synapse_restored.state";
const TAKE_OVER: &str = include_str!("rejoin.sql");

/// What it costs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Rejoin {
    cell: CellName,
    /// Later commits of this cell are lost.
    last_commit: Option<String>,
    /// The transactions that other cells have, and this one lacks.
    halves: Vec<Half>,
    /// The shards that other cells serve by now.
    moved_out: Option<String>,
    /// Those that it has got later. It serves them without rows.
    moved_in: Option<String>,
    /// Where the rows are of the shards that it has got later, the earliest first.
    given: Vec<Given>,
    #[serde(skip)]
    pub(crate) commits: Vec<Id>,
    #[serde(skip)]
    vacancy: Vacancy,
}

/// What one cell has of a transaction.
#[derive(Clone, Debug, Serialize)]
struct Half {
    cell: CellName,
    /// The node whose archive has it. There its rows have this `xmin`.
    node: String,
    xid: u32,
    time: String,
    lacking: CellName,
}

/// Shards that another cell has given it.
#[derive(Clone, Debug, Serialize)]
struct Given {
    /// The last moment at which that cell had them.
    at: String,
    cell: CellName,
    shards: String,
}

impl Given {
    fn of(unmet: &Unmet, noted: &Noted, served: ShardSet) -> Option<Given> {
        let switch = noted
            .serves
            .array_windows()
            .find(|[_, after]| after.0 == unmet.position);
        let [(_, before), (_, after)] = *switch?;
        let (shards, (_, time)) = ((before - after) & served, noted.commits.get(&unmet.position)?);
        (shards != ShardSet::EMPTY).then(|| Given {
            at: Moment(PgTimestamp::from_unix_micros(time.unix_micros() - 1)).to_string(),
            cell: unmet.cell,
            shards: shards.to_string(),
        })
    }
}

impl Rejoin {
    pub(crate) fn plan(mut survey: Survey, cell: CellName, vacancy: Vacancy) -> anyhow::Result<(Rejoin, Chosen)> {
        let is_known = survey
            .cells
            .values()
            .all(|it| it.noted.as_ref().is_some_and(|it| it.end.is_none()));
        let logs = survey.logs().filter(|_| is_known).with_context(|| {
            format!(
                "the archives do not show which transactions cell {cell} has with the others, because a node has undone void commits or \
                 is of an earlier version; hint: name other archives with --folder, or restore all cells"
            )
        })?;
        let unread = vacancy
            .others
            .iter()
            .find(|(other, it)| it.serves.count() > 0 && !logs.contains_key(other));
        if let Some((other, _)) = unread {
            anyhow::bail!("cell {other} is in no restore point of cell {cell}; hint: restore all cells");
        }
        let (commits, unmet) = Cut::alone(&logs, cell);
        // The archives of the others end a moment ago, so only they can say what is still open.
        let is_open = |it: &Unmet| {
            let open = vacancy.others.get(&it.lacking).map(|other| &other.open);
            matches!(it.note, Note::Decided(Id(id), _) if open.is_some_and(|open| open.contains(&id)))
        };
        let halves = unmet
            .iter()
            .filter(|it| !matches!(it.note, Note::Moved(..)) && !is_open(it));
        let halves = halves
            .filter_map(|it| Half::of(it, survey.cells.get(&it.cell)?))
            .collect();
        let moves = unmet
            .iter()
            .filter(|it| matches!(it.note, Note::Moved(..)) && it.lacking == cell);
        let of = |it: &Unmet| Given::of(it, survey.cells.get(&it.cell)?.noted.as_ref()?, vacancy.shards);
        let mut given = Vec::from_iter(moves.filter_map(of));
        given.sort_by(|one, other| one.at.cmp(&other.at));
        let Surveyed { chosen, noted } = survey.cells.remove(&cell).context("no restore point has this cell")?;
        let had = noted
            .and_then(|it| it.serves.last().map(|it| it.1))
            .unwrap_or(ShardSet::EMPTY);
        let text = |shards: ShardSet| (shards != ShardSet::EMPTY).then(|| shards.to_string());
        let last_commit = chosen.restore.last().map(|it| Moment(it).to_string());
        let it = Rejoin {
            moved_out: text(had - vacancy.shards),
            moved_in: text(vacancy.shards - had),
            cell,
            last_commit,
            halves,
            given,
            commits,
            vacancy,
        };
        Ok((it, chosen))
    }

    /// Makes the restored server fit the other cells, and removes the old node from it. Returns `max-nodes`.
    pub(crate) async fn fit_in(&self, server: &mut Client, other_session: &Client) -> anyhow::Result<i32> {
        let Vacancy { shards, others, .. } = &self.vacancy;
        if server.query_opt(IS_SAVED, &[]).await?.is_none() {
            let misfits = self.vacancy.misfits(other_session).await?;
            ensure!(
                misfits.is_empty(),
                "the restored server runs, and differs from the other cells. Mend that, and run this again:\n{}",
                misfits.join("\n")
            );
            server.execute(KEEP, &[&shards.bits()]).await?;
        }
        let saved = save_restored(server, "").await?;
        let theirs = others
            .iter()
            .map(|(cell, it)| json!({ "cell": cell, "digest": it.digest, "open": it.open }));
        let theirs = serde_json::Value::from_iter(theirs).to_string();
        server.execute(TAKE_OVER, &[&shards.bits(), &theirs]).await?;
        let known: Vec<String> = server.query_one(OTHERS, &[]).await?.try_get(0)?;
        let is_added =
            |cell: &CellName, serves| serves != ShardSet::EMPTY || known.iter().any(|it| it == cell.as_str());
        let added = others.iter().filter(|(cell, it)| is_added(cell, it.serves));
        let cells = Vec::from_iter(added.map(|(cell, _)| cell.to_string()).chain([saved.cell]));
        let drawn = Vec::from_iter(others.values().map(|it| it.drawn.clone()).chain([saved.drawn]));
        release_restored(server, &cells, &drawn).await?;
        Ok(saved.max_nodes)
    }
}

impl Half {
    fn of(unmet: &Unmet, Surveyed { chosen, noted }: &Surveyed) -> Option<Half> {
        let Noted { commits, .. } = noted.as_ref()?;
        let (xid, time) = commits.get(&unmet.position)?;
        Some(Half {
            cell: unmet.cell,
            node: chosen.nameplate.as_ref()?.outline.node.clone(),
            xid: xid.0,
            time: Moment(*time).to_string(),
            lacking: unmet.lacking,
        })
    }
}

impl fmt::Display for Rejoin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cell, last) = (self.cell, self.last_commit.as_deref().unwrap_or("its backup"));
        writeln!(
            f,
            "cell        {cell} comes back alone, with {} shards",
            self.vacancy.shards.count()
        )?;
        writeln!(f, "LOST        what it has committed after {last}")?;
        for Half {
            cell,
            node,
            xid,
            time,
            lacking,
        } in self.halves.iter().take(SHOWN_MAX)
        {
            writeln!(
                f,
                "HALF        transaction {xid} of {node}, at {time}: cell {cell} has it, and {lacking} does not"
            )?;
        }
        match self.halves.len().checked_sub(SHOWN_MAX).filter(|more| *more > 0) {
            Some(more) => writeln!(f, "HALF        {more} more, which --output json lists")?,
            None if self.halves.is_empty() => writeln!(f, "half        no transaction")?,
            None => {}
        }
        if let Some(shards) = &self.moved_out {
            writeln!(
                f,
                "MOVED       other cells serve the shards {shards} by now, so their old rows are deleted"
            )?;
        }
        if let Some(shards) = &self.moved_in {
            writeln!(
                f,
                "MOVED       it has got the shards {shards} since, and serves them WITHOUT ROWS"
            )?;
        }
        for Given { at, cell, shards } in &self.given {
            writeln!(
                f,
                "afterwards  for each sharded table: synapsectl table restore TABLE --where true --cell {cell} --shards {shards} --at '{at}'"
            )?;
        }
        Ok(())
    }
}
