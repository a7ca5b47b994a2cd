//! `docs/reference/commands.md` is what the programs print about themselves. Two packages build the programs, and the
//! tests of both use this file.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

/// Compares the program's section of the page with its `--print-reference`, or replaces the section on request.
pub(crate) fn check(program: &str) {
    let output = Command::new(program).arg("--print-reference").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let wanted = String::from_utf8(output.stdout).unwrap();
    let heading = wanted.lines().next().unwrap();

    let mut above = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors();
    let path = above.find_map(|folder| Some(folder.join("docs/reference/commands.md")).filter(|path| path.exists()));
    let path = path.unwrap();
    // The tests of the other programs write to the same page.
    let lock = File::open(&path).unwrap();
    lock.lock().unwrap();
    let page = fs::read_to_string(&path).unwrap();
    let start = page.find(&format!("\n{heading}\n")).expect("the page has a section") + 1;
    let end = page[start..].find("\n## ").map_or(page.len(), |length| start + length);

    if std::env::var("SYNAPSE_WRITE_MANUAL").is_ok_and(|value| value == "1") {
        fs::write(&path, [&page[..start], &wanted, &page[end..]].concat()).unwrap();
        return;
    }
    let found = &page[start..end];
    let first = found.lines().zip(wanted.lines()).find(|(old, new)| old != new);
    assert!(
        found == wanted,
        "{heading} is out of date, first at {first:?}\nhint: run this test with SYNAPSE_WRITE_MANUAL=1"
    );
}
