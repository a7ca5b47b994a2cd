//! `pitr-restore`: restores a cluster as it was at a given moment.

mod arguments;

use std::process::ExitCode;

use serde::Serialize;
use synapse_backup_restore::{Plan, Progress as Now, Reached, Replay, Restore};
use synapse_bin_backup::checked;
use synapse_bin_console::{Output, Progress, explain, narrate};

use arguments::Arguments;

#[tokio::main]
async fn main() -> ExitCode {
    run(synapse_bin_console::parse()).await.unwrap_or_else(|error| {
        eprintln!("error: {}", explain(&error));
        ExitCode::from(3)
    })
}

/// The output for a cluster that was restored and started.
#[derive(Serialize)]
struct Recovered<'r> {
    plan: &'r Plan,
    reached: &'r Reached,
}

async fn run(mut arguments: Arguments) -> anyhow::Result<ExitCode> {
    arguments.find_folder().await?;
    let archive = arguments.place.archive().await?;
    arguments.find_point(&archive).await?;
    arguments.check_own_archive().await?;
    arguments.save_wal(&archive).await?;
    let restore = Restore::prepare(&archive, arguments.options()?).await?;
    // With JSON output the plan is printed later, together with where recovery ended, so that there is one document.
    if !(arguments.start && arguments.output == Output::Json) {
        arguments.output.print(restore.plan(), || restore.plan().to_string())?;
    }
    if arguments.plan {
        let Plan { obstacles, damaged, .. } = restore.plan();
        return Ok(checked(obstacles.is_empty() && damaged.is_empty()));
    }
    // Missing programs are reported before anything is written.
    let starting = arguments.start.then(|| arguments.starting(archive.identity().major));
    let starting = starting.transpose()?;
    let progress = Progress::new("restoring");
    let told = |now: Now| match now {
        Now::Reading { done, total } => progress.bytes("files", done, Some(total)),
        Now::Syncing { .. } => progress.bytes("syncing", 0, None),
    };
    let done = restore.carry_out(&told).await;
    progress.end();
    done?;
    let warnings = [arguments.duties_left(), restore.plan().shortfall()];
    warnings.iter().flatten().for_each(|said| narrate(said));
    let Some(starting) = starting else {
        narrate("restored; start the server to recover up to the target");
        return Ok(ExitCode::SUCCESS);
    };
    let progress = Progress::new("replay");
    let wal = restore.plan().wal.bytes;
    let told = |now: Replay| progress.bytes("replay", wal.saturating_sub(now.end.bytes_since(now.at)), Some(wal));
    let reached = restore.start(&starting, &told).await;
    progress.end();
    let reached = reached?;
    let (plan, reached) = (restore.plan(), &reached);
    arguments.output.print(&Recovered { plan, reached }, || {
        let time = reached
            .time
            .as_ref()
            .map_or(String::new(), |time| format!(", last commit {time}"));
        format!(
            "recovered up to {}{time}\nthe server is {}",
            reached.end, reached.standing
        )
    })?;
    Ok(ExitCode::SUCCESS)
}
