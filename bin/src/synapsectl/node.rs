//! `node`: the members of the cluster; copies a node from another one, removes one, or removes SynapseDB from its
//! database.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::json;
use synapse_engine_identity::CellName;
use synapse_engine_node::{Config, Detached, Discard, detach};

use crate::add;
use crate::api::Reach;
use crate::exit::{Exit, Failure};
use crate::writer::Overview;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{aligned, listed, row};

/// A running daemon answers within this time.
const ALIVE: Duration = Duration::from_secs(2);

/// List, add, resync, drain, evict and remove nodes, or uninstall SynapseDB from a database
#[derive(Subcommand)]
pub(crate) enum Node {
    /// List the members of the cluster, and whether each is alive
    List,
    Add(add::AddOptions),
    Join(JoinOptions),
    /// Move a node's clients elsewhere, make it refuse writes, and wait until all other nodes have its commits. It can
    /// then be stopped safely
    Drain(DrainOptions),
    /// Let a drained node take writes again
    Resume(OneNode),
    Evict(EvictOptions),
    Remove(RemoveOptions),
    Detach(DetachOptions),
}

/// Copy another node's rows to the node that --api or --config names: its initial copy, or a resync that replaces its
/// rows
#[derive(Args)]
pub(crate) struct JoinOptions {
    /// The node to copy
    #[arg(long)]
    from: String,
    /// Delete all rows in the replicated tables of the node that --api or --config names, then copy those of --from
    #[arg(long)]
    replace_local: bool,
    /// Really delete these rows
    #[arg(long, requires = "replace_local")]
    confirm: bool,
}

/// Go on without members that are away, so that any table can be changed. Each is copied again when it returns. A majority
/// of its cell has to answer
#[derive(Args)]
pub(crate) struct EvictOptions {
    /// The nodes to evict
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// Really evict them
    #[arg(long)]
    confirm: bool,
}

/// Remove members from the cluster. A running node refuses writes, and its last transactions are fetched first. If the
/// remaining nodes are not a majority, name all failed nodes in one command
#[derive(Args)]
pub(crate) struct RemoveOptions {
    /// The nodes to remove. --api or --config must name a node that stays
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// Really remove them
    #[arg(long)]
    confirm: bool,
}

#[derive(Args)]
pub(crate) struct DrainOptions {
    #[command(flatten)]
    node: OneNode,
    /// Drain the node even if no other node can become the writer
    #[arg(long)]
    force: bool,
}

#[derive(Args)]
pub(crate) struct OneNode {
    /// The node
    #[arg(value_name = "NODE")]
    name: String,
}

#[derive(Deserialize)]
struct Drained {
    node: String,
    sent: bool,
    detail: Option<String>,
}

#[derive(Deserialize)]
struct Removed {
    removed: Vec<String>,
}

#[derive(Deserialize)]
pub(crate) struct Members {
    agreed: bool,
    leader: Option<String>,
    #[serde(default)]
    cell: CellName,
    members: Vec<Member>,
    #[serde(default)]
    other_cells: BTreeMap<CellName, Vec<Member>>,
    leaving: Vec<String>,
    #[serde(default)]
    left: BTreeMap<String, u32>,
    #[serde(default)]
    regions: Vec<crate::regions::Region>,
}

#[derive(Deserialize)]
struct Member {
    node: String,
    address: Option<String>,
    place: Option<u16>,
    state: String,
    #[serde(default)]
    drained: bool,
    region: Option<String>,
}

#[derive(Deserialize)]
struct Joining {
    from: String,
    replaced: bool,
}

/// Uninstall SynapseDB from the database of --config: drop the slot, publication, origins, triggers and schema, and
/// restore the sequences. The other nodes keep retaining changes for this node, so remove it first, or detach all nodes
#[derive(Args)]
pub(crate) struct DetachOptions {
    /// Really remove it all
    #[arg(long)]
    confirm: bool,
    /// Continue even if synapse.skipped holds transactions; they are lost
    #[arg(long)]
    discard_skipped: bool,
    /// Continue even if synapse.displaced holds rows; they are lost
    #[arg(long)]
    discard_displaced: bool,
}

#[derive(Serialize)]
struct Report {
    node: String,
    slot_dropped: bool,
    origins: Vec<String>,
    released: Vec<String>,
    kept: Vec<String>,
    dropped: Vec<String>,
}

impl Node {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let options = match self {
            Node::List => return list(reach, output),
            Node::Add(options) => return options.run(reach, output),
            Node::Join(options) => return options.run(reach, output),
            Node::Drain(options) => return options.run(reach, output),
            Node::Resume(node) => return node.resume(reach, output),
            Node::Evict(options) => return options.run(reach, output),
            Node::Remove(options) => return options.run(reach, output),
            Node::Detach(options) => options,
        };
        let config = reach.config()?.ok_or_else(|| {
            Failure::new(Exit::Usage, "detaching needs the node's configuration").hint("give --config FILE")
        })?;
        let node = config.node.name.to_string();
        if reach.get("/healthz", ALIVE).is_ok() {
            bail!(Failure::new(Exit::Refused, format!("synapsed of {node} is running")).hint("stop it first"));
        }
        if !options.confirm {
            let what = format!(
                "detaching {node} removes slot, publication, origins, triggers and schema synapse, and restores sequences"
            );
            bail!(Failure::unconfirmed(what));
        }
        let discard = Discard {
            skipped: options.discard_skipped,
            displaced: options.discard_displaced,
        };
        let detached = detached(&config, discard).await?;
        let report = Report {
            node,
            slot_dropped: detached.slot_dropped,
            origins: detached.origins,
            released: detached.released.into_iter().map(|change| change.object).collect(),
            kept: detached.kept,
            dropped: detached.dropped,
        };
        output.print(&report, || report.text(&config))?;
        Ok(Exit::Done)
    }
}

fn list(reach: &Reach, output: Output) -> anyhow::Result<Exit> {
    let (members, body) = reach.ask::<Members>("/v1/members")?;
    output.pass(&body, || members.text())?;
    Ok(Exit::Done)
}

impl Members {
    /// All of them in one line.
    pub(crate) fn line(&self) -> String {
        let members = self.members.iter().map(|it| format!("{} {}", it.node, it.state));
        let left = self.left.keys().map(|node| format!("{node} left"));
        listed(members.chain(left))
    }

    /// What `status` says of regions. Those of `idle` run, and may acknowledge nothing.
    pub(crate) fn region_lines(&self, idle: &[&str]) -> Vec<String> {
        let all = self.members.iter().chain(self.other_cells.values().flatten());
        let named = |is: &dyn Fn(&&Member) -> bool| Vec::from_iter(all.clone().filter(is).map(|it| it.node.as_str()));
        let without = named(&|it| it.region.is_none());
        let failed = named(&|it| it.state == "failed" || idle.contains(&it.node.as_str()));
        crate::regions::lines(&self.regions, &without, &failed)
    }

    fn text(&self) -> String {
        let mut cells: BTreeMap<_, _> = self.other_cells.iter().collect();
        cells.insert(&self.cell, &self.members);
        let with_cell = |mut row: Vec<String>, cell: &str, region: &str| {
            row.extend((cells.len() > 1).then(|| cell.to_owned()));
            row.extend((!self.regions.is_empty()).then(|| region.to_owned()));
            row
        };
        let mut rows = vec![with_cell(row(["NODE", "STATE", "ADDRESS", "PLACE"]), "CELL", "REGION")];
        for (cell, members) in &cells {
            rows.extend(members.iter().map(|member| {
                let place = member.place.map_or_else(|| "-".to_owned(), |place| place.to_string());
                let address = member.address.as_deref().unwrap_or("-");
                let state = if member.drained { "drained" } else { &member.state };
                let region = member.region.as_deref().unwrap_or("-");
                with_cell(
                    row([member.node.as_str(), state, address, &place]),
                    cell.as_str(),
                    region,
                )
            }));
        }
        let left = self.left.keys().map(|node| row([node.as_str(), "left", "-", "-"]));
        rows.extend(left.map(|row| with_cell(row, self.cell.as_str(), "-")));
        let mut text = aligned(&rows);
        for node in &self.leaving {
            text += &format!("{node} was removed; its last transactions are still on their way\n");
        }
        text += &match (self.agreed, &self.leader) {
            (true, Some(leader)) => format!("{leader} leads the cluster's decisions\n"),
            (true, None) => "no majority of the members is connected: changes of the cluster wait\n".to_owned(),
            (false, _) => "the members are those of the configuration files\n".to_owned(),
        };
        text
    }
}

impl DrainOptions {
    /// Exits with 1 if another node still lacks something.
    fn run(&self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        // An older daemon knows no writer.
        let endpoints = || {
            let overview = reach.ask::<Overview>("/v1/writer").ok();
            overview.map(|(it, _)| it).filter(|it| it.writer.is_some())
        };
        let name = &self.node.name;
        if !self.force && endpoints().is_some_and(|it| it.able().eq([name])) {
            let what = format!("{name} is the last node that can take the writes of endpoints");
            let hint = "`synapsectl writer show` shows why no other node can write; add --force to drain it anyway";
            return Err(Failure::new(Exit::Refused, what).hint(hint).into());
        }
        let (drained, body) = reach.change::<Drained>("/v1/node/drain", &json!({ "node": name }))?;
        output.pass(&body, || {
            let Drained { node, sent, detail } = &drained;
            if *sent {
                format!("{node} refuses writes, and all other nodes have what it committed\n")
            } else {
                let detail = detail.as_deref().unwrap_or("not all nodes have answered");
                format!("{node} refuses writes, but other nodes still lack something: {detail}\n")
            }
        })?;
        let after = endpoints();
        if after.as_ref().is_some_and(|it| !it.has_writer()) {
            eprintln!(
                "warning: no node takes the writes of endpoints now; hint: synapsectl node resume {}",
                drained.node
            );
        }
        // The node is drained by now, so a failed question must not change the exit code.
        if after.is_some()
            && let Err(error) = warn_of_minority(reach)
        {
            eprintln!("warning: cannot count the members that still serve: {error:#}; hint: synapsectl node list");
        }
        Ok(Exit::of_check(drained.sent))
    }
}

fn warn_of_minority(reach: &Reach) -> anyhow::Result<()> {
    let (Members { members, .. }, _) = reach.ask("/v1/members")?;
    let serving = members.iter().filter(|it| !it.drained && it.state != "failed").count();
    if (1..members.len().div_ceil(2)).contains(&serving) {
        eprintln!(
            "warning: only {serving} of {} members run and are not drained; endpoints take writes only while half of the members run, so do not stop all drained nodes",
            members.len()
        );
    }
    Ok(())
}

impl OneNode {
    fn resume(&self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let (resumed, body) = reach.change::<Drained>("/v1/node/resume", &json!({ "node": self.name }))?;
        output.pass(&body, || format!("{} takes writes again\n", resumed.node))?;
        Ok(Exit::Done)
    }
}

impl EvictOptions {
    fn run(&self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let wanted = json!({ "nodes": self.nodes, "confirm": self.confirm });
        let (evicted, body) = reach.change::<Removed>("/v1/node/evict", &wanted)?;
        output.pass(&body, || format!("evicted {}\n", evicted.removed.join(" and ")))?;
        Ok(Exit::Done)
    }
}

impl RemoveOptions {
    fn run(&self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let wanted = json!({ "nodes": self.nodes, "confirm": self.confirm });
        let (removed, body) = reach.change::<Removed>("/v1/node/remove", &wanted)?;
        output.pass(&body, || format!("removed {}\n", removed.removed.join(" and ")))?;
        Ok(Exit::Done)
    }
}

impl JoinOptions {
    fn run(&self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let wanted = json!({ "from": self.from, "replace_local": self.replace_local, "confirm": self.confirm });
        let (joining, body) = reach.change::<Joining>("/v1/node/join", &wanted)?;
        output.pass(&body, || {
            let how = if joining.replaced {
                "has started again, and is"
            } else {
                "is"
            };
            format!(
                "this node {how} copied from {}; `synapsectl status` shows how far it is\n",
                joining.from
            )
        })?;
        Ok(Exit::Done)
    }
}

async fn detached(config: &Config, discard: Discard) -> Result<Detached, Failure> {
    use synapse_engine_setup::Error as Setup;
    detach(config, discard).await.map_err(|error| {
        let refused = matches!(
            &error,
            synapse_engine_node::Error::Setup(
                Setup::Living { .. }
                    | Setup::SlotActive { .. }
                    | Setup::OriginActive { .. }
                    | Setup::PreparedPart { .. }
                    | Setup::SkippedRows { .. }
                    | Setup::DisplacedRows { .. }
                    | Setup::Busy { .. }
            )
        );
        Failure::new(
            if refused { Exit::Refused } else { Exit::Unreachable },
            error.to_string(),
        )
    })
}

impl Report {
    fn text(&self, config: &Config) -> String {
        let slot = if self.slot_dropped {
            "slot dropped"
        } else {
            "there was no slot"
        };
        let kept = self
            .kept
            .iter()
            .map(|it| format!("function {it} stays, because an object of yours uses it\n"));
        let dropped = self
            .dropped
            .iter()
            .map(|it| format!("{it} was dropped with the schema synapse\n"));
        let objects = String::from_iter(kept.chain(dropped));
        format!(
            "{} is detached: {slot}, {} origins dropped, {} tables and sequences as they were\n{objects}\
             its data directory {} is of no further use\n",
            self.node,
            self.origins.len(),
            self.released.len(),
            config.node.data_dir.display(),
        )
    }
}
