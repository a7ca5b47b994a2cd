//! `verify`: compares the rows of all nodes, and repairs differences.

mod repair;
mod token;
mod verdict;

use std::time::Duration;

use clap::Args;
use serde_json::value::RawValue;

use crate::api::{Reach, escaped, read};
use crate::cells::{Cells, Way};
use crate::exit::Exit;
use crate::follow::{Ended, Followed, follow};
use synapse_bin_console::Output;
use token::{SoFar, Token};
use verdict::Verdict;

/// Reading all rows of all nodes may take long. Only a daemon that hangs is given up.
const VERIFY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Compare the rows of each cell's nodes, also while they are written, and repair those that differ
///
/// --repair and --resume are for one cell: that of --cell or --from, or else this node's.
#[derive(Args)]
pub(crate) struct Verify {
    /// Only this table, with or without its schema; may be repeated
    #[arg(long = "table", value_name = "TABLE")]
    tables: Vec<String>,
    /// Continue an interrupted run, with the value that it printed
    #[arg(long, value_name = "TOKEN")]
    resume: Option<Token>,
    #[command(flatten)]
    cells: Cells,
    #[command(flatten)]
    repair: RepairOptions,
}

#[derive(Args)]
struct RepairOptions {
    /// Repair the rows that differ; without --confirm only print the plan
    #[arg(long, requires = "how")]
    repair: bool,
    /// The node whose rows are right; rows that it does not have are deleted elsewhere
    #[arg(long, value_name = "NODE", group = "how", requires = "repair")]
    from: Option<String>,
    /// Keep the version of each row that the conflict policy prefers; a row that is missing on some nodes is restored
    #[arg(long, group = "how", requires = "repair")]
    by_policy: bool,
    /// Really overwrite and delete rows that differ
    #[arg(long, requires = "repair")]
    confirm: bool,
}

impl Verify {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let mut ways = self.cells.ways(reach)?;
        // The rows of a node are right for its own cell only.
        let has_source = |way: &Way| {
            way.nodes
                .iter()
                .any(|it| self.repair.from.as_deref() == Some(it.as_str()))
        };
        if let Some(at) = ways.iter().position(has_source) {
            ways.swap(0, at);
        }
        if self.repair.repair || self.resume.is_some() {
            ways.truncate(1);
        }
        match self.repair.repair {
            true => repair::run(self, &ways[0].reach, output).await,
            false => compare(&ways, output, &self.tables, self.resume).await,
        }
    }
}

async fn compare(ways: &[Way], output: Output, tables: &[String], resume: Option<Token>) -> anyhow::Result<Exit> {
    let mut query = vec!["follow=true".to_owned()];
    query.extend(tables.iter().map(|table| format!("table={}", escaped(table))));
    query.extend(resume.iter().map(|token| format!("after={}", escaped(&token.after))));
    let (mut equal, mut all, mut text) = (SoFar::of(resume.as_ref()) == SoFar::Equal, Vec::new(), String::new());
    let mut unreplicated = Vec::new();
    for Way { cell, reach, .. } in ways {
        if ways.len() > 1 {
            synapse_bin_console::narrate(&format!("comparing the nodes of cell {cell}"));
        }
        let call = reach.question(&format!("/v1/verify?{}", query.join("&")))?;
        let Followed { tables, ended } = follow(call, VERIFY_TIMEOUT).await?;
        let verdict = Verdict {
            equal: matches!(&ended, Ended::Done(done) if done.equal && SoFar::of(resume.as_ref()) == SoFar::Equal),
            tables: parsed(&tables)?,
        };
        text.extend((ways.len() > 1).then(|| format!("{}cell {cell}\n", if text.is_empty() { "" } else { "\n" })));
        if let Ended::Failed(_) | Ended::Interrupted = ended {
            let last = verdict.tables.last().map(|table| table.table.clone());
            if output == Output::Text && (last.is_some() || !all.is_empty()) {
                output.pass("", || text + &verdict.tables_text())?;
            }
            if ways.len() > 1 {
                synapse_bin_console::narrate(&format!(
                    "cell {cell} and those after it are not done; hint: --cell {cell}"
                ));
            }
            return cut_off(
                ended,
                Token::after(last, verdict.tables.iter().all(|it| it.equal), resume),
            );
        }
        (equal, text) = (equal && verdict.equal, text + &verdict.text());
        all.extend(tables);
        if let Ended::Done(done) = ended {
            text.extend(done.unreplicated.iter().flat_map(|thing| [thing, "\n"]));
            unreplicated.extend(done.unreplicated);
        }
    }
    let more = match unreplicated.is_empty() {
        true => String::new(),
        false => format!(",\"unreplicated\":{}", serde_json::to_string(&unreplicated)?),
    };
    output.pass(
        &format!("{{\"equal\":{equal},\"tables\":[{}]{more}}}", joined(&all)),
        || text,
    )?;
    Ok(Exit::of_check(equal))
}

/// Reports that the run was cut off, and how to resume it.
fn cut_off(ended: Ended, token: Option<Token>) -> anyhow::Result<Exit> {
    let hint = token.map(|token| format!("`--resume {token}` continues after {}", token.after));
    match (ended, hint) {
        (Ended::Failed(failure), None) => Err(failure.into()),
        (Ended::Failed(failure), Some(hint)) => Err(failure.and_hint(&hint).into()),
        (Ended::Done(_), _) => Ok(Exit::Done),
        (Ended::Interrupted, hint) => {
            synapse_bin_console::narrate("interrupted");
            if let Some(hint) = hint {
                synapse_bin_console::narrate(&format!("hint: {hint}"));
            }
            Ok(Exit::Interrupted)
        }
    }
}

/// Parses the results that the daemon sent.
fn parsed<T: serde::de::DeserializeOwned>(tables: &[Box<RawValue>]) -> anyhow::Result<Vec<T>> {
    tables.iter().map(|table| read(table.get())).collect()
}

/// Joins the results exactly as the daemon sent them, so that no digit of a number is lost.
fn joined(tables: &[Box<RawValue>]) -> String {
    let texts: Vec<&str> = tables.iter().map(|table| table.get()).collect();
    texts.join(",")
}
