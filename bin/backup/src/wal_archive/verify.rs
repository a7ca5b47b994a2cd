use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use synapse_backup_archive::{Problem, Verified, verify};
use synapse_backup_restore::{Timeline, restorable};
use synapse_bin_console::{Output, Progress, columns, explain, narrate};

use crate::drill;
use synapse_bin_backup::{Place, checked};

/// Reads all WAL and all backups back: every checksum, every record, every link. Exit 1 when something is wrong.
#[derive(Args)]
pub(crate) struct Verify {
    #[command(flatten)]
    place: Place,
    /// Also run a restore drill: restore the latest state into this new directory, start it, run pg_amcheck, and remove
    /// it
    #[arg(long, value_name = "DIR")]
    restore: Option<PathBuf>,
    /// For --restore: the timeline to follow, if two servers write into the archive
    #[arg(long, default_value = "latest", requires = "restore")]
    timeline: Timeline,
    /// Where postgres and pg_ctl are, for --restore
    // There is no `requires` here: on a machine that sets PG_BIN for other programs, the user has not asked for a
    // restore.
    #[arg(long, env = "PG_BIN", value_name = "DIR")]
    pg_bin: Option<PathBuf>,
}

impl Verify {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        let archive = self.place.archive().await?;
        let progress = Progress::new("WAL");
        let told = |now: &Verified| match now.frames {
            0 => progress.bytes("WAL", now.wal_bytes, None),
            _ => progress.bytes("backups", now.wal_bytes, None),
        };
        let verified = verify(&archive, &told).await;
        progress.end();
        let mut verified = verified?;
        for (backup, refused) in restorable(&archive).await? {
            verified.problems.extend(refused.map(|refused| Problem {
                place: format!("backup {backup}"),
                what: format!("it cannot be restored: {}", explain(&refused.into())),
            }));
        }
        if let Some(directory) = self.restore.as_ref().filter(|_| verified.problems.is_empty()) {
            let reached = drill::run(&archive, &self.place, directory, (self.timeline, self.pg_bin.clone())).await?;
            narrate(&reached);
        }
        output.print(&verified, || text(&verified))?;
        Ok(checked(verified.problems.is_empty()))
    }
}

fn text(verified: &Verified) -> String {
    let mut text: String = verified
        .problems
        .iter()
        .map(|problem| format!("WRONG  {}: {}\n", problem.place, problem.what))
        .collect();
    text += &format!(
        "{}: {} in {} of WAL, {} with {}",
        if verified.problems.is_empty() {
            "all is well"
        } else {
            "NOT all is well"
        },
        columns::counted(verified.records, "record"),
        columns::bytes(verified.wal_bytes),
        columns::counted(verified.backups as u64, "backup"),
        columns::counted(verified.frames, "frame"),
    );
    text
}
