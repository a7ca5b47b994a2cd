use std::process::ExitCode;

use clap::Args;
use synapse_bin_console::narrate;
use synapse_wal_types::TimelineId;

use synapse_bin_backup::Place;

/// Says that the server of a timeline has been stopped for good, so that the archive belongs to the other one again.
#[derive(Args)]
pub(crate) struct Retire {
    #[command(flatten)]
    place: Place,
    /// The timeline, as `list` names it
    timeline: u32,
}

impl Retire {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        let archive = self.place.archive().await?;
        archive.retire(TimelineId(self.timeline)).await?;
        narrate(
            "the WAL of that timeline can still be restored, with --timeline; `wal-archive info` warns if more \
                 arrives",
        );
        Ok(ExitCode::SUCCESS)
    }
}
