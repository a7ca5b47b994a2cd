//! `writer`: the node that gets the writes of endpoints.

use std::collections::BTreeMap;
use std::fmt;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use serde::Deserialize;
use serde_json::json;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{aligned, row};

use crate::api::{PATIENCE, Reach};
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
        self.quorum.map_or(Ok(()), |quorum| write!(f, "; quorum {quorum}"))
    }
}

impl Writer {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<ExitCode> {
        if let Writer::Move { to, timeout, force } = self {
            let wanted = json!({ "to": to, "timeout_ms": u64::try_from(timeout.as_millis())?, "force": force });
            let (moved, body) = reach.change::<Moved>("/v1/writer/move", &wanted)?;
            output.pass(&body, || format!("{} is the writer", moved.writer))?;
            return Ok(Exit::Done.into());
        }
        let (overview, body) = reach.ask::<Overview>("/v1/writer", PATIENCE)?;
        output.pass(&body, || overview.text())?;
        Ok(if overview.has_writer() { Exit::Done } else { Exit::No }.into())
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
        let mut rows = vec![row(["NODE", "CONNECTIONS", "STATE"])];
        for (node, standing) in &self.nodes {
            let state = match standing {
                None => "does not answer".to_owned(),
                Some(Standing { writes: true, .. }) => "writes".to_owned(),
                Some(Standing { unfit: Some(why), .. }) => format!("cannot write: {why}"),
                Some(Standing { unfit: None, .. }) => "can write".to_owned(),
            };
            rows.push(row([
                node.as_str(),
                &standing
                    .as_ref()
                    .map_or("-".to_owned(), |it| it.connections.to_string()),
                &state,
            ]));
        }
        let writer = self.writer.as_ref().map_or("none".to_owned(), Status::to_string);
        let lacks_majority = 2 * self.nodes.values().flatten().count() <= self.nodes.len();
        format!(
            "writer: {writer}\n{}{}",
            aligned(&rows),
            if lacks_majority {
                "a new writer needs a majority of the members\n"
            } else {
                ""
            }
        )
    }
}
