//! Checks the product's SQL files.

use std::fs;
use std::path::{Path, PathBuf};

use super::{assert_none, packages};

/// The limit that rustfmt has for Rust.
const COLUMNS_MAX: usize = 120;
/// How the classes of the cluster's advisory locks begin.
const LOCK_CLASSES: &[&str] = &["14004562", "1937337968"];

/// Path and text of each SQL file that is no part of a test.
fn files() -> Vec<(PathBuf, String)> {
    let mut paths = Vec::new();
    for package in packages() {
        for directory in ["src", "sql"] {
            collect(&package.directory().join(directory), &mut paths);
        }
    }
    assert!(paths.len() > 50, "the walk found only {} files", paths.len());
    let with_text = |path: PathBuf| {
        let text = fs::read_to_string(&path).unwrap();
        (path, text)
    };
    paths.into_iter().map(with_text).collect()
}

/// The files of the schema `synapse`.
fn installed_files() -> Vec<(PathBuf, String)> {
    let mut files = files();
    files.retain(|(path, _)| path.ancestors().any(|folder| folder.ends_with("engine/setup/sql")));
    assert!(!files.is_empty());
    files
}

fn collect(directory: &Path, paths: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(directory) else { return };
    for path in entries.map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            collect(&path, paths);
        } else if path.extension().is_some_and(|extension| extension == "sql") {
            paths.push(path);
        }
    }
}

fn check_width(path: &Path, text: &str) -> Vec<String> {
    let lines = (1..).zip(text.lines());
    lines
        .filter(|(_, line)| line.chars().count() > COLUMNS_MAX)
        .map(|(number, _)| format!("{}:{number}: more than {COLUMNS_MAX} columns", path.display()))
        .collect()
}

fn check_lock_numbers(path: &Path, text: &str) -> Vec<String> {
    let lines = (1..).zip(text.lines());
    lines
        .filter(|(_, line)| LOCK_CLASSES.iter().any(|class| line.contains(class)))
        .map(|(number, _)| format!("{}:{number}: say {{lock NAME}} or {{class NAME}}", path.display()))
        .collect()
}

#[test]
fn no_line_of_sql_is_too_long() {
    assert_none(
        files()
            .iter()
            .flat_map(|(path, text)| check_width(path, text))
            .collect(),
    );
}

#[test]
fn a_line_that_is_too_long_is_found() {
    let text = format!("{0}\n{0}x\n", "x".repeat(COLUMNS_MAX));
    assert_eq!(
        check_width(Path::new("a.sql"), &text),
        ["a.sql:2: more than 120 columns"]
    );
}

#[test]
fn the_installed_sql_names_its_locks() {
    let files = installed_files();
    assert_none(
        files
            .iter()
            .flat_map(|(path, text)| check_lock_numbers(path, text))
            .collect(),
    );
}

#[test]
fn the_number_of_a_lock_is_found() {
    let text = "pg_advisory_lock({lock writer})\npg_advisory_lock(1400456200, 4)";
    assert_eq!(
        check_lock_numbers(Path::new("a.sql"), text),
        ["a.sql:2: say {lock NAME} or {class NAME}"]
    );
}
