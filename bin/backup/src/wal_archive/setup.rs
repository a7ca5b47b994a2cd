use std::process::ExitCode;

use clap::Args;

use synapse_backup_restore::{setting, shell};
use synapse_bin_backup::Place;

/// Tries the archive's store out, and prints what to put into postgresql.conf, for either way of archiving.
#[derive(Args)]
pub(crate) struct Setup {
    #[command(flatten)]
    place: Place,
    /// Print the settings
    #[arg(long, required = true)]
    print: bool,
}

impl Setup {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        self.place.open().await?.check().await?;
        let receive: Vec<String> = self.place.words("receive")?.iter().map(|word| shell(word)).collect();
        let receive = receive.join(" ");
        let archive = setting("archive_command", &self.place.push_command()?);
        let restore = setting("restore_command", &self.place.restore_command()?);
        println!(
            "# Either stream, which loses a second at most. Run beside the server, or on the backup host:
#   {receive} --dsn 'host=… user=…'
wal_level = replica
max_wal_senders = 10
max_slot_wal_keep_size = '50GB'    # a receiver that is gone does not fill the disk

# Or let the server hand over whole segments, and at least one every five minutes:
archive_mode = on                  # wants a restart
archive_timeout = '5min'
{archive}

# A standby, or a server that is restored, reads the archive with:
#   {restore}"
        );
        Ok(ExitCode::SUCCESS)
    }
}
