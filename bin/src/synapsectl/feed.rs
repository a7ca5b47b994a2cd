//! `feed`: the changes of the whole cluster, for consumers.

use std::fmt;

use clap::Subcommand;
use serde::Deserialize;
use serde_json::json;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{row, table};

use crate::api::Reach;
use crate::exit::{Exit, Failure};

/// Create, list and drop change feeds, which consumers read as replication slots through an endpoint
#[derive(Subcommand)]
pub(crate) enum Feed {
    /// Create a feed. It has all that commits from now on, and the journals keep that until its consumer confirms it
    Create {
        /// The consumer's name for the slot: lower case letters, digits and underscores
        name: String,
        /// A publication that its consumer will ask for. All nodes keep it alike from now on. Can be repeated
        #[arg(long, value_name = "NAME", required = true)]
        publication: Vec<String>,
    },
    /// List the feeds with their lag. Exits with 1 if one is lost
    List,
    /// Drop a feed that no consumer reads. The changes that it has not confirmed cannot be read again
    Drop {
        /// The feed
        name: String,
        /// Drop it. Without this, only show what would be lost
        #[arg(long)]
        confirm: bool,
    },
}

#[derive(Deserialize)]
struct List {
    feeds: Vec<Status>,
}

#[derive(Deserialize)]
pub(crate) struct Status {
    name: String,
    publications: Vec<String>,
    pub(crate) confirmed: String,
    active: bool,
    pub(crate) lost: Option<String>,
    lag_seconds: f64,
    waits: Option<String>,
}

impl Status {
    pub(crate) fn of(reach: &Reach, name: &str) -> anyhow::Result<Option<Self>> {
        let (List { feeds }, _) = reach.ask("/v1/feeds")?;
        Ok(feeds.into_iter().find(|it| it.name == name))
    }

    fn state(&self) -> String {
        match (&self.lost, &self.waits, self.active) {
            (Some(why), ..) => format!("lost: {why}"),
            (None, Some(why), _) => format!("waits: {why}"),
            (None, None, true) => "connected".to_owned(),
            (None, None, false) => "no consumer".to_owned(),
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.lost {
            Some(_) => write!(f, "{}, lost", self.name),
            None => write!(f, "{}, lag {:.1} s, {}", self.name, self.lag_seconds, self.state()),
        }
    }
}

impl Feed {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Feed::Create { name, publication } => {
                let wanted = json!({ "name": name, "publications": publication });
                let (_, body) = reach.change::<List>("/v1/feeds/create", &wanted)?;
                let next = "give its consumer the address of an endpoint, and this name as the slot";
                output.pass(&body, || format!("feed {name} is created; {next}"))?;
            }
            Feed::Drop { name, confirm: true } => {
                let (_, body) = reach.change::<List>("/v1/feeds/drop", &json!({ "name": name }))?;
                output.pass(&body, || format!("feed {name} is dropped"))?;
            }
            Feed::Drop { name, confirm: false } => {
                let Some(feed) = Status::of(reach, &name)? else {
                    anyhow::bail!("there is no feed {name}; hint: `synapsectl feed list` shows the feeds");
                };
                anyhow::bail!(Failure::unconfirmed(format!("this would drop feed {feed}")));
            }
            Feed::List => {
                let (List { feeds }, body) = reach.ask("/v1/feeds")?;
                output.pass(&body, || text(&feeds))?;
                return Ok(Exit::of_check(feeds.iter().all(|it| it.lost.is_none())));
            }
        }
        Ok(Exit::Done)
    }
}

fn text(feeds: &[Status]) -> String {
    if feeds.is_empty() {
        return "no feeds".to_owned();
    }
    let rows = feeds.iter().map(|it| {
        let lag = it
            .lost
            .as_ref()
            .map_or(format!("{:.1} s", it.lag_seconds), |_| "-".to_owned());
        row([&it.name, &it.publications.join(", "), &it.confirmed, &lag, &it.state()])
    });
    table(["FEED", "PUBLICATIONS", "CONFIRMED", "LAG", "STATE"], rows).to_string()
}
