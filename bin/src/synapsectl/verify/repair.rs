//! `verify --repair`: makes rows equal that differ between nodes.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;

use super::token::{SoFar, Token};
use super::{VERIFY_TIMEOUT, Verify, cut_off, joined, parsed};
use crate::api::Reach;
use crate::exit::Exit;
use crate::follow::{Ended, Followed, follow};
use synapse_bin_console::columns::{listed, row, table};
use synapse_bin_console::{Output, narrate};

#[derive(Deserialize)]
struct Table {
    table: String,
    equal: bool,
    different: u64,
    sends: BTreeMap<String, u64>,
    deletes: BTreeMap<String, u64>,
    repaired: u64,
    left: u64,
    remaining: u64,
    refused: Option<String>,
    rows: Vec<Planned>,
}

#[derive(Deserialize)]
struct Planned {
    key: serde_json::Value,
    act: Act,
    node: String,
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Act {
    Send,
    Delete,
}

/// What was done, or would be done.
struct Report {
    equal: bool,
    confirmed: bool,
    tables: Vec<Table>,
}

pub(super) async fn run(options: Verify, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
    let Verify {
        tables, resume, repair, ..
    } = options;
    let (after, confirm) = (resume.as_ref().map(|token| &token.after), repair.confirm);
    let wanted = json!({ "tables": tables, "from": repair.from, "by_policy": repair.by_policy, "confirm": confirm,
        "after": after, "follow": true });
    let call = reach.changing("/v1/repair", &wanted)?;
    let Followed { tables: raw, ended } = follow(call, VERIFY_TIMEOUT).await?;
    let before = SoFar::of(resume.as_ref());
    let report = Report {
        equal: matches!(&ended, Ended::Done(done) if done.equal) && before == SoFar::Equal,
        confirmed: confirm,
        tables: parsed(&raw)?,
    };
    if let Ended::Failed(_) | Ended::Interrupted = ended {
        let equal = report.tables.iter().all(|table| table.equal);
        let last = report.tables.last().map(|table| table.table.clone());
        if output == Output::Text && last.is_some() {
            output.pass("", || report.tables_text())?;
        }
        return cut_off(ended, Token::after(last, equal, resume));
    }
    let (equal, tables) = (report.equal, joined(&raw));
    let json = format!("{{\"equal\":{equal},\"confirmed\":{confirm},\"tables\":[{tables}]}}");
    output.pass(&json, || report.text())?;
    let exit = report.exit();
    if exit == Exit::Refused {
        narrate("nothing was done\nhint: add --confirm");
    }
    Ok(exit)
}

impl Report {
    fn exit(&self) -> Exit {
        let to_do = |table: &Table| !table.sends.is_empty() || !table.deletes.is_empty();
        if self.equal {
            Exit::Done
        } else if !self.confirmed && self.tables.iter().any(to_do) {
            Exit::Refused
        } else {
            Exit::No
        }
    }

    fn text(&self) -> String {
        let verdict = match (self.equal, self.confirmed) {
            (true, _) => "all nodes hold the same rows",
            (false, true) => "the nodes still differ",
            (false, false) => "the nodes differ",
        };
        self.tables_text() + verdict + "\n"
    }

    fn tables_text(&self) -> String {
        let line = |it: &Table| row([&it.table, &it.different.to_string(), &it.result(self.confirmed)]);
        let planned = self.tables.iter().filter(|it| !it.rows.is_empty() && !self.confirmed);
        let details: String = planned.map(Table::details).collect();
        table(["TABLE", "DIFFERENT", "RESULT"], self.tables.iter().map(line)) + &details
    }
}

impl Table {
    fn result(&self, confirmed: bool) -> String {
        if let Some(why) = &self.refused {
            return format!("cannot be repaired: {why}");
        }
        if self.different == 0 {
            return "equal".to_owned();
        }
        if !confirmed {
            return self.plan();
        }
        let mut parts = vec![format!("{} repaired", self.repaired)];
        if self.left > 0 {
            parts.push(format!(
                "{} left, because they were written meanwhile or locked",
                self.left
            ));
        }
        if self.remaining > 0 {
            parts.push(format!("{} differ still", self.remaining));
        }
        parts.join(", ")
    }

    fn plan(&self) -> String {
        let sends = self
            .sends
            .iter()
            .map(|(node, rows)| format!("{node} would write {rows} again"));
        let deletes = self
            .deletes
            .iter()
            .map(|(node, rows)| format!("{node} would delete {rows}"));
        listed(sends.chain(deletes))
    }

    fn details(&self) -> String {
        let mut text = format!("\n{}:\n", self.table);
        for Planned { key, act, node } in &self.rows {
            let what = match act {
                Act::Send => "would write it again",
                Act::Delete => "would delete it",
            };
            text += &format!("  {key}  {node} {what}\n");
        }
        let shown = self.rows.len() as u64;
        if self.different > shown {
            text += &format!("  and {} more\n", self.different - shown);
        }
        text + "\n"
    }
}

#[cfg(test)]
mod tests;
