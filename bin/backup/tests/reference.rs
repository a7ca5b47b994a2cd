//! The reference has the commands and options of the backup programs.
#![cfg(test)]

#[path = "../../tests/manual/commands_page.rs"]
mod commands_page;

#[test]
fn the_reference_has_the_commands_of_the_backup_programs() {
    commands_page::check(env!("CARGO_BIN_EXE_wal-archive"));
    commands_page::check(env!("CARGO_BIN_EXE_pitr-restore"));
}
