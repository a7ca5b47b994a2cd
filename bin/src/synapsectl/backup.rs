//! `backup`: base backups that the daemon takes into its `[archive]`.

mod all;

use std::time::Duration;

use clap::Subcommand;
use serde::{Deserialize, Serialize};
use serde_json::json;
use synapse_bin_console::columns::{bytes, listed, row, seconds, table};
use synapse_bin_console::{Output, Progress};
use synapse_shard_cells::{POINT_TIMEOUT, RestorePoint};

use crate::api::Reach;
use crate::exit::{Exit, Failure};

/// The pause between two questions about a running backup.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Take and list base backups of this node's server, or of all
#[derive(Subcommand)]
pub(crate) enum Backup {
    /// Take a backup, and wait until it can be restored. The backup continues if this command is interrupted
    Take {
        /// Take a full backup: read every block, even if an earlier backup has it
        #[arg(long)]
        full: bool,
        /// On every node that has an archive, in all cells, one after the other
        #[arg(long)]
        all: bool,
    },
    /// List the backups in the archive, with their recovery windows
    List {
        /// Those of every node that has an archive, in all cells
        #[arg(long)]
        all: bool,
    },
    /// Show the running backup and the last one; exit 1 if that one failed
    Status,
    /// Make a restore point of all cells, and wait until their archives have it
    Point {
        /// Its name, for `synapsed restore --target-point`
        name: Option<String>,
    },
}

#[derive(Deserialize)]
pub(crate) struct Status {
    listed: bool,
    age_seconds: Option<f64>,
    running: Option<Job>,
    last: Option<Job>,
}

#[derive(Deserialize, Serialize)]
struct Job {
    started: String,
    read_bytes: u64,
    total_bytes: Option<u64>,
    backup: Option<String>,
    error: Option<String>,
}

#[derive(Deserialize, Serialize)]
struct Listed {
    backup: String,
    parent: Option<String>,
    bytes: u64,
    from: String,
    until: Option<String>,
    #[serde(default)]
    kept: Option<String>,
}

impl Backup {
    pub(crate) async fn run(self, reach: &Reach, output: Output) -> anyhow::Result<Exit> {
        let last = match self {
            Backup::Take { full, all: true } => return all::take(reach, output, full).await,
            Backup::List { all: true } => return all::list(reach, output).await,
            Backup::Take { full, all: false } => {
                let job = take(reach, full).await?;
                output.print(&job, || job.outcome())?;
                Some(job)
            }
            Backup::List { all: false } => {
                let (backups, body) = reach.ask::<Vec<Listed>>("/v1/backups")?;
                output.pass(&body, || list(&backups))?;
                None
            }
            Backup::Status => {
                let (status, body) = reach.ask::<Status>("/v1/backup")?;
                output.pass(&body, || status.text())?;
                status.last
            }
            Backup::Point { name } => {
                let (point, body): (RestorePoint, _) =
                    reach.change_slowly("/v1/cells/point", &json!({ "name": name }), POINT_TIMEOUT)?;
                let nodes = listed(&point.nodes);
                output.pass(&body, || format!("The archives of {nodes} have the restore point.\n"))?;
                None
            }
        };
        Ok(Exit::of_check(last.is_none_or(|job| job.error.is_none())))
    }
}

async fn take(reach: &Reach, full: bool) -> anyhow::Result<Job> {
    let (job, _) = reach.change::<Job>("/v1/backup", &json!({ "full": full }))?;
    let progress = Progress::new("checkpoint");
    let ended = follow(reach, &job, &progress).await;
    progress.end();
    ended
}

async fn follow(reach: &Reach, job: &Job, progress: &Progress) -> anyhow::Result<Job> {
    let ours = |other: &Job| other.started == job.started;
    loop {
        let (status, _) = reach.ask::<Status>("/v1/backup")?;
        if let Some(ended) = status.last.filter(ours) {
            return Ok(ended);
        }
        let running = status.running.filter(ours).ok_or_else(|| {
            Failure::new(Exit::No, "the daemon was restarted during the backup").hint("the next backup resumes it")
        })?;
        if running.total_bytes.is_some() {
            progress.bytes("files", running.read_bytes, running.total_bytes);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn list(backups: &[Listed]) -> String {
    table(
        ["BACKUP", "SINCE", "SIZE", "RESTORES FROM", "TO"],
        backups.iter().map(Listed::row),
    )
}

impl Listed {
    fn row(&self) -> Vec<String> {
        let parent = self.parent.as_deref().unwrap_or("full");
        let until = self.until.as_deref().unwrap_or("nothing: a file or its WAL is missing");
        row([&self.backup, parent, &bytes(self.bytes), &self.from, until])
    }
}

impl Status {
    /// The age of the newest backup that can be restored.
    pub(crate) fn newest(&self) -> String {
        match self.age_seconds {
            Some(age) => format!("{} old", seconds(age)),
            None if self.listed => "none".to_owned(),
            None => "not known yet".to_owned(),
        }
    }

    fn text(&self) -> String {
        let mut text = format!("newest   {}\n", self.newest());
        if let Some(job) = &self.running {
            let total = job
                .total_bytes
                .map_or_else(String::new, |total| format!(" of {}", bytes(total)));
            text += &format!(
                "running  since {}: {}{total} read\n",
                job.started,
                bytes(job.read_bytes)
            );
        }
        if let Some(job) = &self.last {
            text += &format!("last     {}\n", job.outcome());
        }
        text
    }
}

impl Job {
    fn outcome(&self) -> String {
        match &self.error {
            Some(error) => format!("FAILED: {error}"),
            None => format!(
                "backup {} can be restored; {} read",
                self.backup.as_deref().unwrap_or("-"),
                bytes(self.read_bytes)
            ),
        }
    }
}
