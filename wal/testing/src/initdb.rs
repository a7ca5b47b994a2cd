use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::output;

/// What a test assumes.
const EXPECTED: &str = "a test runs from the build's directory, and may write there";

/// Makes the data directory `data`. It runs `initdb`, which must have all its options but the directory, or copies what
/// the same command has made before. A copy saves a second for each server. Servers from the same copy share a system
/// identifier.
pub fn initialize(initdb: &mut Command, data: &Path) {
    let made = made_by(initdb);
    if made.is_dir() {
        copy(&made, data);
        return;
    }
    output(initdb.arg("-D").arg(data));
    let own = made.with_extension(format!("{}-{:?}", std::process::id(), std::thread::current().id()));
    std::fs::create_dir_all(made.with_file_name("")).expect(EXPECTED);
    copy(data, &own);
    // Another test may have made the same directory meanwhile.
    if std::fs::rename(&own, &made).is_err() {
        std::fs::remove_dir_all(&own).expect(EXPECTED);
    }
}

/// Where the result of this command is kept.
fn made_by(initdb: &Command) -> PathBuf {
    let mut hash = DefaultHasher::new();
    initdb.get_program().hash(&mut hash);
    initdb.get_args().for_each(|argument| argument.hash(&mut hash));
    crate::target::scratch().join(format!("initialized/{:016x}", hash.finish()))
}

/// Copies a directory, with owners and modes.
fn copy(from: &Path, to: &Path) {
    output(Command::new("cp").arg("-a").arg(from).arg(to));
}
