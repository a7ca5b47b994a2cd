//! `cell`.

mod list;
mod restore;

use std::time::Duration;

use anyhow::ensure;
use clap::Subcommand;
use serde_json::json;
use synapse_bin_console::columns::{bytes, counted, listed, row, table};
use synapse_bin_console::{Output, narrate};
use synapse_shard_cells::{
    AUDIT_TIMEOUT, Audit, CAPACITY, Cell as Status, CellPlan, LockWait, OpenPart, Overview, Rebalancing, Waits, When,
};

use crate::api::Reach;
use crate::exit::{Exit, Failure};
use crate::shard::rebalance;

/// A new cell gets all reference tables.
const ADD_TIMEOUT: Duration = Duration::from_secs(3_600);

/// Show and change the cells: groups of nodes that hold the same shards
#[derive(Subcommand)]
pub(crate) enum Cell {
    /// Show each cell's nodes, size, load and health, and its move
    List {
        /// Also name the shards of each
        #[arg(long)]
        shards: bool,
    },
    /// Let a cell follow the schema, the roles and the reference tables of main, and give it its share of the shards
    ///
    /// Its nodes must run, with the roles and the schema of main, and without rows. `node add --cell` prints their commands.
    Add {
        /// The cell
        name: String,
        /// Its relative size. With 0 it gets only pinned shards
        #[arg(long, default_value_t = CAPACITY)]
        capacity: u16,
        /// Add it
        #[arg(long)]
        confirm: bool,
    },
    /// Take a cell without shards out. Schema changes no longer need it, and its nodes can be removed
    Remove {
        /// The cell
        name: String,
        /// Remove it
        #[arg(long)]
        confirm: bool,
    },
    /// Give a cell another capacity, and even the cells
    Set {
        /// The cell
        name: String,
        /// Its relative size
        #[arg(long)]
        capacity: u16,
        /// Store it, and move the shards
        #[arg(long)]
        confirm: bool,
    },
    /// Give a cell the capacity 0, so that all its shards move to the others
    Drain {
        /// The cell
        name: String,
        /// Move them
        #[arg(long)]
        confirm: bool,
    },
    /// Check that each shard has one cell, that no row is in another, and that the reference tables are equal; exit 1 if not
    Verify,
    Restore(restore::Restore),
    /// Show who waits for whose locks on all writers, and the last deadlocks between cells
    Waits,
    /// Show the open parts of transactions in several cells, or end one whose deciding cell is lost
    ///
    /// Writers end such parts by themselves, as soon as the deciding cell answers.
    Settle {
        /// Commit the parts of this transaction
        #[arg(long, value_name = "ID", allow_hyphen_values = true, conflicts_with = "roll_back")]
        commit: Option<String>,
        /// Roll the parts of this transaction back
        #[arg(long, value_name = "ID", allow_hyphen_values = true)]
        roll_back: Option<String>,
    },
}

impl Cell {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Cell::List { shards } => list::run(reach, output, shards)?,
            Cell::Add {
                name,
                capacity,
                confirm,
            } => {
                let request = json!({ "cell": name, "capacity": capacity, "confirm": confirm });
                change(reach, output, ["add", "added"], &name, &request)?;
                let (Rebalancing { settings, .. }, _) = reach.ask("/v1/shards/rebalancing")?;
                narrate(match settings.due && !settings.paused {
                    true => "shards move now; `synapsectl cell list` shows how far they are",
                    false => "no shard moves now; `synapsectl shard rebalance` shows what could",
                });
            }
            Cell::Verify => return verify(reach, output),
            Cell::Restore(restore) => restore.run(reach, output).await?,
            Cell::Remove { name, confirm } => {
                let request = json!({ "cell": name, "confirm": confirm });
                change(reach, output, ["remove", "removed"], &name, &request)?;
            }
            Cell::Set {
                name,
                capacity,
                confirm,
            } => {
                return rebalance(reach, output, &json!({ "capacities": { name: capacity } }), confirm).await;
            }
            Cell::Drain { name, confirm } => {
                return rebalance(reach, output, &json!({ "capacities": { name: 0 } }), confirm).await;
            }
            Cell::Waits => {
                let (all, body) = reach.ask::<Waits>("/v1/cells/waits")?;
                output.pass(&body, || waits(&all))?;
            }
            Cell::Settle { commit, roll_back } => match commit.as_ref().or(roll_back.as_ref()) {
                None => {
                    let (open, body) = reach.ask::<Vec<OpenPart>>("/v1/cells/parts")?;
                    output.pass(&body, || parts(&open))?;
                }
                Some(id) => {
                    let request = json!({ "id": id, "commit": commit.is_some() });
                    let (ended, body): (Vec<OpenPart>, _) = reach.change("/v1/cells/settle", &request)?;
                    let done = if commit.is_some() { "Committed" } else { "Rolled back" };
                    let cells = listed(ended.iter().map(|it| it.cell.as_str()));
                    output.pass(&body, || format!("{done} in: {cells}.\n"))?;
                }
            },
        }
        Ok(Exit::Done)
    }
}

fn verify(reach: &Reach, output: Output) -> anyhow::Result<Exit> {
    let (Audit { cells, findings }, body) = reach.ask_within("/v1/cells/verify", AUDIT_TIMEOUT)?;
    output.pass(&body, || match findings.is_empty() {
        true => format!("The cells {} fit together.\n", listed(&cells)),
        false => String::from_iter(findings.iter().map(|it| it.replace("; hint: ", "\n  hint: ") + "\n")),
    })?;
    let (all, _) = reach.ask::<Vec<Status>>("/v1/cells")?;
    for Status { name, .. } in all.iter().filter(|it| it.added == Some(false)) {
        synapse_bin_console::narrate(&format!("cell {name} is not added, so it is not compared"));
    }
    Ok(Exit::of_check(findings.is_empty()))
}

fn change(
    reach: &Reach,
    output: Output,
    [verb, done]: [&str; 2],
    cell: &str,
    request: &serde_json::Value,
) -> anyhow::Result<()> {
    let (plan, body): (CellPlan, _) = reach.change_slowly(&format!("/v1/cells/{verb}"), request, ADD_TIMEOUT)?;
    output.pass(&body, || match (plan.done, &plan.obstacles[..]) {
        (true, _) => format!("Cell {cell} is {done}.\n"),
        (false, []) => format!("Cell {cell} can be {done}.\n"),
        (false, all) => obstacles(all),
    })?;
    let not = format!("cell {cell} was not {done}");
    ensure!(plan.done, Failure::not_done(&not, plan.obstacles.len()));
    Ok(())
}

pub(crate) fn obstacles(all: &[String]) -> String {
    let line = |it: &String| format!("obstacle: {}\n", it.replace("; hint: ", "\n  hint: "));
    String::from_iter(all.iter().map(line))
}

fn waits(all: &Waits) -> String {
    let lines = |waits: &[LockWait]| {
        let line = |it: &LockWait| {
            let [waiter, blocker] = [&it.waiter_of, &it.blocker_of].map(|name| name.as_deref().unwrap_or("-"));
            row([
                it.cell.as_str(),
                &it.waiter.to_string(),
                waiter,
                &it.blocker.to_string(),
                blocker,
            ])
        };
        table(["CELL", "PROCESS", "OF", "WAITS FOR", "OF"], waits.iter().map(line))
    };
    let present = match all.waits.is_empty() {
        true => "No process waits for a lock.\n".to_owned(),
        false => lines(&all.waits),
    };
    let silent = all
        .silent
        .iter()
        .map(|cell| format!("The writer of cell {cell} has not answered.\n"));
    let deadlocks = all.deadlocks.iter();
    let deadlocks = deadlocks.map(|it| {
        format!(
            "\nA deadlock {} s ago. Its first process has failed.\n{}",
            it.seconds_ago,
            lines(&it.cycle)
        )
    });
    std::iter::once(present).chain(silent).chain(deadlocks).collect()
}

fn parts(open: &[OpenPart]) -> String {
    if open.is_empty() {
        return "No cell that has a writer has an open part.\n".to_owned();
    }
    let line = |it: &OpenPart| {
        let age = it
            .seconds
            .map_or_else(|| "-".to_owned(), |seconds| format!("{seconds:.1} s"));
        row([&*it.id, it.cell.as_str(), &it.decider, &it.state, &age])
    };
    table(["ID", "CELL", "DECIDER", "STATE", "FOR"], open.iter().map(line))
}

/// For `status`.
pub(crate) fn lines(overview: &Overview) -> Vec<String> {
    let of_cell = |cell: &Status| {
        let shards = cell.counts().map(|(served, _)| counted(served as u64, "shard"));
        let usage = cell
            .usage
            .map(|it| format!("{}, {} writes/s", bytes(it.bytes), it.writes_per_second));
        let parts = [shards, cell.writer.map(|it| format!("writer {it}")), usage, note(cell)];
        let here = if cell.name == overview.cell {
            " (this node's)"
        } else {
            ""
        };
        format!("cell       {}{here}: {}", cell.name, listed(parts.iter().flatten()))
    };
    let balance = overview.rebalancing.as_ref().and_then(progress);
    let balance = balance.map(|it| format!("balance    {it}"));
    overview.cells.iter().map(of_cell).chain(balance).collect()
}

fn progress(it: &Rebalancing) -> Option<String> {
    let state = match (it.settings.paused, it.settings.due) {
        (true, _) => Some("paused until `synapsectl shard resume`".to_owned()),
        (false, true) if it.moves_left > 0 => Some(format!("{} left", counted(it.moves_left as u64, "move"))),
        (false, true) => Some("due".to_owned()),
        (false, false) => None,
    };
    let failure = it
        .failure
        .iter()
        .map(|why| format!("its last attempt has failed: {why}"));
    Some(listed(state.into_iter().chain(failure))).filter(|text| !text.is_empty())
}

fn note(cell: &Status) -> Option<String> {
    let failure = || match cell.progress.failure.as_deref()? {
        "it was cancelled" => Some("its last move was cancelled".to_owned()),
        why => Some(format!("its last move has failed: {why}")),
    };
    let is_apart =
        || (cell.added == Some(false)).then(|| format!("not added; hint: synapsectl cell add {}", cell.name));
    doing(cell).or_else(is_apart).or_else(failure)
}

fn balance(it: &Rebalancing) -> String {
    let when = match it.settings.when {
        When::Cells => "when a cell is added".to_owned(),
        When::Load => {
            let time = humantime::format_duration(Duration::from_secs(it.settings.overload_seconds));
            format!("when a cell is added, or is overloaded for {time}")
        }
        When::Manual => "by command only".to_owned(),
    };
    let pins = it
        .settings
        .pins
        .iter()
        .map(|(shard, cell)| format!("shard {shard} is pinned to {cell}\n"));
    let progress = progress(it).map(|it| format!("; {it}")).unwrap_or_default();
    String::from_iter(pins) + &format!("rebalancing: {when}{progress}\n")
}

/// What a cell does about its move, or why it does not say.
pub(crate) fn doing(cell: &Status) -> Option<String> {
    let Some(it) = &cell.moving else {
        return cell.error.clone();
    };
    let progress = &cell.progress;
    let parts = [
        Some(format!(
            "shards {} from {} to {}: {}",
            it.shards, it.source, it.target, it.stage
        )),
        progress.doing.clone(),
        progress.sends.then(|| format!("{} sent", bytes(progress.bytes))),
        progress.waits_for.as_ref().map(|what| format!("waits for {what}")),
        progress.problem.clone(),
    ];
    Some(listed(parts.iter().flatten()))
}
