//! Places in cargo's target directory, found from the program of the running test.

use std::path::{Path, PathBuf};

/// `target/debug`, or the folder of another profile. Cargo keeps the programs of tests below `build` in it.
fn profile() -> PathBuf {
    let program = std::env::current_exe().expect("a test knows its program");
    let build = program.ancestors().find(|folder| folder.ends_with("build"));
    build.and_then(Path::parent).expect("cargo built this test").to_owned()
}

/// `target/tmp`. Cargo tells only integration tests where that is.
pub(crate) fn scratch() -> PathBuf {
    profile().with_file_name("tmp")
}

/// Where the program of this example is once it is built.
#[must_use]
pub fn example(name: &str) -> PathBuf {
    profile().join("examples").join(name)
}
