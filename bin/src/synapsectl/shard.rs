//! `shard`.

mod homes;
pub(crate) mod kinds;
mod moving;
mod rebalancing;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use clap::Subcommand;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{bytes, row, table};
use synapse_shard_tables::{Location, ShardSize, Sizes};

use crate::api::{Reach, escaped};
use crate::exit::Exit;
pub(crate) use rebalancing::rebalance;

/// A plan may join whole tables.
const SCAN_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);
/// So many shards show whether one tenant outweighs the others.
const LARGEST: usize = 5;

/// Show the shards, find the shard of a key, and move shards
#[derive(Subcommand)]
pub(crate) enum Shard {
    /// Show the cells' shards and sizes, and the largest shards
    List {
        /// Show every shard
        #[arg(long)]
        all: bool,
    },
    /// Show the shard and the cell of a key
    Of {
        /// A value of a shard key
        #[arg(allow_negative_numbers = true)]
        key: String,
    },
    Move(moving::Move),
    Rebalance(rebalancing::Rebalance),
    /// Keep the shard of a key in one cell, whatever it weighs
    Pin {
        #[command(flatten)]
        pin: rebalancing::Pin,
        /// The cell
        #[arg(long, value_name = "CELL")]
        to: String,
    },
    /// Let rebalancing move the shard of a key again
    Unpin(rebalancing::Pin),
    Home(homes::Home),
    /// Show the home regions of shards, and which shards are not there
    Homes,
    /// Stop rebalancing, undo the moves that are running, and wait until none is left
    Pause,
    /// Let rebalancing go on
    Resume,
    /// Undo the moves that are running, unless they have switched already
    Cancel,
}

impl Shard {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Shard::List { all } => {
                let (sizes, body) = reach.ask_within::<Sizes>("/v1/shards", SCAN_TIMEOUT)?;
                output.pass(&body, || format!("{}\n{}", cells(&sizes), shards(&sizes, all)))?;
            }
            Shard::Move(command) => return command.run(reach, output).await,
            Shard::Rebalance(command) => return command.run(reach, output).await,
            Shard::Pin { pin, to } => return pin.run(Some(to), reach, output).await,
            Shard::Unpin(pin) => return pin.run(None, reach, output).await,
            Shard::Home(command) => return command.run(reach, output).await,
            Shard::Homes => homes::list(reach, output)?,
            Shard::Pause => rebalancing::pause(true, reach, output).await?,
            Shard::Resume => rebalancing::pause(false, reach, output).await?,
            Shard::Cancel => moving::cancel(reach, output)?,
            Shard::Of { key } => {
                let (found, body) = reach.ask::<Vec<Location>>(&format!("/v1/shards/of?key={}", escaped(&key)))?;
                let line = |it: &Location| {
                    let cell = it.cell.as_deref().unwrap_or_default();
                    row([&it.shard.to_string(), cell, &it.key_type, &it.tables.join(", ")])
                };
                output.pass(&body, || {
                    table(["SHARD", "CELL", "AS", "TABLES"], found.iter().map(line))
                })?;
            }
        }
        Ok(Exit::Done)
    }
}

fn cells(sizes: &Sizes) -> String {
    let mut cells = BTreeMap::<_, Vec<&ShardSize>>::new();
    for shard in &sizes.shards {
        cells
            .entry(shard.cell.as_deref().unwrap_or_default())
            .or_default()
            .push(shard);
    }
    let rows = cells.iter().map(|(cell, shards)| {
        let sum = |of: fn(&ShardSize) -> u64| shards.iter().map(|it| of(it)).sum::<u64>();
        row([
            cell,
            &shards.len().to_string(),
            &sum(|it| it.rows).to_string(),
            &bytes(sum(|it| it.bytes)),
        ])
    });
    table(["CELL", "SHARDS", "ROWS", "SIZE"], rows)
}

fn shards(sizes: &Sizes, all: bool) -> String {
    let total: u64 = sizes.shards.iter().map(|it| it.bytes).sum();
    let mut shown = Vec::from_iter(sizes.shards.iter().filter(|it| all || it.rows > 0));
    let heading = match shown.len() {
        0 => return "No sharded table has rows.\n".to_owned(),
        _ if all => String::new(),
        used => {
            shown.sort_by_key(|it| Reverse(it.bytes));
            shown.truncate(LARGEST);
            format!("{used} of {} shards have rows. The largest:\n", sizes.shards.len())
        }
    };
    let rows = shown.iter().map(|it| {
        let tenths = (it.bytes * 1_000 + total / 2) / total.max(1);
        let (cell, share) = (
            it.cell.as_deref().unwrap_or_default(),
            format!("{}.{} %", tenths / 10, tenths % 10),
        );
        row([
            &it.shard.to_string(),
            cell,
            &it.rows.to_string(),
            &bytes(it.bytes),
            &share,
        ])
    });
    let method = if sizes.sampled {
        "The figures are estimated from a sample.\n"
    } else {
        ""
    };
    format!(
        "{heading}{}{method}",
        table(["SHARD", "CELL", "ROWS", "SIZE", "SHARE"], rows)
    )
}
