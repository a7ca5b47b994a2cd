//! Each daemon and each server has a file system of its own, in memory, that can be made full. That needs root.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{Cluster, What};

/// It takes memory only as it fills.
const SIZE: &str = "4g";

#[derive(Default)]
pub(crate) struct Disks(Vec<PathBuf>);

impl Disks {
    /// Moves the data of a node that is down.
    pub(crate) fn mount(&mut self, cluster: &Cluster, node: &str) {
        assert!(
            rustix::process::geteuid().is_root(),
            "full disks need root: name the other faults in FAULTS"
        );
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
