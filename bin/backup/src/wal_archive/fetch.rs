use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use clap::Args;
use synapse_backup_archive::{self as archive, Archive, Fetched, fetch};
use synapse_backup_store::StoreUrl;
use synapse_bin_console::explain;

use crate::runtime::block_on;
use synapse_bin_backup::Place;

/// `restore_command = 'wal-archive fetch --store URL %f %p'`
#[derive(Args)]
pub(crate) struct Fetch {
    #[command(flatten)]
    place: Place,
    /// The file to fetch: `%f`
    name: String,
    /// The destination path: `%p`
    to: PathBuf,
    /// Fetch only this file, without prefetching
    #[arg(long)]
    alone: bool,
    /// The archive that this server will write to: its timeline numbers count as used
    #[arg(long, value_name = "URL", hide = true)]
    taken: Option<StoreUrl>,
}

/// Fills a directory with the segments behind one.
#[derive(Args)]
pub(crate) struct Ahead {
    #[command(flatten)]
    place: Place,
    /// The directory for the segments
    directory: PathBuf,
    /// The segment before them
    after: String,
}

impl Fetch {
    pub(crate) fn run(self) -> ExitCode {
        match self.found() {
            Ok(Fetched::Found) => ExitCode::SUCCESS,
            Ok(Fetched::Missing) => ExitCode::from(1),
            Err(error) => {
                eprintln!("error: {}", explain(&error));
                // A standby asks again. A server in recovery would take any lower exit code for the end of the archive,
                // and end recovery too early.
                let standby = Path::new("standby.signal").exists();
                ExitCode::from(if standby { 2 } else { 126 })
            }
        }
    }

    fn found(&self) -> anyhow::Result<Fetched> {
        let ahead = archive::Ahead::beside(&self.to);
        let is_segment = self.name.len() == 24;
        let mut fetched = match self.alone {
            true => Fetched::Missing,
            false => ahead.take(&self.name, &self.to)?,
        };
        if fetched == Fetched::Missing {
            fetched = block_on(async {
                let archive = self.place.archive().await?;
                anyhow::Ok(fetch(&archive, &self.name, &self.to).await?)
            })?;
        }
        if let Some(taken) = self
            .taken
            .as_ref()
            .filter(|_| fetched == Fetched::Missing && self.name.ends_with(".history"))
        {
            fetched = block_on(self.taken_in(taken))?;
        }
        if fetched == Fetched::Found && is_segment && !self.alone && !ahead.is_filled() {
            self.fill(&ahead);
        }
        Ok(fetched)
    }

    /// Fetches a history file from the archive that this server will write. A server that is promoted takes the first
    /// timeline without a history file, so it must see the timelines in that archive.
    async fn taken_in(&self, store: &StoreUrl) -> anyhow::Result<Fetched> {
        match Archive::open(self.place.at(store).open().await?).await {
            Err(archive::Error::NoArchive { .. }) => Ok(Fetched::Missing),
            opened => Ok(fetch(&opened?, &self.name, &self.to).await?),
        }
    }

    /// Starts a process that fetches segments ahead and continues after this one has ended. If it cannot be started,
    /// recovery is slower but still correct.
    fn fill(&self, ahead: &archive::Ahead) {
        let started = std::env::current_exe().and_then(|program| {
            Command::new(program)
                .arg("ahead")
                .args(self.place.arguments())
                .arg(ahead.directory())
                .arg(&self.name)
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
        });
        if let Err(error) = started {
            eprintln!("warning: cannot prefetch segments: {error}");
        }
    }
}

impl Ahead {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        let archive = self.place.archive().await?;
        archive::Ahead::at(self.directory).fill(&archive, &self.after).await?;
        Ok(ExitCode::SUCCESS)
    }
}
