use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use synapse_backup_restore::Unneeded;
use synapse_bin_console::{Output, columns};

use synapse_bin_backup::Place;

/// Deletes backups that are not kept, and WAL that no kept one needs. Says what would go; --confirm lets it go.
#[derive(Args)]
pub(crate) struct Prune {
    #[command(flatten)]
    place: Place,
    /// Keep at least this many of the newest backups
    #[arg(long, value_name = "N", default_value_t = Unneeded::KEEP_BACKUPS)]
    keep_backups: usize,
    /// Keep a recovery window of this length, like 14d
    #[arg(long, value_name = "TIME", value_parser = humantime::parse_duration)]
    keep_window: Option<Duration>,
    /// Really delete
    #[arg(long)]
    confirm: bool,
}

impl Prune {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        let archive = self.place.archive().await?;
        let unneeded = Unneeded::find(&archive, self.keep_backups, self.keep_window).await?;
        if self.confirm {
            unneeded.delete(&archive).await?;
        }
        let Unneeded {
            objects: unneeded,
            backups: gone,
            backups_kept: kept,
        } = unneeded;
        let bytes: u64 = unneeded.iter().map(|(_, bytes)| bytes).sum();
        let data = json!({
            "deleted": self.confirm, "backups_kept": kept, "backups": gone, "objects": unneeded.len(), "bytes": bytes,
        });
        output.print(&data, || {
            let what = format!(
                "{} and {} in {}; {} kept",
                columns::counted(gone as u64, "backup"),
                columns::bytes(bytes),
                columns::counted(unneeded.len() as u64, "object"),
                columns::counted(kept as u64, "backup"),
            );
            match (self.confirm, unneeded.is_empty()) {
                (_, true) => "nothing to delete".to_owned(),
                (true, false) => format!("deleted: {what}"),
                (false, false) => format!("would delete: {what}\nhint: --confirm deletes"),
            }
        })?;
        Ok(ExitCode::SUCCESS)
    }
}
