//! Where clusters keep their files.
//!
//! A killed process loses nothing that is in the page cache, so a test proves the same in memory as on a disk, and
//! `fsync` stays on. The soak targets set `SYNAPSE_TEST_DIR` to a directory on a disk, where commits take their real time.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use rustix::fs::{StatVfsMountFlags, statvfs};
use tempfile::TempDir;

const IN_MEMORY: &str = "/dev/shm";
const ON_DISK: &str = "/tmp";
/// Four clusters run at a time, and the largest write about two gigabytes.
const FREE_BYTES_MIN: u64 = 8 << 30;

/// A new directory that the servers' user can enter.
pub(crate) fn directory() -> TempDir {
    let usual = || PathBuf::from(if memory_has_room() { IN_MEMORY } else { ON_DISK });
    let parent = std::env::var_os("SYNAPSE_TEST_DIR").map_or_else(usual, PathBuf::from);
    let dir = tempfile::Builder::new().prefix("syn").tempdir_in(parent).unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    dir
}

/// Some clusters run programs from their directory, so the file system must allow that too.
fn memory_has_room() -> bool {
    statvfs(IN_MEMORY).is_ok_and(|memory| {
        let is_barred = memory
            .f_flag
            .intersects(StatVfsMountFlags::NOEXEC | StatVfsMountFlags::RDONLY);
        !is_barred && memory.f_bavail * memory.f_frsize >= FREE_BYTES_MIN
    })
}
