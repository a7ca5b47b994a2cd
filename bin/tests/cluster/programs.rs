//! Which build of the programs a cluster runs.

use std::path::{Path, PathBuf};

/// That of this build, unless `SYNAPSE_TEST_PROGRAMS` names the folder of another.
pub(crate) fn program(name: &str) -> PathBuf {
    match std::env::var_os("SYNAPSE_TEST_PROGRAMS") {
        Some(folder) => Path::new(&folder).join(name),
        None => Path::new(env!("CARGO_BIN_EXE_synapsed")).with_file_name(name),
    }
}
