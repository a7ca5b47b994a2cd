//! `audit`: who did what.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use synapse_bin_console::columns::{row, table};
use synapse_bin_console::{Output, narrate, printable};
use synapse_engine_audit::{Entry, Verdict};

use crate::api::{Reach, parameters};
use crate::exit::{Exit, Failure};

/// The daemon gives each node a minute.
const AUDIT_TIMEOUT: Duration = Duration::from_secs(90);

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
    pub(crate) fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let (unread, is_whole) = match self {
            Audit::List {
                since,
                before,
                who,
                what,
                limit,
            } => {
                let given = parameters([("since", since), ("before", before), ("who", who), ("what", what)]);
                let path = [vec![format!("/v1/audit?limit={limit}")], given].concat().join("&");
                let (found, body) = reach.ask_with_token::<Entries>(&path, AUDIT_TIMEOUT)?;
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
                    None => reach.ask_with_token("/v1/audit/verify", AUDIT_TIMEOUT)?.0,
                };
                output.print(&verdicts, || verdicts.text())?;
                (
                    verdicts.unread,
                    verdicts.nodes.values().all(|it| it.findings.is_empty()),
                )
            }
        };
        for (node, why) in &unread {
            narrate(&format!("the log of {node} was not read: {why}"));
        }
        Ok(match (is_whole, unread.is_empty()) {
            (false, _) => Exit::No,
            (true, false) => Exit::Unreachable,
            (true, true) => Exit::Done,
        })
    }
}

impl Entries {
    fn text(&self) -> String {
        let line = |it: &Entry| {
            let act = &it.act;
            let (entry, from) = (format!("{}:{}", it.node, it.number), act.from.as_deref().unwrap_or("-"));
            let (outcome, detail) = (act.outcome.to_string(), act.detail.to_string());
            row([&it.time, &entry, &act.who, from, &act.what, &outcome, &detail])
        };
        let heading = ["TIME", "ENTRY", "WHO", "FROM", "WHAT", "OUTCOME", "DETAIL"];
        table(heading, self.entries.iter().map(line))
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
        let mut lines = Vec::new();
        for (node, verdict) in &self.nodes {
            let (entries, last) = (verdict.entries, verdict.last);
            if verdict.findings.is_empty() {
                lines.push(format!("{node}: {entries} entries up to number {last} are whole"));
            }
            lines.extend(verdict.findings.iter().map(|it| format!("{node}: {}", printable(it))));
        }
        lines.join("\n")
    }
}
