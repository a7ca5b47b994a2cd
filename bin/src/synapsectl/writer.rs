//! `writer`: the node that gets the writes of endpoints.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use clap::Subcommand;
use serde::Deserialize;
use serde_json::json;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{row, table};

use crate::api::Reach;
use crate::exit::Exit;

/// Show the current writer, or switch over to another node
#[derive(Subcommand)]
pub(crate) enum Writer {
    /// Show the current writer and the candidates. Exits with 1 if there is no writer
    Show,
    /// Switch over to another writer. Open transactions finish first, and new ones wait
    Move {
        /// The next writer [default: any node that can]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
        /// How long open transactions may take, at most 20s. After that the writer stays
        #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
        timeout: Duration,
        /// Switch over after that time anyway. Open transactions are retried on the new writer, or fail
        #[arg(long)]
        force: bool,
    },
}

#[derive(Deserialize)]
pub(crate) struct Status {
    node: Option<String>,
    epoch: u64,
    since: String,
    pub(crate) quorum: Option<usize>,
    /// Version 0.2.0 does not say.
    awaits_quorum: Option<bool>,
}

#[derive(Deserialize)]
pub(crate) struct Overview {
    pub(crate) writer: Option<Status>,
    pub(crate) nodes: BTreeMap<String, Option<Standing>>,
}

#[derive(Deserialize)]
pub(crate) struct Standing {
    pub(crate) writes: bool,
    pub(crate) unfit: Option<String>,
    connections: usize,
    pub(crate) version: String,
    pub(crate) pg_version: String,
}

#[derive(Deserialize)]
struct Moved {
    writer: String,
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(node) = &self.node else {
            return f.write_str("none");
        };
        write!(f, "{node}, known here since {} (epoch {})", self.since, self.epoch)?;
        match (self.awaits_quorum, self.quorum) {
            (Some(false), _) => f.write_str("; quorum off"),
            (_, Some(quorum)) => write!(f, "; quorum {quorum}"),
            (_, None) => Ok(()),
        }
    }
}

impl Writer {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        if let Writer::Move { to, timeout, force } = self {
            let wanted = json!({ "to": to, "timeout_ms": u64::try_from(timeout.as_millis())?, "force": force });
            let (moved, body) = reach.change::<Moved>("/v1/writer/move", &wanted)?;
            output.pass(&body, || format!("{} is the writer", moved.writer))?;
            return Ok(Exit::Done);
        }
        let (overview, body) = reach.ask::<Overview>("/v1/writer")?;
        output.pass(&body, || overview.text())?;
        Ok(Exit::of_check(overview.has_writer()))
    }
}

impl Overview {
    pub(crate) fn has_writer(&self) -> bool {
        self.nodes.values().flatten().any(|node| node.writes)
    }

    /// The nodes that write, or could.
    pub(crate) fn able(&self) -> impl Iterator<Item = &String> {
        let is_able = |it: &Standing| it.writes || it.unfit.is_none();
        let nodes = self.nodes.iter();
        nodes.filter_map(move |(node, it)| it.as_ref().is_some_and(is_able).then_some(node))
    }

    fn text(&self) -> String {
        let rows = self.nodes.iter().map(|(node, standing)| {
            let state = match standing {
                None => "does not answer".to_owned(),
                Some(Standing { writes: true, .. }) => "writes".to_owned(),
                Some(Standing { unfit: Some(why), .. }) => format!("cannot write: {why}"),
                Some(Standing { unfit: None, .. }) => "can write".to_owned(),
            };
            let connections = standing.as_ref().map(|it| it.connections.to_string());
            row([node, connections.as_deref().unwrap_or("-"), &state])
        });
        let writer = self.writer.as_ref().map_or("none".to_owned(), Status::to_string);
        let lacks_majority = 2 * self.nodes.values().flatten().count() <= self.nodes.len();
        let mut text = format!("writer: {writer}\n{}", table(["NODE", "CONNECTIONS", "STATE"], rows));
        if lacks_majority {
            text += "a new writer needs a majority of the members\n";
        }
        text
    }
}
