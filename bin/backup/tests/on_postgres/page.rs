//! Follows `docs/operate/backup.md` to the letter, and `docs/operate/restore.md` before its fourth step.

use std::process::Command;

use synapse_wal_testing::Page;

const BACKUP: &str = include_str!("../../../../docs/operate/backup.md");
const RESTORE: &str = include_str!("../../../../docs/operate/restore.md");

#[test]
fn a_reader_of_the_backup_page_gets_the_rows_back() {
    let page = Page::reader(&[env!("CARGO_BIN_EXE_wal-archive"), env!("CARGO_BIN_EXE_pitr-restore")]);
    let (before, after) = BACKUP.split_once("## 4.").unwrap();
    let output = page.follow(&format!("{before}{RESTORE}\n## 4.{after}"));
    let (said, complained) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    if !output.status.success() {
        let end = "kill $(cat receive.pid) $(head -1 server/postmaster.pid) $(head -1 restored/postmaster.pid); tail -n 20 *.log restored/*.log";
        let logs = Command::new("bash")
            .args(["-c", end])
            .current_dir(page.home().join("backup-try"))
            .output()
            .unwrap();
        panic!("{said}\n{complained}\n{}", String::from_utf8_lossy(&logs.stdout));
    }
    assert!(said.contains("restored: 10000"), "{said}");
    assert!(said.contains("open again: 10000"), "{said}");
    assert!(said.contains("all is well"), "{said}");
    assert!(said.contains("deleted: 1 backup and "), "{said}");
}
