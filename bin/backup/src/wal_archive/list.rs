use std::process::ExitCode;

use clap::Args;
use serde_json::{Value, json};
use synapse_backup_catalog::target::Moment;
use synapse_backup_restore::{Window, windows};
use synapse_bin_console::{Output, columns};
use synapse_wal_types::PgTimestamp;

use synapse_bin_backup::Place;

/// Lists the base backups with what each can restore, and the WAL by timeline.
#[derive(Args)]
pub(crate) struct List {
    #[command(flatten)]
    place: Place,
}

impl List {
    pub(crate) async fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        let archive = self.place.archive().await?;
        let windows = windows(&archive).await?;
        let coverage = archive.coverage().await?;
        let wal: Vec<_> = coverage
            .timelines()
            .flat_map(|timeline| coverage.stretches(timeline).into_iter().map(move |wal| (timeline, wal)))
            .collect();
        let data = json!({
            "backups": windows.iter().map(of_window).collect::<Vec<_>>(),
            "wal": wal.iter().map(|(timeline, wal)| json!({
                "timeline": timeline, "start_lsn": wal.start.to_string(), "end_lsn": wal.end.to_string(),
            })).collect::<Vec<_>>(),
        });
        output.print(&data, || {
            let mut backups = vec![columns::row(["backup", "since", "size", "restores from", "to"])];
            backups.extend(windows.iter().map(|window| {
                let parent = window.parent.map_or("full".to_owned(), |parent| parent.to_string());
                let mut until = window
                    .until
                    .map_or("nothing: a file or its WAL is missing".to_owned(), moment);
                if let Some(note) = &window.kept {
                    until += &format!(", kept permanently: {note}");
                }
                if !window.lives {
                    until += &format!(", on timeline {}, which the cluster has left", window.timeline);
                }
                vec![
                    window.backup.to_string(),
                    parent,
                    columns::bytes(window.bytes),
                    moment(window.from),
                    until,
                ]
            }));
            let mut stretches = vec![columns::row(["timeline", "WAL from", "to", "size"])];
            stretches.extend(wal.iter().map(|(timeline, wal)| {
                let size = columns::bytes(wal.end.bytes_since(wal.start));
                vec![timeline.to_string(), wal.start.to_string(), wal.end.to_string(), size]
            }));
            format!("{}\n{}", columns::aligned(&backups), columns::aligned(&stretches))
        })?;
        Ok(ExitCode::SUCCESS)
    }
}

pub(crate) fn of_window(window: &Window) -> Value {
    json!({
        "backup": window.backup, "parent": window.parent, "bytes": window.bytes, "timeline": window.timeline,
        "from": moment(window.from), "from_lsn": window.start.to_string(),
        "until": window.until.map(moment), "until_lsn": window.end.to_string(), "lives": window.lives, "kept": window.kept,
        "gap": window.gap.map(|gap| json!({ "start_lsn": gap.start.to_string(), "end_lsn": gap.end.to_string() })),
    })
}

pub(crate) fn moment(time: PgTimestamp) -> String {
    Moment(time).to_string()
}
