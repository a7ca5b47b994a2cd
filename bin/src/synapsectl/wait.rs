//! `wait`: waits until every node has applied what all nodes had committed.

use std::time::{Duration, Instant};

use clap::Args;
use serde::Deserialize;

use crate::api::Reach;
use crate::cells::{Cells, Way};
use crate::exit::Exit;
use synapse_bin_console::Output;
use synapse_bin_console::columns::bytes;

/// A daemon ends its wait within two seconds of the time limit. One that takes this much longer does not run.
const OVERRUN_MAX: Duration = Duration::from_secs(5);

/// Wait until every node has applied all transactions committed so far
#[derive(Args)]
pub(crate) struct Wait {
    /// The longest time to wait
    #[arg(long, default_value = "60s", value_parser = humantime::parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    cells: Cells,
}

#[derive(Deserialize)]
struct Waited {
    done: bool,
    reason: Option<Reason>,
    detail: Option<String>,
    behind: Vec<Behind>,
}

#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Reason {
    Stands,
    Timeout,
}

#[derive(Deserialize)]
struct Behind {
    node: String,
    peer: String,
    bytes: u64,
}

impl Wait {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let (began, mut last) = (Instant::now(), None);
        for Way { reach, .. } in self.cells.ways(reach)? {
            let left = self.timeout.saturating_sub(began.elapsed());
            let path = format!("/v1/wait?timeout_ms={}", left.as_millis());
            let (waited, _) = last.insert(reach.ask_within::<Waited>(&path, left.saturating_add(OVERRUN_MAX))?);
            if !waited.done {
                break;
            }
        }
        let (waited, body) = last.expect("there is a cell");
        output.pass(&body, || waited.text())?;
        Ok(waited.exit())
    }
}

impl Waited {
    fn exit(&self) -> Exit {
        match self.reason {
            None if self.done => Exit::Done,
            Some(Reason::Stands) => Exit::No,
            None | Some(Reason::Timeout) => Exit::TimedOut,
        }
    }

    fn text(&self) -> String {
        if self.done {
            return "all nodes have applied everything\n".to_owned();
        }
        let detail = self.detail.as_deref().unwrap_or("not everything is applied");
        let why = match self.reason {
            Some(Reason::Stands) => "replication is stalled: ",
            Some(Reason::Timeout) | None => "timed out: ",
        };
        let behind = self.behind.iter();
        let behind = behind.map(|b| format!("{} has not applied {} of {}\n", b.node, bytes(b.bytes), b.peer));
        format!("{why}{detail}\n") + &behind.collect::<String>()
    }
}

#[cfg(test)]
mod tests;
