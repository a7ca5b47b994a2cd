//! `shard`, and the commands of `table` that change a table's kind.

mod moving;
mod rebalancing;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use clap::{Args, Subcommand};
use serde_json::json;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{bytes, row, table};
use synapse_shard_tables::{Kind, Location, Plan, ShardSize, Sizes, TableKind};

use crate::api::{Reach, escaped, read};
use crate::exit::{Exit, Failure};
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

/// Tables that get a new kind.
#[derive(Args)]
pub(crate) struct Tables {
    /// The tables, with or without their schemas
    #[arg(value_name = "TABLE", required = true)]
    names: Vec<String>,
    /// Make the change on all nodes
    #[arg(long)]
    confirm: bool,
}

impl Tables {
    pub(crate) fn shard(
        &self,
        by: Option<&str>,
        per_cell: bool,
        reach: &Reach,
        output: Output,
    ) -> anyhow::Result<Exit> {
        let sharded = |name: &String| {
            let (table, key) = name
                .rsplit_once(':')
                .or(by.map(|by| (name.as_str(), by)))
                .ok_or_else(|| {
                    Failure::new(Exit::Usage, format!("table {name:?} has no shard key"))
                        .hint("add --by COLUMN, or name it as TABLE:COLUMN")
                })?;
            Ok(TableKind {
                table: table.to_owned(),
                kind: Kind::Sharded,
                shard_key: Some(key.to_owned()),
                per_cell,
                by_schema: false,
            })
        };
        let tables: Result<Vec<_>, Failure> = self.names.iter().map(sharded).collect();
        self.send(&tables?, reach, output)
    }

    pub(crate) fn make(&self, kind: Kind, by_schema: bool, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let tables = self.names.iter().map(|table| TableKind {
            table: table.clone(),
            kind,
            shard_key: None,
            per_cell: false,
            by_schema,
        });
        self.send(&Vec::from_iter(tables), reach, output)
    }

    fn send(&self, tables: &[TableKind], reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let (request, mut body) = (json!({ "tables": tables, "confirm": self.confirm }), String::new());
        reach
            .changing("/v1/tables/kind", &request)?
            .follow(SCAN_TIMEOUT, |line| {
                body.push_str(&line);
                true
            })?;
        let plan: Plan = read(&body)?;
        output.pass(&body, || text(&plan))?;
        let obstacles = plan.obstacles.len();
        ensure!(
            plan.done && obstacles == 0,
            Failure::not_done("nothing was changed", obstacles)
        );
        Ok(Exit::Done)
    }
}

fn text(plan: &Plan) -> String {
    let what = if plan.tables.iter().all(|it| it.by_schema) {
        "SCHEMA"
    } else {
        "TABLE"
    };
    let rows = plan.tables.iter().map(|it| row([&it.table, &it.to_string()]));
    let mut parts = vec![table([what, if plan.done { "IS NOW" } else { "WOULD BE" }], rows)];
    if plan.tables.iter().any(|it| it.kind == Kind::Sharded) {
        parts.push(shards(&plan.sizes, false));
        let notes = plan
            .checked_foreign_keys
            .iter()
            .map(|key| format!("note: foreign key {key} lacks the shard key, so a trigger checks each new row\n"));
        let order = plan.shared_sequences.first().map(|name| {
            format!(
                "note: the ids of two tenants follow time only within a second; for exact order: \
                 COMMENT ON SEQUENCE {name} IS 'synapse: exact order'\n"
            )
        });
        let ranges = plan.ranged_sequences.iter().map(|name| {
            format!(
                "note: sequence {name} has a CACHE, cycles or descends, so its numbers will be huge outside of main\n"
            )
        });
        parts.push(notes.chain(order).chain(ranges).collect());
    }
    let obstacles = plan
        .obstacles
        .iter()
        .map(|it| format!("obstacle: {}\n  hint: {}\n", it.why, it.hint));
    parts.push(obstacles.collect());
    parts.retain(|part| !part.is_empty());
    parts.join("\n")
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
