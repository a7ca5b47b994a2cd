//! `shard move` and `shard cancel`.

use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use serde::{Deserialize, Serialize};
use serde_json::json;
use synapse_bin_console::columns::{bytes, row, table};
use synapse_bin_console::{Output, narrate};
use synapse_shard_cells::{Cell, Plan, PlannedMove};
use synapse_shard_map::ShardSet;

use super::SCAN_TIMEOUT;
use crate::api::Reach;
use crate::cell::{doing, obstacles};
use crate::exit::{Exit, Failure};

pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Progress is told at most so often.
const TELL_INTERVAL: Duration = Duration::from_secs(2);

/// Move shards to another cell while they are written. After ^C the present move goes on, and no further one begins
#[derive(Args)]
pub(crate) struct Move {
    /// The shards, like 0-15,32
    shards: String,
    /// The cell that gets them
    #[arg(long, value_name = "CELL")]
    to: String,
    /// Move them
    #[arg(long)]
    confirm: bool,
}

#[derive(Serialize)]
struct Moved {
    #[serde(flatten)]
    it: PlannedMove,
    /// Null if the source has had another writer since.
    pause_ms: Option<u64>,
}

impl Move {
    pub(super) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let mut moved = Vec::new();
        let left = self.carry_out(reach, &mut moved).await?;
        let done = format!("Cell {} serves the shards {}.\n", self.to, self.shards);
        report(&moved, &left, &done, output)
    }

    /// Returns the plan for the shards that it has not moved.
    async fn carry_out(&self, reach: &Reach, moved: &mut Vec<Moved>) -> anyhow::Result<Plan> {
        let request = json!({ "shards": self.shards, "to": self.to, "confirm": self.confirm });
        loop {
            let plan = ask(reach, "/v1/shards/move", &request)?;
            let Some(it) = plan.moves.first().filter(|_| plan.begun).cloned() else {
                return Ok(plan);
            };
            narrate(&format!(
                "moving shards {} from {} to {}",
                it.shards, it.source, it.target
            ));
            let pause_ms = follow(reach, &it).await?;
            moved.push(Moved { it, pause_ms });
        }
    }
}

pub(super) fn ask(reach: &Reach, path: &str, request: &serde_json::Value) -> anyhow::Result<Plan> {
    Ok(reach.change_slowly(path, request, SCAN_TIMEOUT)?.0)
}

fn report(moved: &[Moved], left: &Plan, done: &str, output: Output) -> anyhow::Result<Exit> {
    if left.moves.is_empty() && left.obstacles.is_empty() {
        output.print(&json!({ "moved": moved }), || {
            String::from_iter(moved.iter().map(line)) + done
        })?;
        return Ok(Exit::Done);
    }
    let rest = if moved.is_empty() {
        "nothing was moved"
    } else {
        "the other shards were not moved"
    };
    not_begun(left, rest, output)
}

pub(super) fn not_begun(left: &Plan, rest: &str, output: Output) -> anyhow::Result<Exit> {
    output.print(left, || text(left))?;
    Err(Failure::not_done(rest, left.obstacles.len()).into())
}

/// Waits until both cells have ended a move, and returns its pause. Only their placements say how it has ended.
async fn follow(reach: &Reach, it: &PlannedMove) -> anyhow::Result<Option<u64>> {
    let (shards, mut teller): (ShardSet, _) = (it.shards.parse()?, Teller::new());
    let has_all = |text: &str| text.parse().is_ok_and(|set| shards - set == ShardSet::EMPTY);
    let is_over =
        |cell: &&Cell| cell.error.is_none() && cell.moving.as_ref().is_none_or(|other| other.shards != it.shards);
    // The cells answer at different moments, so one look can miss the move in both.
    let mut was_over = false;
    loop {
        let (cells, _) = reach.ask::<Vec<Cell>>("/v1/cells").context("the move goes on unseen")?;
        let find = |name| {
            cells
                .iter()
                .find(|cell| cell.name == name)
                .context("a cell of the move was removed")
        };
        let (source, target) = (find(it.source)?, find(it.target)?);
        let has_ended = [source, target].iter().all(is_over) && !source.progress.sends;
        if std::mem::replace(&mut was_over, has_ended) && has_ended {
            if target.shards.as_deref().is_some_and(has_all) {
                return Ok(source.progress.pause_ms);
            }
            let why = source
                .progress
                .failure
                .as_deref()
                .unwrap_or("its cell has got another writer; hint: move again");
            return Err(Failure::new(Exit::No, format!("the move of shards {} was undone: {why}", it.shards)).into());
        }
        teller.tell_and_wait([source, target]).await;
    }
}

/// Tells what cells do, when that has changed, and pauses until the next look at them.
pub(super) struct Teller(String, Instant);

impl Teller {
    pub(super) fn new() -> Self {
        Teller(String::new(), Instant::now())
    }

    pub(super) async fn tell_and_wait<'a>(&mut self, cells: impl IntoIterator<Item = &'a Cell>) {
        let said = cells
            .into_iter()
            .filter_map(|cell| Some(format!("cell {}: {}", cell.name, doing(cell)?)));
        let said = Vec::from_iter(said).join("\n");
        if !said.is_empty() && said != self.0 && self.1.elapsed() > TELL_INTERVAL {
            narrate(&said);
            *self = Teller(said, Instant::now());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn line(Moved { it, pause_ms }: &Moved) -> String {
    let pause = pause_ms.map(|it| format!(" Their writes paused for {it} ms."));
    format!(
        "Shards {} have moved from {}.{}\n",
        it.shards,
        it.source,
        pause.unwrap_or_default()
    )
}

fn text(plan: &Plan) -> String {
    let rows = plan.moves.iter().map(|it| {
        row([
            it.source.as_str(),
            it.target.as_str(),
            &it.shards,
            &it.rows.to_string(),
            &bytes(it.bytes),
        ])
    });
    table(["FROM", "TO", "SHARDS", "ROWS", "SIZE"], rows) + &obstacles(&plan.obstacles)
}

#[derive(Deserialize)]
struct Cancelled {
    cells: Vec<String>,
}

pub(super) fn cancel(reach: &Reach, output: Output) -> anyhow::Result<()> {
    let (Cancelled { cells }, body) = reach.change("/v1/shards/cancel", &json!({}))?;
    output.pass(&body, || match cells.is_empty() {
        true => "No cell sends shards.\n".to_owned(),
        false => format!(
            "Stopped sending: {}. `synapsectl cell list` shows when all is undone.\n",
            cells.join(", ")
        ),
    })
}
