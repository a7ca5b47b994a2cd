//! Every link of the manual leads to a file and a heading that exist, and so does every page that a source names.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::assert_none;

/// Where sources are, relative to the top level.
const SOURCES: &[&str] = &[
    ".ci",
    "Makefile",
    "backup",
    "benchmarks",
    "bin",
    "docker",
    "docs",
    "engine",
    "shard",
    "wal",
];
/// Folders that tools fill.
const GENERATED: &[&str] = &["__pycache__", "node_modules", "target"];
/// What stands before the name of a page: in the repository, and in the Debian package.
const PREFIXES: &[&str] = &["docs/", "/usr/share/doc/synapsedb/"];

fn top() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().to_owned()
}

/// The text files at or below a path, without hidden and generated ones.
fn texts(path: &Path) -> Vec<(PathBuf, String)> {
    if !path.is_dir() {
        let text = String::from_utf8(fs::read(path).unwrap());
        return text.map(|text| (path.to_owned(), text)).into_iter().collect();
    }
    let entries = fs::read_dir(path).unwrap().map(Result::unwrap).filter(|entry| {
        let name = entry.file_name().into_string().unwrap();
        let kind = entry.file_type().unwrap();
        (kind.is_dir() || kind.is_file()) && !name.starts_with('.') && !GENERATED.contains(&name.as_str())
    });
    entries.flat_map(|entry| texts(&entry.path())).collect()
}

/// The lines of a page that are outside fenced code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut fenced = false;
    page.lines().filter(move |line| {
        let fence = line.trim_start().starts_with("```");
        fenced ^= fence;
        !fenced && !fence
    })
}

/// The anchors that GitHub gives to the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let mut seen = BTreeMap::new();
    let headings = prose(page).filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    let anchor = |heading: &str| {
        let mut anchor = heading.trim().to_lowercase().replace(' ', "-");
        anchor.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        match seen.entry(anchor.clone()).and_modify(|n| *n += 1).or_insert(0) {
            0 => anchor,
            earlier => format!("{anchor}-{earlier}"),
        }
    };
    headings.map(anchor).collect()
}

/// The targets of a page's links and images that are in the repository.
fn targets(page: &str) -> Vec<String> {
    let text = prose(page).collect::<Vec<_>>().join("\n");
    let without_code = text.split("\n\n").flat_map(|paragraph| paragraph.split('`').step_by(2));
    let targets = without_code.flat_map(|text| text.split("](").skip(1));
    let targets = targets.filter_map(|rest| rest.split([')', ' ']).next());
    targets
        .filter(|target| !target.contains("://"))
        .map(str::to_owned)
        .collect()
}

/// The pages that a text names by their path, relative to `docs`.
fn named(text: &str) -> Vec<String> {
    let in_path = |c: char| c.is_ascii_alphanumeric() || "/._-#".contains(c);
    let words = text
        .split(|c| !in_path(c))
        .map(|word| word.trim_start_matches("../").trim_end_matches('.'));
    let pages = words.filter_map(|word| PREFIXES.iter().find_map(|prefix| word.strip_prefix(prefix)));
    pages.map(str::to_owned).collect()
}

/// What is wrong with a target, which is relative to `folder`. A bare anchor means `page`.
fn check_target(folder: &Path, page: &str, target: &str) -> Option<String> {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = folder.join(file);
    if !path.exists() {
        return Some(format!("{target}: no such file"));
    }
    let headings = || match file {
        "" => anchors(page),
        _ => anchors(&fs::read_to_string(&path).unwrap_or_default()),
    };
    (!anchor.is_empty() && !headings().contains(anchor)).then(|| format!("{target}: no such heading"))
}

#[test]
fn every_link_of_the_manual_leads_to_a_file_and_a_heading() {
    let mut pages = [texts(&top().join("README.md")), texts(&top().join("docs"))].concat();
    pages.retain(|(path, _)| path.extension().is_some_and(|extension| extension == "md"));
    assert!(pages.len() > 40, "{}", pages.len());
    let mut complaints = Vec::new();
    for (path, page) in &pages {
        for target in targets(page) {
            let wrong = check_target(path.parent().unwrap(), page, &target);
            complaints.extend(wrong.map(|wrong| format!("{}: {wrong}", path.display())));
        }
    }
    assert_none(complaints);
}

#[test]
fn every_page_that_a_source_names_exists() {
    let (mut count, mut complaints) = (0, Vec::new());
    for (path, text) in SOURCES.iter().flat_map(|source| texts(&top().join(source))) {
        for target in named(&text) {
            count += 1;
            let wrong = check_target(&top().join("docs"), "", &target);
            complaints.extend(wrong.map(|wrong| format!("{}: {wrong}", path.display())));
        }
    }
    assert!(count > 20, "{count}");
    assert_none(complaints);
}

#[test]
fn a_missing_file_and_a_missing_heading_are_found() {
    let page = "# A `b.c(d, …)`\n## Twice\n## Twice\n```sh\n# Comment [x](fenced.md)\n```\n\
                [1](#a-bcd-) [2](#twice-1) [3](#comment) `[4](code.md)` [`5`](gone.md) [6](https://example.org)\n\
                ![7](README.md#synapsedb) [8](README.md#gone)";
    let wrong = |target: &String| check_target(&top(), page, target);
    let wrong: Vec<String> = targets(page).iter().filter_map(wrong).collect();
    let expected = [
        "#comment: no such heading",
        "gone.md: no such file",
        "README.md#gone: no such heading",
    ];
    assert_eq!(wrong, expected);

    // Composed, so that this file names no missing page.
    let source = concat!(
        "See docs",
        "/a/b.md. `../../docs",
        "/c.md#d` https://example.org/docs/e"
    );
    assert_eq!(named(source), ["a/b.md", "c.md#d"]);
}
