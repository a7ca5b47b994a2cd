use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use synapse_backup_archive::{Compression, Pushed, Pushing, push};
use synapse_backup_catalog::LEVEL_DEFAULT;

use synapse_bin_backup::Place;

/// `archive_command = 'wal-archive push --store URL %p'`. Calling it again is harmless; a file of the same name with other
/// contents is refused, and the server keeps it.
#[derive(Args)]
pub(crate) struct Push {
    #[command(flatten)]
    place: Place,
    /// The file: `%p`
    path: PathBuf,
    /// Number of further ready segments to archive in the same call
    #[arg(long, default_value_t = 31)]
    ahead: usize,
    /// The zstd compression level
    #[arg(long, default_value_t = LEVEL_DEFAULT, value_parser = clap::value_parser!(i32).range(1..=19))]
    level: i32,
}

impl Push {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        let pushing = Pushing {
            compression: Compression {
                level: self.level,
                jobs: 6,
            },
            ahead: self.ahead,
        };
        let _: Pushed = push(self.place.open().await?, &self.path, &pushing).await?;
        Ok(ExitCode::SUCCESS)
    }
}
