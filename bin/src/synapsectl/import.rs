//! `import`: what follows `synapsed adopt --from`.

use std::time::Duration;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use synapse_bin_console::columns::listed;
use synapse_bin_console::{Output, explain};
use synapse_engine_admin::{self as admin, Switch, WAY_BACK, WayBack, release_sources};
use synapse_wal_types::Lsn;

use crate::api::Reach;
use crate::exit::{Exit, Failure};
use crate::feed::Status;

/// Watch, complete or cancel the import that `synapsed adopt --from` has begun
#[derive(Subcommand)]
pub(crate) enum Import {
    /// Show the copied tables, the lag, and the WAL that each source retains; exit 1 if there is a problem
    Status(FirstNode),
    /// Compare all rows with those of the sources, while applications write; exit 1 if a table differs
    Verify(FirstNode),
    /// Verify, stop the writes of the sources, bring the sequences, and open the endpoints
    Switch {
        /// Do it
        #[arg(long)]
        confirm: bool,
        /// Do not compare the rows first
        #[arg(long)]
        no_verify: bool,
        /// Let the sources take writes again if the endpoints cannot open within this time
        #[arg(long, default_value = "30s", value_parser = humantime::parse_duration)]
        timeout: Duration,
        /// Keep the source current: it subscribes to a feed at these endpoints, like 'host=10.0.0.1,10.0.0.2 port=5000'
        #[arg(long, value_name = "ENDPOINTS")]
        way_back: Option<String>,
        #[command(flatten)]
        node: FirstNode,
    },
    /// Leave the sources as they were before the import. Endpoints that are closed stay so
    Cancel {
        /// Do it
        #[arg(long)]
        confirm: bool,
        /// A superuser's connection string for the database on the first node's server
        #[arg(
            long,
            env = "SYNAPSE_ADMIN_DSN",
            hide_env_values = true,
            value_name = "DSN",
            required_unless_present = "from"
        )]
        admin_dsn: Option<String>,
        /// Free this source without asking the first node, if that is lost; may be repeated
        #[arg(long, value_name = "DSN")]
        from: Vec<String>,
        /// With --from: also a source that a switch has stopped. Without a way back it lacks all that the cluster has written since, and the cluster must be stopped first
        #[arg(long, requires = "from")]
        reopen: bool,
        /// With --reopen: do not ask the cluster whether the way back has brought all its writes
        #[arg(long, requires = "reopen")]
        accept_loss: bool,
    },
}

#[derive(Args)]
pub(crate) struct FirstNode {
    /// A superuser's connection string for the database on the first node's server
    #[arg(long, env = "SYNAPSE_ADMIN_DSN", hide_env_values = true, value_name = "DSN")]
    admin_dsn: String,
}

impl Import {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        match self {
            Import::Status(node) => {
                let status = open(&node.admin_dsn).await?.status().await.map_err(refused)?;
                output.print(&status, || status.to_string())?;
                Ok(Exit::of_check(status.is_well()))
            }
            Import::Verify(node) => {
                let verified = open(&node.admin_dsn).await?.verify().await.map_err(refused)?;
                output.print(&verified, || verified.to_string())?;
                Ok(Exit::of_check(verified.is_equal()))
            }
            Import::Switch {
                confirm,
                no_verify,
                timeout,
                way_back,
                node,
            } => {
                let import = open(&node.admin_dsn).await?;
                if !confirm {
                    let sources = listed(import.sources());
                    bail!(Failure::unconfirmed(format!(
                        "{sources} would become read-only for good, and the endpoints would open, with the passwords that the import has begun with"
                    )));
                }
                let how = Switch {
                    verifies: !no_verify,
                    pause_max: timeout,
                };
                let way_back = way_back.as_deref().map(|endpoints| WayBack { endpoints, feed: reach });
                let switched = import.switch(how, way_back).await.map_err(refused)?;
                output.print(&switched, || switched.to_string())?;
                Ok(Exit::Done)
            }
            Import::Cancel {
                confirm: false, reopen, ..
            } => bail!(Failure::unconfirmed(match reopen {
                true =>
                    "the sources would take writes again, without those of the cluster that no --way-back has brought. Stop its daemons, or both take writes",
                false => "the import would end, and its sources would be as they were before it",
            })),
            Import::Cancel {
                admin_dsn,
                from,
                reopen,
                accept_loss,
                ..
            } => {
                match admin_dsn.filter(|_| from.is_empty()) {
                    Some(admin) => open(&admin).await?.cancel().await.map_err(refused)?,
                    None => {
                        let dsns = from.iter().map(|it| it.parse().context("--from"));
                        let feed = (!accept_loss).then_some(reach as &dyn admin::Feed);
                        let released = release_sources(dsns.collect::<Result<_, _>>()?, reopen, feed).await;
                        released.map_err(refused)?;
                    }
                }
                let text = || match reopen {
                    true => {
                        "the source takes writes again. Of those of the cluster it has only what a way back had applied"
                            .to_owned()
                    }
                    false => "the source is as it was before the import".to_owned(),
                };
                output.print(&json!({ "cancelled": true }), text)?;
                Ok(Exit::Done)
            }
        }
    }
}

impl admin::Feed for Reach {
    fn create(&self, name: &str) -> anyhow::Result<()> {
        let wanted = json!({ "name": name, "publications": [WAY_BACK] });
        self.change::<Value>("/v1/feeds/create", &wanted).map(drop)
    }

    fn remove(&self, name: &str) -> anyhow::Result<()> {
        if Status::of(self, name)?.is_some() {
            self.change::<Value>("/v1/feeds/drop", &json!({ "name": name }))?;
        }
        Ok(())
    }

    fn confirmed(&self, name: &str) -> anyhow::Result<Lsn> {
        let feed = Status::of(self, name)?.with_context(|| format!("there is no feed {name}"))?;
        if let Some(why) = feed.lost {
            bail!("feed {name} is lost: {why}");
        }
        Ok(feed.confirmed.parse()?)
    }
}

async fn open(admin: &str) -> anyhow::Result<admin::Import> {
    // The error of clap would repeat a password.
    let opened = admin::Import::open(admin.parse().context("--admin-dsn")?).await;
    // Only a failed connection has a cause.
    let exit = |error: &anyhow::Error| {
        if error.chain().count() > 1 {
            Exit::Unreachable
        } else {
            Exit::Refused
        }
    };
    opened.map_err(|error| Failure::new(exit(&error), explain(&error)).into())
}

fn refused(error: anyhow::Error) -> Failure {
    Failure::new(Exit::Refused, explain(&error))
}
