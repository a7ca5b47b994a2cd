//! Over how many files the methods of one type may be spread.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::assert_none;
use super::sources::{before_tests, sources};

/// No type may have `impl` blocks, inherent or of traits, in more files of its package than this.
const FILES_MAX: usize = 5;

/// The types that are in more: the file that defines each, its name, and the number of files. This list only shrinks.
const EXCEPTIONS: &[(&str, &str, usize)] = &[
    ("backup/archive/src/archive.rs", "Archive", 7),
    ("engine/apply/src/applier.rs", "Applier", 18),
    ("engine/membership/src/membership.rs", "Membership", 16),
    ("engine/node/src/http/failure.rs", "Failure", 6),
    ("engine/replication/src/kernel.rs", "Kernel", 8),
    ("engine/schema/src/changes.rs", "Changes", 11),
    ("engine/statements/src/transaction.rs", "Transaction", 19),
    ("engine/sim/src/postgres/server.rs", "Server", 10),
    ("engine/sim/src/world.rs", "World", 33),
    ("shard/endpoint/src/endpoint.rs", "Endpoint", 9),
];

/// The file that defines a type, or the package's folder if none does, and the type's name.
type Type = (PathBuf, String);
/// The path and text of each file of one package.
type Files<'a> = [(&'a Path, &'a str)];

/// The identifier with which a text begins.
fn identifier(text: &str) -> &str {
    let end = text.find(|letter: char| !letter.is_alphanumeric() && letter != '_');
    &text[..end.unwrap_or(text.len())]
}

/// The names of the types that a file defines.
fn defined(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter_map(|line| {
        let mut words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
        matches!(words.next()?, "struct" | "enum").then(|| words.next().map(identifier))?
    })
}

/// The names of the types for which a file has `impl` blocks, without the blocks that only tests have.
fn implemented(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let mut names = Vec::new();
    for (at, line) in lines.iter().enumerate() {
        let mut attributes = lines[..at].iter().rev().take_while(|line| line.starts_with("#["));
        if identifier(line.trim_start_matches("unsafe ")) == "impl" && !attributes.any(|line| *line == "#[cfg(test)]") {
            names.extend(self_type(&lines[at..].join(" ")));
        }
    }
    names
}

/// The name of the type in the `impl` with which `code` begins.
fn self_type(code: &str) -> Option<String> {
    let header = code.split('{').next()?.replace("->", "");
    let (mut depth, mut without_generics) = (0, String::new());
    for letter in header.chars() {
        match letter {
            '<' => depth += 1,
            '>' => depth -= 1,
            _ if depth == 0 => without_generics.push(letter),
            _ => {}
        }
    }
    let words = without_generics.split_whitespace().take_while(|word| *word != "where");
    let path = words.last()?.trim_start_matches('&');
    path.rsplit("::").next().map(str::to_owned)
}

/// Of several files that define a type of one name, the one that is nearest to `user` in the tree of modules.
fn nearest<'a>(user: &Path, homes: &[&'a Path]) -> Option<&'a Path> {
    let user = user.with_extension("");
    homes.iter().copied().min_by_key(|home| {
        let home = home.with_extension("");
        let shared = home
            .iter()
            .zip(&user)
            .take_while(|(ours, theirs)| ours == theirs)
            .count();
        (std::cmp::Reverse(shared), home.iter().count())
    })
}

/// In how many files each type of a package has `impl` blocks.
fn spread(package: &Path, files: &Files<'_>) -> BTreeMap<Type, usize> {
    let mut homes: BTreeMap<&str, Vec<&Path>> = BTreeMap::new();
    for (path, text) in files {
        for name in defined(before_tests(text)) {
            homes.entry(name).or_default().push(path);
        }
    }
    let mut counts = BTreeMap::new();
    for (path, text) in files {
        for name in BTreeSet::from_iter(implemented(before_tests(text))) {
            let home = homes.get(name.as_str()).and_then(|homes| nearest(path, homes));
            *counts.entry((home.unwrap_or(package).to_owned(), name)).or_default() += 1;
        }
    }
    counts
}

fn check_spread(counts: &BTreeMap<Type, usize>, exceptions: &[(&str, &str, usize)]) -> Vec<String> {
    let mut complaints = Vec::new();
    let mut unlisted = counts.clone();
    for entry @ &(home, name, listed) in exceptions {
        let files = unlisted.remove(&(home.into(), name.to_owned())).unwrap_or(0);
        let advice = if files <= FILES_MAX {
            format!("remove {entry:?} from EXCEPTIONS")
        } else if files < listed {
            format!("write {:?} in EXCEPTIONS", (home, name, files))
        } else if files > listed {
            format!("at most {listed}; give the new methods a type of their own")
        } else {
            continue;
        };
        complaints.push(format!("{home}: {name} has methods in {files} files: {advice}"));
    }
    for ((home, name), files) in unlisted.iter().filter(|(_, files)| **files > FILES_MAX) {
        complaints.push(format!(
            "{}: {name} has methods in {files} files: at most {FILES_MAX}; give each task a type of its own",
            home.display()
        ));
    }
    complaints
}

#[test]
fn no_type_has_methods_in_more_than_five_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let sources = sources();
    let mut packages: BTreeMap<&Path, Vec<(&Path, &str)>> = BTreeMap::new();
    for source in sources.iter().filter(|source| !source.is_test) {
        let [package, path] = [&source.package, &source.path].map(|path| path.strip_prefix(root).unwrap());
        packages.entry(package).or_default().push((path, &source.text));
    }
    let counts: BTreeMap<_, _> = packages
        .iter()
        .flat_map(|(package, files)| spread(package, files))
        .collect();
    assert!(counts.len() > 100, "the walk found only {} types", counts.len());
    assert_none(check_spread(&counts, EXCEPTIONS));
}

#[test]
fn each_form_of_an_impl_is_found() {
    for code in [
        "impl Writer {",
        "impl<'a, T: Into<Vec<u8>>> Writer<'a, T> {",
        "impl<F: Fn(usize) -> String> Writer<F> {",
        "impl fmt::Display for super::Writer {",
        "impl From<Other> for Writer {}",
        "impl<'a> IntoIterator for &'a mut Writer {",
        "impl Port for &Writer {",
        "    unsafe impl Send for Writer {}",
        "impl<T> Port<T>\n    for Writer<T>\nwhere\n    T: for<'a> Other<'a>,\n{",
    ] {
        assert_eq!(implemented(code), ["Writer"], "{code}");
    }
    for code in [
        "// impl Writer {",
        "fn writer() -> impl Writer {",
        "implicit = Writer {",
        "#[cfg(test)]\nimpl Writer {",
    ] {
        assert_none(implemented(code));
    }
}

#[test]
fn a_file_counts_once_and_for_the_nearest_type_of_that_name() {
    let files = [
        ("p/src/cells/world.rs", "pub(super) struct World<T>(T);"),
        ("p/src/cells/moves.rs", "impl World {}\nimpl Port for World {}"),
        ("p/src/world.rs", "pub enum World {}\nimpl World {}"),
        ("p/src/world/faults.rs", "impl World {}"),
        ("p/src/laws.rs", "impl World {}\nimpl Port for String {}"),
        ("p/src/seeds.rs", "#[cfg(test)]\nmod tests {\n    impl World {}\n}"),
    ];
    let counts = spread(Path::new("p"), &files.map(|(path, text)| (Path::new(path), text)));
    let wanted = [
        ("p", "String", 1),
        ("p/src/cells/world.rs", "World", 1),
        ("p/src/world.rs", "World", 3),
    ];
    let wanted = wanted.map(|(home, name, files)| ((home.into(), name.to_owned()), files));
    assert_eq!(counts, BTreeMap::from(wanted));
}

#[test]
fn a_type_in_too_many_files_is_found_and_an_exception_only_shrinks() {
    let check = |files, exceptions| {
        let counts = BTreeMap::from([(("a.rs".into(), "Writer".to_owned()), files)]);
        check_spread(&counts, exceptions)
    };
    let listed = &[("a.rs", "Writer", 8)][..];
    assert_none(check(FILES_MAX, &[]));
    assert_none(check(8, listed));
    for (files, exceptions, advice) in [
        (6, &[][..], "a.rs: Writer has methods in 6 files: at most 5"),
        (9, listed, "9 files: at most 8"),
        (7, listed, r#"write ("a.rs", "Writer", 7)"#),
        (5, listed, r#"remove ("a.rs", "Writer", 8)"#),
        (1, &[("b.rs", "Gone", 6)], r#"remove ("b.rs", "Gone", 6)"#),
    ] {
        let complaints = check(files, exceptions);
        assert!(
            complaints.len() == 1 && complaints[0].contains(advice),
            "{complaints:?}"
        );
    }
}
