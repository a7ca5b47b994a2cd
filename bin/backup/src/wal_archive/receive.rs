use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use synapse_backup_archive::{Compression, Progress, Receiving, Slot, receive};
use synapse_backup_catalog::LEVEL_DEFAULT;
use synapse_bin_console::logging;
use synapse_wal_client::Dsn;
use synapse_wal_types::SlotName;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use synapse_bin_backup::Place;

/// Streams WAL into the archive until SIGTERM or SIGINT. Each record is checked, and stored durably before the server may forget it.
#[derive(Args)]
pub(crate) struct Receive {
    #[command(flatten)]
    place: Place,
    /// The server's connection string; repeat it for standbys, which are tried in turn
    #[arg(long = "dsn", required = true)]
    upstreams: Vec<Dsn>,
    /// The replication slot that retains WAL for this archive; it is created if it does not exist
    #[arg(long, default_value = "synapse_archive")]
    slot: SlotName,
    /// Use no slot: WAL that the server removes while no receiver runs is lost
    #[arg(long, conflicts_with = "slot")]
    no_slot: bool,
    /// The longest time that WAL waits before it is stored, and can be lost with the server. 0 stores it immediately,
    /// for synchronous_standby_names
    #[arg(long, default_value = "1s", value_parser = duration)]
    tail: Duration,
    /// The zstd compression level
    #[arg(long, default_value_t = LEVEL_DEFAULT, value_parser = clap::value_parser!(i32).range(1..=19))]
    level: i32,
    /// The format of the log on stderr
    #[arg(long, value_enum, default_value_t = logging::Format::Text)]
    log_format: logging::Format,
}

impl Receive {
    pub(crate) async fn run(self) -> anyhow::Result<ExitCode> {
        logging::start(self.log_format);
        let receiving = Receiving {
            upstreams: self.upstreams,
            slot: if self.no_slot {
                Slot::None
            } else {
                Slot::Named(self.slot)
            },
            tail: self.tail,
            compression: Compression {
                level: self.level,
                jobs: 2,
            },
        };
        let store = self.place.open().await?;
        let stop = CancellationToken::new();
        let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        let stopped = stop.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            stopped.cancel();
        });
        let (progress, _) = watch::channel(Progress::default());
        receive(store, &receiving, &progress, stop).await?;
        Ok(ExitCode::SUCCESS)
    }
}

fn duration(text: &str) -> Result<Duration, String> {
    if text == "0" {
        return Ok(Duration::ZERO);
    }
    humantime::parse_duration(text).map_err(|error| format!("{error}; expected a time like 500ms or 1s"))
}
