use std::process::ExitCode;

use clap::Args;
use serde_json::json;
use synapse_backup_archive::{Copied, copy};
use synapse_backup_store::StoreUrl;
use synapse_bin_console::{Output, Progress, columns};

use synapse_bin_backup::Place;

/// Copies to a second archive what it does not have yet. Run it from time to time, and it has everything; it deletes nothing there.
#[derive(Args)]
pub(crate) struct Copy {
    #[command(flatten)]
    place: Place,
    /// The second archive, existing or new; a directory must exist
    #[arg(long, value_name = "URL")]
    to: StoreUrl,
    /// The file with the second archive's key, if it is to be encrypted
    #[arg(long, value_name = "FILE")]
    to_key_file: Option<std::path::PathBuf>,
}

impl Copy {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        let archive = self.place.archive().await?;
        let second = Place {
            store: self.to,
            key_file: self.to_key_file,
            limit: self.place.limit,
        };
        let progress = Progress::new("objects");
        let told = |copied: Copied, total| progress.bytes("objects", copied.bytes, Some(total));
        let copied = copy(&archive, second.open().await?, &told).await;
        progress.end();
        let copied = copied?;
        output.print(&json!({ "objects": copied.objects, "bytes": copied.bytes }), || {
            let objects = columns::counted(copied.objects as u64, "object");
            format!("copied {objects}, {}", columns::bytes(copied.bytes))
        })?;
        Ok(ExitCode::SUCCESS)
    }
}
