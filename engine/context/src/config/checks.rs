use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::archive::some_duration;

/// `[checks]`: what the cluster checks by itself. Without it, nothing.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ChecksSection {
    /// The writer compares the rows of its cell's nodes so often, and that of `main` compares the cells.
    #[serde(default, deserialize_with = "some_duration")]
    pub verify_every: Option<Duration>,
    /// The node reads its archive back so often, and restores a server from it.
    #[serde(default, deserialize_with = "some_duration")]
    pub restore_every: Option<Duration>,
    /// The directory in which it does so. `None` for `/var/tmp`.
    #[serde(default)]
    pub scratch: Option<PathBuf>,
}

impl ChecksSection {
    pub(super) fn check(&self, has_archive: bool) -> Result<(), String> {
        let mut schedules = [
            ("verify-every", self.verify_every),
            ("restore-every", self.restore_every),
        ]
        .into_iter();
        if let Some((key, _)) = schedules.find(|(_, every)| every.is_some_and(|it| it < Duration::from_secs(1))) {
            return Err(format!(
                "[checks] {key}: expected a time like \"7d\"; hint: leave it out for no schedule"
            ));
        }
        if self.restore_every.is_some() && !has_archive {
            return Err("[checks] restore-every needs an [archive]".to_owned());
        }
        Ok(())
    }
}
