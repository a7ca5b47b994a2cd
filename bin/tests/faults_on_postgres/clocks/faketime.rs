//! Clusters in which each node's clock can be set.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use synapse_wal_testing::Clock;

use crate::cluster::{Cluster, Programs, Server};

impl Cluster {
    /// A cluster of nodes with these servers, all ready. Their clocks are right until [`Cluster::set_clock`] changes
    /// them.
    pub(crate) async fn with_clocks(servers: &[Server]) -> Cluster {
        let cluster = Cluster::start_with(servers, |dir| {
            let of_node = |(i, server): (usize, &Server)| {
                let name = format!("n{}", i + 1);
                (name.clone(), faked_server(dir, &name, server.bin()))
            };
            let servers = servers.iter().enumerate().map(of_node).collect();
            let synapsed = faked_synapsed(dir);
            Programs {
                servers,
                synapsed,
                schema_changes: None,
                endpoint: None,
                writers: Some(synapse_engine_sandbox::Writers::Many),
            }
        })
        .await;
        cluster.until_mode("replicate").await;
        cluster
    }

    /// Sets the clock of a node's server and daemon, in seconds ahead of this machine's; negative is behind.
    pub(crate) fn set_clock(&self, node: &str, seconds: i32) {
        clock(self.dir(), node).set(seconds);
    }
}

fn clock(dir: &Path, node: &str) -> Clock {
    Clock(dir.join(format!("clock-{node}")))
}

/// The shell command for programs that use the clock of `node`.
fn environment(dir: &Path, node: &str) -> String {
    format!("export \"{}\"\n", clock(dir, node).environment().join("\" \""))
}

/// Creates a directory with wrappers that run the programs of `bin` with the clock of `node`.
pub(crate) fn faked_server(dir: &Path, node: &str, bin: PathBuf) -> PathBuf {
    clock(dir, node).create();
    let faked = dir.join("servers").join(node);
    let libraries = bin
        .parent()
        .map(|root| root.join("lib"))
        .filter(|_| !bin.starts_with("/usr"));
    let libraries = libraries.map_or(String::new(), |lib| {
        format!("export LD_LIBRARY_PATH='{}'\n", lib.display())
    });
    for (program, faketime) in [("initdb", String::new()), ("postgres", environment(dir, node))] {
        let real = bin.join(program);
        let script = format!("#!/bin/sh\n{libraries}{faketime}exec '{}' \"$@\"\n", real.display());
        write(&faked.join(program), &script);
    }
    faked
}

/// Creates a wrapper for the daemon. It uses the clock of the node whose configuration it is given; the name of the
/// configuration's directory is the node's name.
pub(crate) fn faked_synapsed(dir: &Path) -> PathBuf {
    let script = format!(
        "#!/bin/sh\n{}exec '{}' \"$@\"\n",
        environment(dir, r#"$(basename "$(dirname "$2")")"#),
        crate::cluster::daemon().display()
    );
    let faked = dir.join("synapsed");
    write(&faked, &script);
    faked
}

/// Writes a script atomically. Any user may run it and enter its directories.
fn write(path: &Path, text: &str) {
    let parent = path.parent().expect("a file is in a directory");
    fs::create_dir_all(parent).unwrap();
    fs::set_permissions(parent, fs::Permissions::from_mode(0o755)).unwrap();
    let new = path.with_extension("new");
    fs::write(&new, text).unwrap();
    fs::set_permissions(&new, fs::Permissions::from_mode(0o755)).unwrap();
    fs::rename(&new, path).unwrap();
}
