//! `conflict`: conflicting writes, and how they were decided.

mod check;
mod list;
mod stats;

use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::json;

use crate::api::{Reach, parameters};
use crate::exit::Exit;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{row, table};

/// Show the conflicts that a node has resolved, and test custom conflict functions
#[derive(Subcommand)]
pub(crate) enum Conflict {
    /// List the node's conflict log, newest first
    List {
        #[command(flatten)]
        filter: Filter,
        /// Maximum number of conflicts
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=500))]
        limit: u32,
        /// Only conflicts with a lower id; pass the last id shown to get the next page
        #[arg(long, value_name = "NUMBER")]
        before: Option<u64>,
    },
    /// Count the logged conflicts by table, kind, policy and verdict
    Stats {
        #[command(flatten)]
        filter: Filter,
    },
    /// Test that a function for the policy `custom` is commutative, associative and idempotent, on the table's rows and
    /// on variations of them. Writes nothing. Exits with 1 if it is not
    Check {
        /// The table, with or without its schema
        #[arg(long)]
        table: String,
        /// The function: schema.function
        #[arg(long)]
        function: String,
    },
}

/// Which conflicts.
#[derive(Args)]
pub(crate) struct Filter {
    /// Only conflicts of this table: schema.table
    #[arg(long)]
    table: Option<String>,
    /// Only conflicts of this kind, like `update_origin_differs`
    #[arg(long)]
    kind: Option<String>,
    /// Only conflicts resolved by this policy, like `last-write-wins`
    #[arg(long)]
    policy: Option<String>,
    /// Only conflicts with this outcome: `remote`, `local` or `both`
    #[arg(long)]
    verdict: Option<String>,
    /// Only conflicts since then: a duration like 1h, or a time in UTC like 2026-01-31T12:00:00Z
    #[arg(long, value_name = "WHEN")]
    since: Option<String>,
}

impl Filter {
    /// The filter as parameters of the API. The daemon reports values that it does not understand.
    fn query(self) -> Vec<String> {
        parameters([
            ("table", self.table),
            ("kind", self.kind),
            ("policy", self.policy),
            ("verdict", self.verdict),
            ("since", self.since),
        ])
    }
}

/// Conflicts that are missing from the log.
#[derive(Deserialize)]
struct LeftOut {
    total: u64,
    uptime_seconds: u32,
    by: Vec<LeftOutOf>,
}

#[derive(Deserialize)]
struct LeftOutOf {
    table: String,
    kind: String,
    policy: String,
    count: u64,
}

impl Conflict {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Conflict::List { filter, limit, before } => {
                let mut query = filter.query();
                query.push(format!("limit={limit}"));
                query.extend(before.map(|before| format!("before={before}")));
                let path = format!("/v1/conflicts?{}", query.join("&"));
                let (listed, body) = reach.ask::<list::Listed>(&path)?;
                output.pass(&body, || listed.text())?;
            }
            Conflict::Stats { filter } => {
                let path = format!("/v1/conflicts/stats?{}", filter.query().join("&"));
                let (stats, body) = reach.ask::<stats::Stats>(&path)?;
                output.pass(&body, || stats.text())?;
            }
            Conflict::Check { table, function } => {
                let request = json!({ "table": table, "function": function });
                let (checked, body) = reach.change::<check::Checked>("/v1/conflicts/check", &request)?;
                output.pass(&body, || checked.text())?;
                return Ok(checked.exit());
            }
        }
        Ok(Exit::Done)
    }
}

impl LeftOut {
    /// How many are missing, by table, kind and policy. Empty if there are none.
    fn text(&self) -> String {
        if self.total == 0 {
            return String::new();
        }
        let line = |it: &LeftOutOf| row([&it.table, &it.kind, &it.policy, &it.count.to_string()]);
        let start = synapse_bin_console::columns::seconds(f64::from(self.uptime_seconds));
        format!(
            "\n{} are not in the log ([conflicts] log-rate), since the daemon's start {start} ago:\n{}",
            self.total,
            table(["TABLE", "KIND", "POLICY", "COUNT"], self.by.iter().map(line))
        )
    }
}

#[cfg(test)]
mod tests;
