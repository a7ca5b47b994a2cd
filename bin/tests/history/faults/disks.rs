//! Each daemon and each server has a file system of its own, which can be made full. That needs root. It is in memory, or
//! else an image of ext4 on a loop device, which can lose power.
//!
//! They are mounted in a namespace that ends with the test, so no mount is left behind even if the test is killed.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{Cluster, What};
use crate::stage::patiently;

/// It takes room only as it fills.
const SIZE: &str = "4g";
/// It is set for a test that has a mount namespace of its own.
const PRIVATE: &str = "SYNAPSE_HISTORY_HAS_NAMESPACE";

/// Root in a container may lack the right to mount.
pub(crate) fn are_allowed() -> bool {
    let tried = Command::new("unshare").args(["--mount", "true"]).output();
    tried.is_ok_and(|output| output.status.success())
}

pub(crate) fn are_private() -> bool {
    std::env::var_os(PRIVATE).is_some()
}

/// Runs the calling test again, in a new mount namespace. A process that has threads cannot move to one as a whole.
pub(crate) fn run_privately() {
    // The harness gives a test's thread the name of the test.
    let thread = std::thread::current();
    let test = thread.name().filter(|name| name.contains("::")).expect("a test calls");
    assert!(
        are_allowed(),
        "full-disk and blackout need root: name the other faults in FAULTS"
    );
    let mut unshare = Command::new("unshare");
    unshare.arg("--mount").arg(std::env::current_exe().unwrap());
    unshare.args(["--exact", test, "--nocapture"]).env(PRIVATE, "1");
    assert!(unshare.status().unwrap().success(), "{test} has failed");
}

/// `EXT4_IOC_SHUTDOWN` with `EXT4_GOING_FLAGS_NOLOGFLUSH`: nothing more reaches the device, neither data nor journal.
const SHUT_DOWN: &str = "python3 -c 'import fcntl, os, struct, sys; fcntl.ioctl(os.open(sys.argv[1], 0), 0x8004587d, struct.pack(\"I\", 2))' $1";

pub(crate) struct Disks {
    mounted: Vec<PathBuf>,
    are_images: bool,
}

impl Disks {
    pub(crate) const fn new(are_images: bool) -> Disks {
        Disks {
            mounted: Vec::new(),
            are_images,
        }
    }

    /// Moves the data of a node that is down.
    pub(crate) fn mount(&mut self, cluster: &Cluster, node: &str) {
        let mount = match self.are_images {
            true => format!(
                "truncate -s {SIZE} $1.image; mkfs.ext4 -q -m 0 $1.image; mount -o loop $1.image $1; rmdir $1/lost+found"
            ),
            false => format!("mount -t tmpfs -o size={SIZE} disk $1"),
        };
        for dir in of(cluster, node, What::Both) {
            shell(&dir, &format!("mv $1 $1.old; mkdir $1; {mount}"));
            self.mounted.push(dir.clone());
            shell(&dir, "cp -a $1.old/. $1; rm -r $1.old; sync -f $1");
        }
    }

    /// A file system in memory cannot shrink below what it holds, and that grows meanwhile. So some room is left, and then filled.
    pub(super) fn fill(&self, cluster: &Cluster, node: &str, what: What) {
        let shrink = match self.are_images {
            true => "fallocate -l $(($(df -k --output=avail $1 | tail -1) - 40000))k $1/filler || true",
            false => "mount -o remount,size=$(($(df -k --output=used $1 | tail -1) + 40000))k $1",
        };
        for dir in of(cluster, node, what) {
            shell(&dir, &format!("{shrink}; ! cat /dev/zero >>$1/filler"));
        }
    }

    pub(super) fn free(&self, cluster: &Cluster, node: &str, what: What) {
        for dir in of(cluster, node, what) {
            if !self.are_images {
                shell(&dir, &format!("mount -o remount,size={SIZE} $1"));
            }
            shell(&dir, "rm -f $1/filler; sync -f $1");
        }
    }
}

/// Drops all that a node has not synced. Its processes are stopped. A control file shows that this works.
pub(super) fn lose_power(cluster: &Cluster, node: &str) {
    for dir in of(cluster, node, What::Both) {
        shell(
            &dir,
            &format!("rm -f $1/unsynced; echo . >$1/unsynced || true; {SHUT_DOWN}"),
        );
    }
}

/// Mounts the file systems again, once the last process has let go of them.
pub(super) async fn regain_power(cluster: &Cluster, node: &str) -> Result<(), String> {
    for dir in of(cluster, node, What::Both) {
        patiently(async || {
            let unmounted = Command::new("umount").arg(&dir).output().unwrap();
            unmounted.status.success().then_some(()).ok_or(format!("{unmounted:?}"))
        })
        .await?;
        shell(
            &dir,
            "mount -o loop $1.image $1; [ ! -s $1/unsynced ]; rm -f $1/unsynced",
        );
    }
    Ok(())
}

impl Drop for Disks {
    fn drop(&mut self) {
        for dir in &self.mounted {
            let unmounted = Command::new("umount").arg("--lazy").arg(dir).status();
            if !unmounted.as_ref().is_ok_and(|status| status.success()) {
                eprintln!("{} stays mounted: {unmounted:?}", dir.display());
            }
        }
    }
}

fn of(cluster: &Cluster, node: &str, what: What) -> Vec<PathBuf> {
    let (daemon, server) = (cluster.data_dir(node), cluster.node(node).data_dir.clone());
    match what {
        What::Engine => vec![daemon],
        What::Postgres => vec![server],
        What::Both => vec![daemon, server],
    }
}

/// Runs a line whose $1 is the directory.
fn shell(dir: &Path, line: &str) {
    let output = Command::new("sh").args(["-ec", line, "sh"]).arg(dir).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
}
