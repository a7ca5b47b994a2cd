use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::json;
use synapse_backup_archive::{Archive, Compression, Progress as Received, Receiving, Slot, receive};
use synapse_backup_base::{Checkpoint, Kind, Options, Progress as Copied, Report, take};
use synapse_backup_catalog::LEVEL_DEFAULT;
use synapse_bin_console::{Output, Progress, columns, narrate};
use synapse_wal_client::Dsn;
use synapse_wal_types::Lsn;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::keep;
use synapse_bin_backup::{Place, checked};

/// Takes a base backup over SQL, from a primary or a standby. Its own WAL is archived along, so that it can be restored by itself.
#[derive(Args)]
pub(crate) struct Base {
    #[command(flatten)]
    place: Place,
    /// The server's connection string
    #[arg(long)]
    dsn: Dsn,
    /// Take a full backup: read every block, even if an earlier backup has it
    #[arg(long, conflicts_with = "incremental")]
    full: bool,
    /// Fail if a full backup would be needed
    #[arg(long)]
    incremental: bool,
    /// Let the server spread its checkpoint: slower, with less load
    #[arg(long)]
    spread: bool,
    /// Number of reading sessions and of compression threads
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Read files over SQL even if they are on this machine
    #[arg(long)]
    over_sql: bool,
    /// Keep the backup permanently, with this note
    #[arg(long, value_name = "NOTE")]
    keep: Option<String>,
    /// Do not archive the backup's WAL; another archiver does
    #[arg(long)]
    no_wal: bool,
}

impl Base {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        let archive = Archive::of_server(self.place.open().await?, &self.dsn).await?;
        let wal = (!self.no_wal).then(|| Wal::receive(&archive, &self.dsn));
        let report = self.copy(&archive).await?;
        if let Some(wal) = wal {
            wal.until(report.stop).await?;
        }
        if let Some(note) = &self.keep {
            keep::keep(&archive, report.id, note).await?;
        }
        self.print(&report, output)?;
        Ok(checked(report.damaged.is_empty()))
    }

    async fn copy(&self, archive: &Archive) -> anyhow::Result<Report> {
        let options = Options {
            kind: match (self.full, self.incremental) {
                (true, _) => Kind::Full,
                (false, true) => Kind::Incremental,
                (false, false) => Kind::Auto,
            },
            checkpoint: if self.spread {
                Checkpoint::Spread
            } else {
                Checkpoint::Fast
            },
            jobs: self.jobs.max(1),
            over_sql: self.over_sql,
            ..Options::default()
        };
        let progress = Progress::new("checkpoint");
        let told = |now: Copied| match now {
            Copied::Checkpoint => {}
            Copied::Changes => progress.bytes("changed blocks", 0, None),
            Copied::Copy { total, read, .. } => progress.bytes("files", read, Some(total)),
        };
        let report = take(archive, &self.dsn, &options, &told).await;
        progress.end();
        Ok(report?)
    }

    fn print(&self, report: &Report, output: Output) -> anyhow::Result<()> {
        for page in &report.damaged {
            narrate(&format!(
                "DAMAGED: page {} of {}: its checksum is wrong",
                page.page, page.path
            ));
        }
        let data = json!({
            "backup": report.id, "parent": report.parent, "full": report.full.as_ref().map(ToString::to_string),
            "resumed": report.resumed, "timeline": report.timeline, "start_lsn": report.start.to_string(),
            "stop_lsn": report.stop.to_string(), "files": report.files, "bytes": report.bytes,
            "read_bytes": report.read, "stored_bytes": report.stored, "damaged_pages": report.damaged.len(),
        });
        output.print(&data, || {
            let kind = match (&report.parent, &report.full) {
                (Some(parent), _) => format!("incremental since {parent}"),
                (None, Some(why)) => format!("full, because {why}"),
                (None, None) => "full".to_owned(),
            };
            let [bytes, read, stored] = [report.bytes, report.read, report.stored].map(columns::bytes);
            format!(
                "backup {} ({kind})\n{} files, {bytes}; {read} read, {stored} stored\nrestorable from WAL {} on",
                report.id, report.files, report.stop
            )
        })
    }
}

/// Archives the WAL that is written while the backup is taken.
struct Wal {
    progress: watch::Receiver<Received>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<synapse_backup_archive::Result<()>>,
}

impl Wal {
    fn receive(archive: &Archive, dsn: &Dsn) -> Wal {
        let receiving = Receiving {
            upstreams: vec![dsn.clone()],
            slot: Slot::Temporary,
            tail: Duration::from_secs(1),
            compression: Compression {
                level: LEVEL_DEFAULT,
                jobs: 1,
            },
        };
        let (tell, progress) = watch::channel(Received::default());
        let (store, stop) = (archive.store().clone(), CancellationToken::new());
        let stopped = stop.clone();
        let task = tokio::spawn(async move { receive(store, &receiving, &tell, stopped).await });
        Wal { progress, stop, task }
    }

    /// Waits until everything before a position is archived.
    async fn until(mut self, position: Lsn) -> anyhow::Result<()> {
        let reached = self.progress.wait_for(|now| now.durable >= position).await.map(drop);
        self.stop.cancel();
        self.task.await??;
        reached.map_err(|_| anyhow::anyhow!("the WAL of the backup was not archived"))
    }
}
