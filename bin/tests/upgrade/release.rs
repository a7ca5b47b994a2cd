//! Starts a cluster with the programs of a release, and replaces them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::{Cluster, Programs, Server, What};

pub(crate) const SERVERS: [Server; 3] = [Server::Own, Server::Eighteen, Server::Own];
pub(crate) const UPGRADED: &str = env!("CARGO_BIN_EXE_synapsed");

#[derive(Clone, Copy)]
pub(crate) struct Release {
    commit: &'static str,
    /// What its programs call themselves.
    pub(crate) version: &'static str,
}

impl Release {
    pub(crate) const fn new(commit: &'static str, version: &'static str) -> Release {
        Release { commit, version }
    }

    pub(crate) fn program(self, name: &str) -> PathBuf {
        let all = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/released");
        let program = all.join(self.commit).join(name).canonicalize();
        program.expect("`make upgrade` builds the released programs")
    }

    /// A cluster of its programs, with these keys of `[endpoint]`.
    pub(crate) async fn start(self, endpoint: Option<String>) -> Cluster {
        Cluster::start_with(&SERVERS, |dir| {
            for node in 1..=SERVERS.len() {
                choose(dir, &format!("n{node}"), &self.program("synapsed"));
            }
            let bins = (1..)
                .zip(SERVERS)
                .map(|(node, server)| (format!("n{node}"), server.bin()));
            Programs {
                schema_changes: None,
                endpoint,
                writers: None,
                servers: bins.collect(),
                synapsed: synapsed(dir),
            }
        })
        .await
    }

    /// Upgrades a node as the manual says. `meanwhile` runs while its daemon is down.
    pub(crate) async fn upgrade(self, cluster: &mut Cluster, node: &str, meanwhile: impl AsyncFnOnce(&Cluster)) {
        self.stop(cluster, node).await;
        meanwhile(cluster).await;
        start_upgraded(cluster, node).await;
        cluster.until_ready().await;
    }

    /// Upgrades a cluster that is older than the last release, as the manual says.
    pub(crate) async fn upgrade_all(self, cluster: &mut Cluster) {
        for node in cluster.names() {
            self.stop(cluster, &node).await;
        }
        for node in cluster.names() {
            start_upgraded(cluster, &node).await;
        }
        cluster.until_ready().await;
    }

    async fn stop(self, cluster: &mut Cluster, node: &str) {
        assert_eq!(cluster.status(node).await["version"], self.version);
        cluster.stop(node, What::Engine).await;
    }
}

async fn start_upgraded(cluster: &mut Cluster, node: &str) {
    choose(cluster.dir(), node, Path::new(UPGRADED));
    let (config, mut script) = (&cluster.node(node).config, Command::new(UPGRADED));
    let script = script.arg("--config").arg(config).arg("--admin-script").output();
    let script = String::from_utf8(script.unwrap().stdout).unwrap();
    cluster.sql(node, &script).await;
    cluster.start_again(node, What::Engine).await;
    assert_eq!(cluster.status(node).await["version"], env!("CARGO_PKG_VERSION"));
}

/// Makes a node run this program from its next start on.
pub(crate) fn choose(dir: &Path, node: &str, program: &Path) {
    let programs = dir.join("programs");
    fs::create_dir_all(&programs).unwrap();
    fs::set_permissions(&programs, fs::Permissions::from_mode(0o755)).unwrap();
    // The copy is where the servers' user can run it.
    let copy = programs.join(program.parent().and_then(Path::file_name).unwrap());
    if !copy.exists() {
        fs::copy(program, &copy).unwrap();
    }
    fs::write(programs.join(node), copy.display().to_string()).unwrap();
}

/// A wrapper that runs the program chosen for the node whose configuration it is given.
fn synapsed(dir: &Path) -> PathBuf {
    let program = dir.join("synapsed");
    let chosen = dir.join("programs").display().to_string();
    let script = format!("#!/bin/sh\nexec \"$(cat {chosen}/\"$(basename \"$(dirname \"$2\")\")\")\" \"$@\"\n");
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    program
}
