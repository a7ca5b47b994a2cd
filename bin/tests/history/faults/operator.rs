//! What an operator does with `synapsectl`: moves, drains, and members that leave and join. Other faults go on meanwhile.

use std::time::Duration;

use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;

use crate::stage::{Ctl, Diary, Stage, patiently};

/// The pause before a command that has failed is given again.
const AGAIN_AFTER: Duration = Duration::from_millis(500);

/// An operator who works on one node, and asks another one.
pub(super) struct Operator {
    pub(super) node: Ctl,
    pub(super) asked: Ctl,
    pub(super) diary: Diary,
}

impl Operator {
    /// Makes the asked node the writer.
    pub(super) async fn move_writer(self, more: &[&str]) {
        let to = ["writer", "move", "--to", &self.asked.node, "--timeout", "2s"];
        self.attempt(&self.asked, &[&to, more].concat()).await;
    }

    pub(super) async fn drain(self, lasts: Duration) {
        self.attempt(&self.asked, &["node", "drain", &self.node.node]).await;
        sleep(lasts).await;
        // A drain that has failed may have taken effect.
        self.insist(&self.asked, &["node", "resume", &self.node.node]).await;
    }

    /// The cluster must be well: a member that runs out of reach is not to be removed.
    pub(super) async fn remove(&self, stage: &Stage) -> Result<OwnedMutexGuard<()>, String> {
        let lock = patiently(async || {
            stage
                .schema
                .clone()
                .try_lock_owned()
                .map_err(|_| "a schema change does not end".to_owned())
        })
        .await?;
        patiently(async || self.asked.run(&["wait"]).await).await?;
        let remove = async || {
            let removed = self.asked.run(&["node", "remove", &self.node.node, "--confirm"]).await;
            let members = stage.cluster.get(&self.asked.node, "/v1/members").await?.json();
            let is_member = |members: &Vec<serde_json::Value>| members.iter().any(|it| it["node"] == *self.node.node);
            if members["members"].as_array().is_none_or(is_member) {
                removed
            } else {
                Ok(())
            }
        };
        patiently(remove).await.map(|()| lock)
    }

    pub(super) async fn rejoin(self, after: Duration, _schema: OwnedMutexGuard<()>) {
        sleep(after).await;
        let join = [
            "node",
            "join",
            "--from",
            &self.asked.node,
            "--replace-local",
            "--confirm",
        ];
        self.insist(&self.node, &join).await;
        self.insist(&self.node, &["health", "--wait", "10s"]).await;
    }

    /// Another fault may make any command fail.
    async fn attempt(&self, ctl: &Ctl, arguments: &[&str]) -> bool {
        let result = ctl.run(arguments).await;
        match &result {
            Ok(()) => self
                .diary
                .note(&format!("  {} on {}: done", arguments.join(" "), ctl.node)),
            Err(said) => self
                .diary
                .note(&format!("  {}", said.lines().next().unwrap_or_default())),
        }
        result.is_ok()
    }

    /// Whoever waits for the cluster to recover sets the limit.
    async fn insist(&self, ctl: &Ctl, arguments: &[&str]) {
        while !self.attempt(ctl, arguments).await {
            sleep(AGAIN_AFTER).await;
        }
    }
}
