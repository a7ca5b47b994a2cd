//! `shard rebalance`, `pin`, `unpin`, `pause` and `resume`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use serde_json::{Value, json};
use synapse_bin_console::columns::listed;
use synapse_bin_console::{Output, narrate};
use synapse_shard_cells::{Cell, Rebalancing};
use synapse_shard_tables::Location;

use super::moving::{Teller, ask, not_begun};
use crate::api::{Reach, escaped};
use crate::exit::{Exit, Failure};

/// Move shards until each cell has its share. The cluster goes on with that after ^C
#[derive(Args)]
pub(crate) struct Rebalance {
    /// When it is to begin by itself from now on: after `cell add`, also after an overload, or never
    #[arg(long, value_parser = ["cells", "load", "manual"])]
    when: Option<String>,
    /// For how long a cell has to be 20 % above its share for `--when load`; an hour at first
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    overload: Option<Duration>,
    /// Store these, and move the shards
    #[arg(long)]
    confirm: bool,
}

/// The shard that is pinned or unpinned.
#[derive(Args)]
#[group(skip)]
pub(crate) struct Pin {
    /// A value of a shard key
    #[arg(allow_negative_numbers = true)]
    key: String,
    /// KEY is the number of a shard, as `cell list` shows it
    #[arg(long)]
    shard: bool,
    /// Store that, and even the cells
    #[arg(long)]
    confirm: bool,
}

impl Rebalance {
    pub(super) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let change = json!({ "when": self.when, "overload_seconds": self.overload.map(|it| it.as_secs()) });
        rebalance(reach, output, &change, self.confirm).await
    }
}

impl Pin {
    pub(super) async fn run(self, cell: Option<String>, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let shards = self.shards(reach)?;
        let (Rebalancing { settings, .. }, _) = reach.ask("/v1/shards/rebalancing")?;
        if cell.is_none() && settings.pins.keys().all(|it| !shards.contains(&u16::from(*it))) {
            narrate("warning: that shard is not pinned; hint: for a number that `cell list` shows, add --shard");
        }
        let pins = serde_json::Map::from_iter(shards.iter().map(|it| (it.to_string(), json!(cell))));
        rebalance(reach, output, &json!({ "pins": pins }), self.confirm).await
    }

    /// A key has a shard for each type of shard keys that can have it.
    fn shards(&self, reach: &Reach) -> anyhow::Result<BTreeSet<u16>> {
        let key = &self.key;
        if self.shard {
            let no_shard = |_| Failure::new(Exit::Usage, format!("{key}: expected a shard from 0 to 255"));
            return Ok([key.parse::<u8>().map_err(no_shard)?.into()].into());
        }
        let (found, _) = reach.ask::<Vec<Location>>(&format!("/v1/shards/of?key={}", escaped(key)))?;
        let shards = BTreeSet::from_iter(found.iter().map(|it| it.shard));
        narrate(&format!("the key {key} is in shard {}", listed(&shards)));
        Ok(shards)
    }
}

/// Prints the plan, or has the cluster carry it out and waits for that.
pub(crate) async fn rebalance(reach: &Reach, output: Output, change: &Value, confirm: bool) -> anyhow::Result<Exit> {
    let plan = ask(
        reach,
        "/v1/shards/rebalance",
        &json!({ "change": change, "confirm": confirm }),
    )?;
    let changes_nothing = change.as_object().is_some_and(|it| it.values().all(Value::is_null));
    if plan.begun {
        until_even(reach).await?;
    } else if !(changes_nothing && plan.moves.is_empty() && plan.obstacles.is_empty()) {
        return not_begun(&plan, "nothing was changed", output);
    }
    let left = left_over(reach, change)?;
    output.print(&plan, || {
        format!("The shards are spread as evenly as they can be.\n{left}")
    })?;
    Ok(Exit::Done)
}

/// What an operator would not expect after a rebalancing.
fn left_over(reach: &Reach, change: &Value) -> anyhow::Result<String> {
    let (cells, _) = reach.ask::<Vec<synapse_shard_cells::Cell>>("/v1/cells")?;
    let note = |cell: &synapse_shard_cells::Cell| {
        let (name, shards) = (cell.name, cell.shards.as_deref().unwrap_or_default());
        if cell.added == Some(false) {
            return Some(format!("cell {name} is not added, so it gets none\n"));
        }
        let is_drained = change["capacities"][name.as_str()] == 0;
        (is_drained && !shards.is_empty()).then(|| {
            format!("cell {name} keeps the pinned shards {shards}; hint: synapsectl shard unpin --shard NUMBER\n")
        })
    };
    Ok(cells.iter().filter_map(note).collect())
}

pub(super) async fn until_even(reach: &Reach) -> anyhow::Result<()> {
    let mut teller = Teller::new();
    loop {
        let asked = reach.ask::<Rebalancing>("/v1/shards/rebalancing");
        let (Rebalancing { settings, failure, .. }, _) = asked.context("rebalancing goes on unseen")?;
        match (failure, settings.paused) {
            _ if !settings.due => return Ok(()),
            (Some(why), false) => {
                let failure = Failure::new(Exit::No, format!("rebalancing has failed: {why}"));
                return Err(failure.hint("it is retried until `synapsectl shard pause`").into());
            }
            (why, true) => {
                let why = why.map(|why| format!(": {why}")).unwrap_or_default();
                let what = format!("the request is stored, and rebalancing is paused{why}");
                return Err(Failure::new(Exit::No, what).hint("synapsectl shard resume").into());
            }
            (None, false) => teller.tell_and_wait(&reach.ask::<Vec<Cell>>("/v1/cells")?.0).await,
        }
    }
}

/// A pause returns when no cell has a move, so that a schema change can follow.
pub(super) async fn pause(paused: bool, reach: &Reach, output: Output) -> anyhow::Result<()> {
    let (_, body): (Rebalancing, _) = reach.change("/v1/shards/pause", &json!({ "paused": paused }))?;
    if !paused {
        return output.pass(&body, || "Rebalancing goes on.\n".to_owned());
    }
    let (mut teller, mut was_quiet) = (Teller::new(), false);
    loop {
        let (cells, _) = reach.ask::<Vec<Cell>>("/v1/cells")?;
        let is_quiet = cells.iter().all(|it| it.moving.is_none() && !it.progress.sends);
        if std::mem::replace(&mut was_quiet, is_quiet) && is_quiet {
            return output.pass(&body, || "Rebalancing is paused, and no shard moves.\n".to_owned());
        }
        teller.tell_and_wait(&cells).await;
    }
}
