//! Each daemon and each server has a file system of its own, in memory, that can be made full. That needs root.
//!
//! They are mounted in a namespace that ends with the test, so no mount is left behind even if the test is killed.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{Cluster, What};

/// It takes memory only as it fills.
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
    assert!(are_allowed(), "full disks need root: name the other faults in FAULTS");
    let mut unshare = Command::new("unshare");
    unshare.arg("--mount").arg(std::env::current_exe().unwrap());
    unshare.args(["--exact", test, "--nocapture"]).env(PRIVATE, "1");
    assert!(unshare.status().unwrap().success(), "{test} has failed");
}

#[derive(Default)]
pub(crate) struct Disks(Vec<PathBuf>);

impl Disks {
    /// Moves the data of a node that is down.
    pub(crate) fn mount(&mut self, cluster: &Cluster, node: &str) {
        for dir in of(cluster, node, What::Both) {
            shell(
                &dir,
                &format!("mv $1 $1.old; mkdir $1; mount -t tmpfs -o size={SIZE} disk $1"),
            );
            self.0.push(dir.clone());
            shell(&dir, "cp -a $1.old/. $1; rm -r $1.old");
        }
    }
}

impl Drop for Disks {
    fn drop(&mut self) {
        for dir in &self.0 {
            let unmounted = Command::new("umount").arg("--lazy").arg(dir).status();
            if !unmounted.as_ref().is_ok_and(|status| status.success()) {
                eprintln!("{} stays mounted: {unmounted:?}", dir.display());
            }
        }
    }
}

/// A file system cannot shrink below what it holds, and that grows meanwhile. So some room is left, and then filled.
pub(super) fn fill(cluster: &Cluster, node: &str, what: What) {
    for dir in of(cluster, node, what) {
        shell(
            &dir,
            "mount -o remount,size=$(($(df -k --output=used $1 | tail -1) + 40000))k $1; ! cat /dev/zero >>$1/filler",
        );
    }
}

pub(super) fn free(cluster: &Cluster, node: &str, what: What) {
    for dir in of(cluster, node, what) {
        shell(&dir, &format!("mount -o remount,size={SIZE} $1; rm -f $1/filler"));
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
