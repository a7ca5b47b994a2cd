//! Kills, stops and starts servers and daemons.

use std::process::{Command, Output};

use synapse_engine_sandbox::Error;

use super::{Cluster, What, fail, silent};

impl Cluster {
    /// SIGKILL.
    pub(crate) async fn kill(&mut self, node: &str, what: What) {
        self.sandbox_mut().kill(node, what, &silent).await.unwrap();
    }

    /// SIGTERM to the daemon, fast shutdown of the server.
    pub(crate) async fn stop(&mut self, node: &str, what: What) {
        self.sandbox_mut().stop(node, what, &silent).await.unwrap();
    }

    /// Starts the processes of a node that are down. Returns when they answer, which may be before they have caught up.
    pub(crate) async fn start_again(&mut self, node: &str, what: What) {
        if let Err(error) = self.try_start(node, what).await {
            fail(&format!("{node} does not start"), &error);
        }
    }

    /// Starts the processes of a node that are down. This may fail.
    pub(crate) async fn try_start(&mut self, node: &str, what: What) -> Result<(), Error> {
        self.sandbox_mut().start(node, what, &silent).await
    }

    /// The most resident memory that a daemon has had, in bytes, as if it had the packaged program's 24 MB of code.
    pub(crate) fn peak_memory(&self, node: &str) -> u64 {
        let pid = self.node(node).engine_pid.expect("the daemon runs");
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let read = |name| {
            let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
            line.trim().trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
        };
        read("VmHWM:") - (read("RssFile:") + read("RssShmem:")).saturating_sub(24 << 20)
    }

    /// Changes a node's configuration file and restarts its daemon. Panics if `change` changes nothing.
    pub(crate) async fn reconfigure(&mut self, node: &str, change: impl FnOnce(&str) -> String) {
        let path = self.node(node).config.clone();
        let before = std::fs::read_to_string(&path).unwrap();
        let after = change(&before);
        assert_ne!(before, after, "{} is as it was", path.display());
        std::fs::write(&path, after).unwrap();
        self.stop(node, What::Engine).await;
        self.start_again(node, What::Engine).await;
    }

    /// Detaches a node as its administrator, who has rights that the daemon's role lacks. The node's daemon must be
    /// down.
    pub(crate) fn detach(&self, node: &str) -> Output {
        let config = std::fs::read_to_string(&self.node(node).config).unwrap();
        let path = self.dir().join("detach.toml");
        std::fs::write(&path, config.replace("user=synapse", "user=postgres")).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_synapsectl"));
        command.args(["node", "detach", "--confirm", "--config"]).arg(path);
        command.output().unwrap()
    }

    /// Runs `synapsectl` with a node's configuration.
    pub(crate) fn synapsectl(&self, node: &str, arguments: &[&str]) -> Output {
        let mut command = Command::new(super::programs::program("synapsectl"));
        command.args(arguments).arg("--config").arg(&self.node(node).config);
        command.output().unwrap()
    }
}
