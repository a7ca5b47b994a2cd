//! Archives in the cluster's directory, one for each node that has one.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::Cluster;

impl Cluster {
    pub(crate) fn store(&self, node: &str) -> String {
        self.dir().join(format!("archive-{node}")).display().to_string()
    }

    /// Creates the store, and names it in the node's configuration. The node still needs `synapsed prepare`.
    pub(crate) async fn add_store(&mut self, node: &str) {
        let store = self.store(node);
        fs::create_dir(&store).unwrap();
        fs::set_permissions(&store, fs::Permissions::from_mode(0o777)).unwrap();
        self.reconfigure(node, |it| format!("{it}\n[archive]\nstore = \"{store}\"\n"))
            .await;
    }
}
