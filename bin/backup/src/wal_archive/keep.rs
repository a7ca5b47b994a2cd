use std::process::ExitCode;

use anyhow::bail;
use clap::Args;
use synapse_backup_archive::Archive;
use synapse_backup_catalog::{BackupId, Object};
use synapse_bin_console::narrate;

use synapse_bin_backup::Place;

/// Keeps a backup for good: `prune` leaves it, with the WAL that it needs itself.
#[derive(Args)]
pub(crate) struct Keep {
    #[command(flatten)]
    place: Place,
    /// The backup, as `list` names it
    backup: BackupId,
    /// A reason, which `list` shows
    #[arg(long, default_value = "", conflicts_with = "release")]
    note: String,
    /// Stop keeping the backup
    #[arg(long)]
    release: bool,
}

impl Keep {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        let archive = self.place.archive().await?;
        if !archive.backups().await?.contains(&self.backup) {
            bail!(
                "there is no backup {}; hint: `wal-archive list` names them",
                self.backup
            );
        }
        let object = Object::Kept(self.backup).to_string();
        if self.release {
            archive.store().delete_all(vec![object]).await?;
            narrate("`wal-archive prune` treats it as any other from now on");
        } else {
            keep(&archive, self.backup, &self.note).await?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Marks a backup as kept for good.
pub(crate) async fn keep(archive: &Archive, backup: BackupId, note: &str) -> anyhow::Result<()> {
    let object = Object::Kept(backup).to_string();
    archive.store().replace(&object, note.to_owned().into()).await?;
    Ok(())
}
