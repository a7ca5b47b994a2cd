//! The commands and options that scripts were written against. `make surface` adds new ones to the snapshot.

use std::path::Path;

use synapse_wal_testing::Surface;

use crate::commands::{PITR_RESTORE, WAL_ARCHIVE};

#[test]
fn no_released_command_or_option_goes_or_changes() {
    let mut surface = Surface::default();
    surface.add_commands(Path::new(WAL_ARCHIVE));
    surface.add_commands(Path::new(PITR_RESTORE));
    surface.assert_keeps(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/on_postgres/surface.txt"));
}
