//! `audit`: who did what.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use synapse_bin_console::columns::{aligned, row};
use synapse_bin_console::{Output, narrate};
use synapse_engine_audit::{Entry, Verdict};

use crate::api::{Reach, escaped};
use crate::exit::{Exit, Failure};
use synapse_bin_console::printable;

/// The daemon gives each node a minute.
const PATIENCE: Duration = Duration::from_secs(90);

/// Read and check the audit logs of all nodes
#[derive(Subcommand)]
pub(crate) enum Audit {
    /// Show the latest entries. Exits with 3 if a node does not answer
    List {
        /// Only those since then, like 2h for two hours ago, or 2026-12-30T03:00:00Z
        #[arg(long, value_name = "TIME")]
        since: Option<String>,
        /// Only those before then
        #[arg(long, value_name = "TIME")]
        before: Option<String>,
        /// Only those of this token or role
        #[arg(long, value_name = "NAME")]
        who: Option<String>,
        /// Only acts whose name begins with this, like api.node, agent or login
        #[arg(long, value_name = "NAME")]
        what: Option<String>,
        /// How many, at most 2000
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
    /// Name the entries that were changed or removed. Exits with 1 if there are any, and else with 3 if a node does not answer
    Verify {
        /// Check the files in this directory, like DATA-DIR/audit, and ask no daemon. That misses a removed end
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

#[derive(Deserialize)]
struct Entries {
    entries: Vec<Entry>,
    more: bool,
    unread: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
struct Verdicts {
    nodes: BTreeMap<String, Verdict>,
    unread: BTreeMap<String, String>,
}

impl Audit {
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<ExitCode> {
        let (unread, is_whole) = match self {
            Audit::List {
                since,
                before,
                who,
                what,
                limit,
            } => {
                let mut path = format!("/v1/audit?limit={limit}");
                for (name, value) in [("since", since), ("before", before), ("who", who), ("what", what)] {
                    value.map_or(Ok(()), |value| write!(path, "&{name}={}", escaped(&value)))?;
                }
                let (found, body) = reach.ask_with_token::<Entries>(&path, PATIENCE)?;
                output.pass(&body, || found.text())?;
                if let Some(oldest) = found.entries.first().filter(|_| found.more) {
                    narrate(&format!(
                        "there are older entries; hint: raise --limit, or add --before {}",
                        oldest.time
                    ));
                }
                (found.unread, true)
            }
            Audit::Verify { dir } => {
                let verdicts = match dir {
                    Some(dir) => Verdicts::of(&dir)?,
                    None => reach.ask_with_token("/v1/audit/verify", PATIENCE)?.0,
                };
                output.print(&verdicts, || verdicts.text())?;
                (
                    verdicts.unread,
                    verdicts.nodes.values().all(|it| it.findings.is_empty()),
                )
            }
        };
        unread
            .iter()
            .for_each(|(node, why)| narrate(&format!("the log of {node} was not read: {why}")));
        Ok(match (is_whole, unread.is_empty()) {
            (false, _) => Exit::No,
            (true, false) => Exit::Unreachable,
            (true, true) => Exit::Done,
        }
        .into())
    }
}

impl Entries {
    fn text(&self) -> String {
        let mut rows = vec![row(["TIME", "ENTRY", "WHO", "FROM", "WHAT", "OUTCOME", "DETAIL"])];
        for Entry {
            time,
            node,
            number,
            act,
            ..
        } in &self.entries
        {
            let cells: [&str; 7] = [
                time,
                &format!("{node}:{number}"),
                &act.who,
                act.from.as_deref().unwrap_or("-"),
                &act.what,
                &act.outcome.to_string(),
                &act.detail.to_string(),
            ];
            rows.push(cells.map(|it| printable(it).to_string()).into());
        }
        aligned(&rows)
    }
}

impl Verdicts {
    fn of(directory: &std::path::Path) -> anyhow::Result<Verdicts> {
        let (verdict, name) = (Verdict::of(directory, &[])?, directory.display().to_string());
        if verdict == Verdict::default() {
            return Err(Failure::new(Exit::Usage, format!("{name} has no audit log"))
                .hint("name a folder with files like 000000000001.jsonl")
                .into());
        }
        Ok(Verdicts {
            nodes: [(name, verdict)].into(),
            unread: BTreeMap::new(),
        })
    }

    fn text(&self) -> String {
        let lines = self.nodes.iter().flat_map(
            |(
                node,
                Verdict {
                    entries,
                    last,
                    findings,
                },
            )| {
                let whole = findings
                    .is_empty()
                    .then(|| format!("{entries} entries up to number {last} are whole"));
                findings
                    .iter()
                    .cloned()
                    .chain(whole)
                    .map(move |it| format!("{node}: {}", printable(&it)))
            },
        );
        Vec::from_iter(lines).join("\n")
    }
}
