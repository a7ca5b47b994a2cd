//! `shard home` and `shard homes`.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{row, table};
use synapse_engine_identity::Region;
use synapse_shard_cells::Home as Listed;
use synapse_shard_map::ShardSet;
use tokio::time::{Instant, sleep};

use super::moving::{POLL_INTERVAL, ask, not_begun};
use super::rebalancing::until_even;
use crate::api::Reach;
use crate::exit::{Exit, Failure};

/// For so long after the last move, the writers may not have said that it has ended.
const SETTLE_MAX: Duration = Duration::from_secs(30);

/// Store shards only in cells whose nodes are all in one region. The cluster goes on with the moves after ^C
#[derive(Args)]
pub(crate) struct Home {
    /// The shards, like 0-15,32
    shards: ShardSet,
    /// Their home, like eu or eu/fra
    #[arg(long, required_unless_present = "clear")]
    region: Option<Region>,
    /// Take their home away. No shard moves
    #[arg(long, conflicts_with = "region")]
    clear: bool,
    /// Store that, and even the cells
    #[arg(long)]
    confirm: bool,
}

impl Home {
    pub(super) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let (shards, region) = (self.shards, self.region);
        let request = json!({ "shards": shards.to_string(), "region": region, "confirm": self.confirm });
        let plan = ask(reach, "/v1/shards/home", &request)?;
        if !plan.begun {
            return not_begun(&plan, "nothing was changed", output);
        }
        if region.is_some() {
            until_even(reach).await?;
        }
        until_listed(reach, shards, region.as_ref()).await?;
        output.print(&plan, || match &region {
            Some(region) => format!("The shards {shards} are at home in {region}.\n"),
            None => format!("The shards {shards} have no home.\n"),
        })?;
        Ok(Exit::Done)
    }
}

/// Waits until the shards are at home there, or have no home.
async fn until_listed(reach: &Reach, shards: ShardSet, region: Option<&Region>) -> anyhow::Result<()> {
    let (began, among) = (Instant::now(), |text: &str| shards & text.parse().unwrap_or_default());
    loop {
        let (homes, _) = reach.ask::<Vec<Listed>>("/v1/shards/homes")?;
        let is_at_home = |it: &Listed| among(&it.shards) - among(&it.away) == shards;
        let is_done = match region {
            Some(region) => homes.iter().any(|it| it.region == *region && is_at_home(it)),
            None => homes.iter().all(|it| among(&it.shards) == ShardSet::EMPTY),
        };
        if is_done {
            return Ok(());
        } else if began.elapsed() > SETTLE_MAX {
            let failure = Failure::new(Exit::No, "the request is stored, and has not taken effect yet");
            return Err(failure.hint("`synapsectl shard homes` shows when it has").into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn list(reach: &Reach, output: Output) -> anyhow::Result<()> {
    let (homes, body) = reach.ask::<Vec<Listed>>("/v1/shards/homes")?;
    let line = |it: &Listed| {
        let away = if it.away.is_empty() { "-" } else { &it.away };
        row([&it.region.to_string(), &it.shards, away])
    };
    output.pass(&body, || match homes.is_empty() {
        true => "No shard has a home.\n".to_owned(),
        false => table(["HOME", "SHARDS", "NOT AT HOME"], homes.iter().map(line)),
    })
}
