//! `schema diff`: where the nodes' schemas and roles differ.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::Deserialize;
use synapse_bin_console::Output;
use synapse_bin_console::columns::{aligned, counted, row};

use crate::api::{Reach, escaped};
use crate::exit::Exit;
use synapse_bin_console::printable;

/// Enough for a hundred thousand tables.
const DIFF_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Deserialize)]
struct Diff {
    nodes: BTreeMap<String, u16>,
    unanswered: Vec<String>,
    objects: u64,
    differences_total: u64,
    differences: Vec<Difference>,
    statements: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize)]
struct Difference {
    object: String,
    part: String,
    variants: Vec<Variant>,
}

#[derive(Deserialize)]
struct Variant {
    nodes: Vec<String>,
    definition: Option<String>,
}

pub(super) fn run(object: Option<String>, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
    let path = format!("/v1/schema/diff?object={}", escaped(&object.unwrap_or_default()));
    let (diff, body) = reach.ask_within::<Diff>(&path, DIFF_TIMEOUT)?;
    output.pass(&body, || diff.text())?;
    Ok(diff.verdict().0)
}

impl Diff {
    fn verdict(&self) -> (Exit, String) {
        match (self.differences_total, self.unanswered.len()) {
            (0, 0) => (Exit::Done, "yes".to_owned()),
            (0, _) => (Exit::Unreachable, "not known".to_owned()),
            (count, _) => (Exit::No, format!("no, {}", counted(count, "difference"))),
        }
    }

    fn text(&self) -> String {
        let mut text: String = self.differences.iter().map(Difference::text).collect();
        let more = self.differences_total - self.differences.len() as u64;
        if more > 0 {
            text += &format!("and {more} more; hint: name an object\n");
        }
        for (node, statements) in &self.statements {
            text += &format!("\nTo make {node} match the other nodes, run this on it in psql. It sets no passwords.\n");
            for statement in statements {
                text += &format!("    {}\n", printable(statement));
            }
        }
        if !text.is_empty() {
            text.push('\n');
        }
        for why in &self.unanswered {
            text += &format!("not compared: {}\n", printable(why));
        }
        if self.nodes.values().collect::<BTreeSet<_>>().len() > 1 {
            text += "not compared: the text of views, rules and SQL bodies between major versions\n";
        }
        let (objects, nodes) = (
            counted(self.objects, "object"),
            counted(self.nodes.len() as u64, "node"),
        );
        text + &format!("equal: {} ({objects} on {nodes})\n", self.verdict().1)
    }
}

impl Difference {
    /// Of a definition with several lines only those are shown from the first to the last that differs.
    fn text(&self) -> String {
        let definitions = self.variants.iter().flat_map(|variant| &variant.definition);
        let all: Vec<Vec<&str>> = definitions.map(|text| text.split('\n').collect()).collect();
        // One line of each stays.
        let spare = all.iter().map(|lines| lines.len() - 1).min().unwrap_or(0);
        let same = |at: &dyn Fn(usize) -> usize| {
            all.iter()
                .all(|lines| lines[at(lines.len())] == all[0][at(all[0].len())])
        };
        let before = (0..spare).take_while(|n| all.len() > 1 && same(&|_| *n)).count();
        let after = (0..spare - before)
            .take_while(|n| same(&|length| length - 1 - n))
            .count();
        let mut rows = Vec::new();
        for variant in &self.variants {
            let lines: Vec<&str> = match variant.definition.as_deref() {
                None => vec!["missing"],
                Some("") => vec![if all.len() > 1 { "no options" } else { "exists" }],
                Some(text) => text
                    .split('\n')
                    .take(text.split('\n').count() - after)
                    .skip(before)
                    .collect(),
            };
            let mut nodes = format!("    {}", variant.nodes.join(", "));
            for line in lines {
                rows.push(row([&std::mem::take(&mut nodes), line]));
            }
        }
        let part = if self.part.is_empty() {
            String::new()
        } else {
            format!(": {}", self.part)
        };
        let line = if before > 0 {
            format!(", from line {}", before + 1)
        } else {
            String::new()
        };
        format!(
            "{}{}{line}\n{}",
            printable(&self.object),
            printable(&part),
            aligned(&rows)
        )
    }
}
