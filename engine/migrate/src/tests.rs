use std::path::Path;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::{Applied, Migration, Plan, Script, Version, read};

fn files(all: &[(&str, &[u8])]) -> Result<Vec<Migration>, String> {
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in all {
        std::fs::write(dir.path().join(name), bytes).unwrap();
    }
    read(dir.path()).map_err(|error| error.to_string())
}

fn applied(file: &Migration) -> Applied {
    Applied {
        version: file.version,
        name: file.name.clone(),
        checksum: file.up.checksum(),
        on: String::new(),
        by: String::new(),
        at: String::new(),
    }
}

fn numbers(order: Result<Vec<&Migration>, crate::Error>) -> String {
    let numbers = order.map(|order| order.iter().map(|file| file.version.0).collect::<Vec<_>>());
    numbers.map_or_else(|error| error.to_string(), |numbers| format!("{numbers:?}"))
}

#[test]
fn files_are_read_as_editors_save_them() {
    let all = files(&[
        ("10_b.UP.SQL", b"\xef\xbb\xbf-- Transaction: off\r\nSELECT 1;\r\n"),
        ("9-a.sql", b"-- Transaction: off\nSELECT 1;"),
        ("._9-a.sql", b"\0\x05"),
        ("README.md", b""),
    ]);
    let [nine, ten] = &all.unwrap()[..] else {
        panic!("two files count")
    };
    assert_eq!(
        (nine.version, ten.version, ten.up.atomic),
        (Version(9), Version(10), false)
    );
    assert_eq!(nine.up.checksum(), ten.up.checksum());
}

#[test]
fn a_file_that_could_be_misread_is_refused() {
    for (name, bytes, why) in [
        ("orders.sql", &b""[..], "expected a name"),
        ("2_a_down.sql", b"", "ends in .up.sql"),
        ("2_a.sql.txt", b"", "ends in .up.sql"),
        ("001_again.sql", b"", "same number"),
        ("2_a.down.sql", b"", "no up file"),
        ("2_a.sql", b"S\0E\0", "not UTF-8"),
        ("2_a.sql", b"-- requires: one", "expected numbers"),
        (
            "2_a.sql",
            b"CREATE TABLE t ();\n-- +goose Down\nDROP TABLE t;",
            "would run too",
        ),
    ] {
        let error = files(&[("1_a.sql", b""), (name, bytes)]).unwrap_err();
        assert!(error.contains(why) && error.contains(name), "{error}");
    }
}

#[test]
fn the_order_follows_numbers_and_requirements() {
    let all = files(&[
        ("1.sql", b""),
        ("2.sql", b"-- requires: 3"),
        ("2.down.sql", b""),
        ("3.sql", b""),
        ("3.down.sql", b""),
    ])
    .unwrap();
    assert_eq!(numbers(Plan::new(&all, &[]).up(None)), "[1, 3, 2]");
    assert!(numbers(Plan::new(&all, &[]).up(Some(Version(2)))).contains("2 requires 3"));
    let done = [0, 2, 1].map(|at| applied(&all[at]));
    assert_eq!(numbers(Plan::new(&all, &done[..2]).up(None)), "[2]");
    assert!(numbers(Plan::new(&all, &done[1..]).up(None)).contains("1 has not run"));
    assert!(numbers(Plan::new(&all[1..], &done).up(None)).contains("file is missing"));
    assert_eq!(numbers(Plan::new(&all, &done).down(None)), "[2]");
    assert_eq!(numbers(Plan::new(&all, &done).down(Some(Version(1)))), "[2, 3]");
    assert!(numbers(Plan::new(&all, &done).down(Some(Version(0)))).contains("1 has no .down.sql"));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(20), ..ProptestConfig::default() })]

    #[test]
    fn line_ends_change_nothing(text in "(--|requires|transaction|:| |off|[0-9,]|\n|[^\r]){0,30}") {
        let parse = |text: String| Script::parse(Path::new(""), text.into_bytes()).map(|s| (s.checksum(), s.requires, s.atomic)).map_err(|error| error.to_string());
        prop_assert_eq!(parse(text.replace('\n', "\r\n")), parse(text));
    }
}
