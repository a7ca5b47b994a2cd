//! Compares plans with the files in `plans/`. `SYNAPSE_RECORD_PLANS=1 cargo test -p synapse-shard-planner` rewrites them.
//!
//! A line `> [options] statement` is followed by its plan, which is indented. `[fragment 1]` stands for the rows of a fragment,
//! and `{…}` for text that only a cell with strays gets. [`Options::with`] lists the options.

use std::path::{Path, PathBuf};

use serde_json::json;
use synapse_shard_sql::{Loans, Route};

use super::database::{Database, RELATIONS};
use crate::rules::RULES;
use crate::sql::{Bit, Sql};
use crate::{Depth, Form, Plan, Reading, Refusal, Spreads, Strategy, Strays};

const INDENT: &str = "    ";

#[derive(Clone, Copy)]
pub(super) struct Options {
    depth: Depth,
    spreads: Spreads,
    reading: Reading,
    has_own_equality: bool,
    has_loans: bool,
    /// The type that the server gives each column of a fragment.
    column_type: &'static str,
    /// Whether to show the texts that servers and `EXPLAIN` get, too.
    prints: bool,
}

impl Options {
    pub(super) const DEFAULT: Options = Options {
        depth: Depth::Best,
        spreads: Spreads::Queries,
        reading: Reading::Isolated,
        has_own_equality: false,
        has_loans: false,
        column_type: "bigint",
        prints: false,
    };

    pub(super) fn with(mut self, option: &str) -> Self {
        match option {
            "tables" => self.depth = Depth::Tables,
            "no-spread" => self.spreads = Spreads::Nothing,
            "spread-copies" => self.spreads = Spreads::QueriesAndCopies,
            "in-cells" => self.reading = Reading::InCells,
            "gathered" => self.reading = Reading::Gathered,
            "own-equality" => self.has_own_equality = true,
            "loans" => self.has_loans = true,
            "intervals" => self.column_type = "interval",
            "records" => self.column_type = "record",
            "oids" => self.column_type = "oid",
            "printed" => self.prints = true,
            _ => panic!("unknown option {option}"),
        }
        self
    }
}

/// Plans a statement as the endpoint does.
fn complete_plan(database: &Database, sql: &str, options: Options) -> Result<Plan, Refusal> {
    let (facts, mut tables) = (database.facts(sql)?, database.tables.clone());
    tables.has_own_equality = options.has_own_equality;
    tables.loans = options.has_loans.then(Loans::default);
    let mut plan = Plan::of(sql, &facts, &tables, options.depth, options.spreads, options.reading)?;
    let name = options.column_type;
    let form = json!({"number": 20, "is_domain": false, "name": name, "element": name, "is_plain": name == "bigint", "is_pseudo": name == "record"});
    for at in 0..plan.fragments.len() {
        let forms = json!(vec![&form; plan.fragments[at].columns]).to_string();
        if plan.fragments[at].columns > 0 {
            plan.hear(Form::all(forms.as_bytes()).unwrap())?;
        }
    }
    plan.finish(&tables);
    Ok(plan)
}

fn shown(sql: &Sql) -> String {
    let bit = |bit: &Bit| match bit {
        Bit::Text(text) => text.clone(),
        Bit::Rows(fragment, None) => format!("[fragment {}]", fragment + 1),
        Bit::Rows(fragment, Some(at)) => format!("[column {at} of fragment {}]", fragment + 1),
        Bit::Type(fragment, at) => format!("[type of column {at} of fragment {}]", fragment + 1),
        Bit::Strays(text) if text.is_empty() => String::new(),
        Bit::Strays(text) => format!("{{{text}}}"),
    };
    String::from_iter(sql.0.iter().map(bit)).trim().to_owned()
}

/// The shard keys of a text that needs only some shards.
fn keys(route: &Route) -> String {
    let values = Vec::from_iter(route.keys.iter().map(|key| &key.value));
    match route.obstacle.is_none() && !values.is_empty() {
        true => format!(", keys {values:?}"),
        false => String::new(),
    }
}

/// The lines that a file has for a statement.
pub(super) fn lines(database: &Database, sql: &str, options: Options) -> Vec<String> {
    let plan = match complete_plan(database, sql, options) {
        Ok(plan) => plan,
        Err(refusal) => return vec![format!("refused: {}", refusal.what), format!("hint: {}", refusal.hint)],
    };
    let flags = [
        (plan.is_write, ", write"),
        (plan.locks, ", locks"),
        (plan.is_unproven, ", unproven"),
        (plan.is_prepared, ", prepared"),
        (plan.divides_rows, ", divides rows"),
    ];
    let flags = String::from_iter(flags.iter().filter(|flag| flag.0).map(|flag| flag.1));
    let strategy = plan.strategy().map_or("one cell", Strategy::name);
    let mut lines = vec![format!("{strategy}, ending {:?}{flags}", plan.ending)];
    lines.push(format!("rules: {}", plan.rules.join(", ")));
    lines.extend(plan.explain.iter().map(|explain| format!("{explain:?}")));
    lines.extend(plan.reasons.iter().map(|reason| format!("not pushed: {reason}")));
    for (number, fragment) in (1..).zip(&plan.fragments) {
        let (site, stage, tables) = (fragment.site, fragment.stage, &fragment.tables);
        let (keys, sql) = (keys(&fragment.route), shown(&fragment.sql));
        lines.push(format!(
            "fragment {number} ({site:?}, stage {stage}, [{tables}]{keys}): {sql}"
        ));
    }
    lines.push(format!("final{}: {}", keys(&plan.route), shown(&plan.final_query)));
    lines.extend(
        plan.noting_final_query
            .iter()
            .map(|sql| format!("noting: {}", shown(sql))),
    );
    if options.prints {
        lines.extend(printed(&plan));
    }
    lines
}

fn printed(plan: &Plan) -> Vec<String> {
    let all = Vec::from_iter(0..plan.fragments.len());
    let texts = [
        ("cells get", plan.answers(&all, 1, Strays::Some, 1000)),
        ("described", plan.inner_final_query(1)),
        ("runs", plan.final_query(1, Strays::None)),
    ];
    let mut lines = vec![format!("own query: {}", plan.query)];
    lines.extend(texts.map(|(title, text)| format!("{title}: {}", text.sql.trim())));
    let explained = plan.explained(&vec![Vec::new(); all.len()], &Vec::new());
    lines.extend(
        explained
            .join("\n")
            .lines()
            .map(|line| format!("explained: {line}").trim_end().to_owned()),
    );
    lines
}

/// The text of a file, with the plans of today.
fn recorded(database: &Database, file: &str) -> String {
    let mut text = String::new();
    for line in file.lines().filter(|line| !line.starts_with(INDENT)) {
        text.extend([line, "\n"]);
        let Some(statement) = line.strip_prefix("> ") else {
            continue;
        };
        let with_options = statement.strip_prefix('[').and_then(|behind| behind.split_once("] "));
        let (options, sql) = with_options.unwrap_or(("", statement));
        let options = options.split_whitespace().fold(Options::DEFAULT, Options::with);
        for line in lines(database, sql, options) {
            text.extend([INDENT, &line, "\n"]);
        }
    }
    text
}

/// The path and the text of each file.
fn files() -> Vec<(PathBuf, String)> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/tests/plans");
    let paths = folder.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let files = Vec::from_iter(paths.map(|path| (path.clone(), std::fs::read_to_string(path).unwrap())));
    assert!(!files.is_empty());
    files
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it records the files on request")]
fn each_statement_has_the_plan_that_its_file_shows() {
    let database = Database::new(&RELATIONS);
    for (path, wanted) in files() {
        let got = recorded(&database, &wanted);
        if std::env::var_os("SYNAPSE_RECORD_PLANS").is_some() {
            std::fs::write(path, got).unwrap();
            continue;
        }
        for (got, wanted) in got.split("\n> ").zip(wanted.split("\n> ")) {
            assert!(
                got == wanted,
                "{} has\n> {wanted}\nbut the plan is\n> {got}",
                path.display()
            );
        }
    }
}

#[test]
fn the_files_reach_each_rule() {
    let files = files();
    let lines = files.iter().flat_map(|(_, text)| text.lines());
    let lists = lines.filter_map(|line| line.trim().strip_prefix("rules: "));
    let reached = Vec::from_iter(lists.flat_map(|list| list.split(", ")));
    for (name, _) in RULES {
        assert!(reached.contains(&name), "{name}");
    }
}
