//! The reference lists every command, metric and route, and nothing that does not exist.

use std::collections::BTreeSet;
use std::path::Path;

use super::commands_page;

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// The string literals of a source, each with the code before it.
fn literals(source: &str) -> impl Iterator<Item = (&str, &str)> {
    source.split('"').step_by(2).zip(source.split('"').skip(1).step_by(2))
}

/// The code in the first column of a page's tables, without labels and parameters.
fn listed(page: &str) -> BTreeSet<String> {
    let cells = page
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    let code = cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
    code.filter_map(|code| code.split(['{', '?']).next().map(str::to_owned))
        .collect()
}

#[track_caller]
fn assert_same(code: &BTreeSet<String>, page: &BTreeSet<String>) {
    assert!(code.len() > 30, "{code:?}");
    let (missing, invented) = (code - page, page - code);
    assert!(missing.is_empty(), "the page lacks {missing:?}");
    assert!(invented.is_empty(), "the code lacks {invented:?}");
}

#[test]
fn the_reference_has_the_commands_of_the_cluster_programs() {
    commands_page::check(env!("CARGO_BIN_EXE_synapsed"));
    commands_page::check(env!("CARGO_BIN_EXE_synapsectl"));
}

#[test]
fn the_reference_lists_exactly_the_metrics() {
    let source = read("engine/context/src/telemetry.rs");
    let names = literals(&source).filter(|(_, text)| text.starts_with("synapse_"));
    let names = names.map(|(_, name)| name.to_owned()).collect();
    assert_same(&names, &listed(&read("docs/reference/metrics.md")));
}

#[test]
fn the_reference_lists_exactly_the_routes() {
    let source = read("engine/node/src/http.rs");
    let paths = literals(source.split_once("fn router").unwrap().1).filter(|(_, text)| text.starts_with('/'));
    let routes = paths.map(|(before, path)| {
        let changes = before.trim_end().ends_with("change(");
        format!("{} {path}", if changes { "POST" } else { "GET" })
    });
    assert_same(&routes.collect(), &listed(&read("docs/reference/http.md")));
}
