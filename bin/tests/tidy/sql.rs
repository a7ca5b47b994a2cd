//! Checks the product's SQL files: their width, the names of locks, and the manual's list of notes.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::{assert_none, packages};

/// The limit that rustfmt has for Rust.
const COLUMNS_MAX: usize = 120;
/// How the classes of the cluster's advisory locks begin.
const LOCK_CLASSES: &[&str] = &["14004562", "1937337968"];
/// What stands before the name of a function or a view that is being defined.
const DEFINITIONS: &[&str] = &["CREATE OR REPLACE FUNCTION synapse.", "define_view('synapse."];
/// What stands before the name of a note.
const NOTE_USES: &[(Access, &str)] = &[
    (Access::Sets, "synapse.note('"),
    (Access::Sets, "synapse.at_commit('"),
    (Access::Sets, "set_config('synapse.ddl_"),
    (Access::Sets, "SET synapse.ddl_"),
    (Access::Reads, "synapse.noted('"),
    (Access::Reads, "current_setting('synapse.ddl_"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    Sets,
    Reads,
}

/// A function, what it does, and to which note.
type NoteUse = (String, Access, String);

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

/// The names that follow `prefix` in a line.
fn names_after<'a>(line: &'a str, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let rests = line.split(prefix).skip(1);
    let names = rests.filter_map(|rest| {
        rest.split(|letter: char| letter != '_' && !letter.is_alphanumeric())
            .next()
    });
    names.filter(|name| !name.is_empty())
}

fn note_uses_in_sql(text: &str) -> BTreeSet<NoteUse> {
    // Dynamic SQL doubles its quotes.
    let text = text.replace("''", "'");
    let mut uses = BTreeSet::new();
    let mut function = "";
    for line in text.lines() {
        let mut defined = DEFINITIONS.iter().flat_map(|prefix| names_after(line, prefix));
        function = defined.next().unwrap_or(function);
        for &(access, prefix) in NOTE_USES {
            uses.extend(names_after(line, prefix).map(|note| (function.to_owned(), access, note.to_owned())));
        }
        // That function gets the note's name as its argument.
        let due = names_after(line, "synapse.at_commit('");
        uses.extend(due.map(|note| ("at_commit".to_owned(), Access::Reads, note.to_owned())));
    }
    uses
}

fn note_uses_in_manual(page: &str) -> BTreeSet<NoteUse> {
    let (_, section) = page.split_once("## Notes").unwrap();
    let mut uses = BTreeSet::new();
    for row in section.lines().filter(|line| line.starts_with("| `")) {
        let [_, note, _, setters, readers, _] = Vec::from_iter(row.split('|'))[..] else {
            panic!("not four columns: {row}");
        };
        let note = note.trim_matches([' ', '`']);
        for (access, cell) in [(Access::Sets, setters), (Access::Reads, readers)] {
            let functions = cell.split('`').skip(1).step_by(2);
            uses.extend(functions.map(|function| (function.to_owned(), access, note.to_owned())));
        }
    }
    uses
}

fn check_notes(sql: &str, page: &str) -> Vec<String> {
    let (in_sql, in_manual) = (note_uses_in_sql(sql), note_uses_in_manual(page));
    let unlisted = in_sql.difference(&in_manual).map(|used| ("lacks", used));
    let stale = in_manual.difference(&in_sql).map(|used| ("wrongly has", used));
    unlisted
        .chain(stale)
        .map(|(fault, (function, access, note))| format!("docs/internals/sql.md {fault}: {function} {access:?} {note}"))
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
fn the_products_sql_names_its_locks() {
    let files = files();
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

#[test]
fn the_manual_lists_who_sets_and_who_reads_each_note() {
    let sql: String = installed_files().into_iter().map(|(_, text)| text).collect();
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/internals/sql.md");
    assert_none(check_notes(&sql, &fs::read_to_string(page).unwrap()));
}

#[test]
fn an_unlisted_note_and_a_stale_one_are_found() {
    let sql = "CREATE OR REPLACE FUNCTION synapse.f()\nPERFORM synapse.note('a', synapse.noted('b', NULL));";
    let page = "## Notes\n| `a` | a value | `f`, the endpoint | `g` |";
    let complaints = [
        "docs/internals/sql.md lacks: f Reads b",
        "docs/internals/sql.md wrongly has: g Reads a",
    ];
    assert_eq!(check_notes(sql, page), complaints);
}
