//! What a move takes, and what writers notice of it.

use std::cell::Cell;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::try_join_all;
use tokio::time::Instant;
use tokio_postgres::Client;

use super::Bench;
use crate::measure::{Aim, Metric, Outcome, Side, millis};
use crate::statistics::percentile;
use crate::{report, sql};

const IDLE: &str = "a move, against a pipe";
const LOADED: &str = "a move under load";
const LARGER: &str = "a move of 60 shards, against one of 6";
const SERVED: Metric = Metric::lower("until the target serves", "s");
const WHOLE: Metric = Metric::lower("the whole move", "s");
const MEMORY: Metric = Metric::lower("peak memory of the larger daemon", "MB");
const P99: Metric = Metric::lower("p99 of a write", "ms").with_aim(Aim::OursAtMost(50.0));
const LONGEST: Metric = Metric::lower("longest write", "ms");

const FEW: RangeInclusive<usize> = 0..=5;
/// One move takes up to 64 shards.
const MANY: RangeInclusive<usize> = 6..=65;
/// The nodes of the two cells.
const MAIN: usize = 0;
const OTHER: usize = 1;
const LOOK_EVERY: Duration = Duration::from_millis(20);
const WRITERS: i32 = 4;
const WRITE_EVERY: Duration = Duration::from_millis(20);

/// The times of a move, from the start of its command.
#[derive(Clone, Copy, Debug)]
struct Times {
    served: Duration,
    /// Until the source has deleted the rows.
    whole: Duration,
}

/// In each turn the rows go through a pipe, move to the other cell, and move back under load.
pub(super) async fn measure(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    let (ours, mut writes) = (&bench.ours, 0);
    let moving = format!(
        "accounts WHERE synapse.shard_of(id) BETWEEN {} AND {}",
        MANY.start(),
        MANY.end()
    );
    let count = format!("SELECT count(*)::text FROM {moving}");
    let rows = sql::value(&ours.server(MAIN).await?, &count).await?;
    outcome.note(format!("{rows} of {} accounts move from `main` to another cell. The whole move ends when the source has deleted them. The pipe is psql's, from the source into the same table of a plain server.", ours.layout.accounts));
    outcome.note(format!("They move back under load: {WRITERS} clients each update an account every {WRITE_EVERY:?}. A write counts from when it was due, and an error would fail the case."));
    bench.until_quiet().await?;
    forget_peaks(bench)?;
    ours.move_shards(&FEW, OTHER).await?;
    outcome.add(LARGER, MEMORY, Side::Peer, peak(bench)?);
    for turn in 0..bench.session.options.rounds().max(2) {
        tidy(bench).await?;
        let piped = pipe(bench, &moving, &rows).await?;
        forget_peaks(bench)?;
        let times = timed(bench, MAIN, OTHER).await?;
        // Later a daemon may still hold the memory of the moves before.
        if turn == 0 {
            outcome.add(LARGER, MEMORY, Side::Ours, peak(bench)?);
        }
        for (metric, time) in [(SERVED.at_most(5.0), times.served), (WHOLE.at_most(8.0), times.whole)] {
            outcome.add(IDLE, metric, Side::Ours, time.as_secs_f64());
            outcome.add(IDLE, metric, Side::Peer, piped.as_secs_f64());
        }
        for (node, expected) in [(MAIN, "0"), (OTHER, rows.as_str())] {
            let found = sql::value(&ours.server(node).await?, &count).await?;
            anyhow::ensure!(found == expected, "node {node} has {found} of the {rows} moved rows");
        }
        tidy(bench).await?;
        writes += back_under_load(bench, outcome).await?;
    }
    let found = ours.value("SELECT count(*)::text FROM accounts").await?;
    anyhow::ensure!(
        found == ours.layout.accounts.to_string(),
        "the moves have left {found} accounts"
    );
    let found = ours.value("SELECT sum(balance)::text FROM accounts").await?;
    anyhow::ensure!(
        found == writes.to_string(),
        "the accounts have {found} of {writes} writes"
    );
    for case in [IDLE, LOADED, LARGER] {
        report::tell(outcome, case);
    }
    Ok(())
}

/// Removes what the last move has deleted, so that each turn finds the same tables.
async fn tidy(bench: &Bench<'_>) -> anyhow::Result<()> {
    for node in [MAIN, OTHER] {
        sql::run(&bench.ours.server(node).await?, &["VACUUM accounts"]).await?;
    }
    bench.ours.settle().await
}

/// `moving` is the table with its condition, and `rows` their number.
async fn pipe(bench: &Bench<'_>, moving: &str, rows: &str) -> anyhow::Result<Duration> {
    let (ours, peer) = (&bench.ours, &bench.peer);
    let mut from = ours.psql(
        ours.cells[MAIN].server,
        &format!("COPY (SELECT * FROM {moving}) TO STDOUT"),
    );
    let mut into = peer.psql(peer.cells[0].server, "COPY accounts FROM STDIN");
    let ran = bench.session.raw.pipe("shards-pipe", &mut from, &mut into).await?;
    let is_whole = ran.stdout.trim() == format!("COPY {rows}");
    anyhow::ensure!(is_whole, "{rows} rows were piped, and psql says: {}", ran.stdout);
    peer.run_in_cells("TRUNCATE accounts").await?;
    Ok(ran.wall)
}

/// Watches the placements, because the command looks too seldom to time a move.
async fn timed(bench: &Bench<'_>, from: usize, to: usize) -> anyhow::Result<Times> {
    let (source, target) = (bench.ours.server(from).await?, bench.ours.server(to).await?);
    let began = Instant::now();
    let until = async |client: &Client, condition: &str| {
        let query = format!("SELECT ({condition})::text FROM synapse.present_placement");
        while sql::value(client, &query).await? != "true" {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        anyhow::Ok(began.elapsed())
    };
    let watch = async {
        let served = until(&target, &format!("get_bit(serves, {}) = 1", MANY.start())).await?;
        let whole = until(&source, "stage IS NULL").await?;
        Ok(Times { served, whole })
    };
    Ok(tokio::try_join!(watch, bench.ours.move_shards(&MANY, to))?.0)
}

/// Returns the number of writes.
async fn back_under_load(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<usize> {
    let moving = Cell::new(true);
    let moves = async { timed(bench, OTHER, MAIN).await.inspect(|_| moving.set(false)) };
    let writers = try_join_all((0..WRITERS).map(|number| write(bench, number, &moving)));
    let (times, latencies) = tokio::try_join!(moves, writers)?;
    let latencies = latencies.concat();
    for (metric, percent) in [(P99, 99), (LONGEST, 100)] {
        let latency = percentile(&latencies, percent).context("rows were written")?;
        outcome.add(LOADED, metric, Side::Ours, millis(latency));
    }
    for (metric, time) in [(SERVED, times.served), (WHOLE, times.whole)] {
        outcome.add(LOADED, metric, Side::Ours, time.as_secs_f64());
    }
    Ok(latencies.len())
}

async fn write(bench: &Bench<'_>, number: i32, moving: &Cell<bool>) -> anyhow::Result<Vec<Duration>> {
    let client = bench.ours.connect().await?;
    let update = "UPDATE accounts SET balance = balance + 1 WHERE id = $1";
    let update = client.prepare(update).await?;
    let (mut schedule, mut times) = (tokio::time::interval(WRITE_EVERY), Vec::new());
    let last = i32::try_from(bench.ours.layout.accounts)?;
    let ids = (1 + number..=last).step_by(WRITERS.try_into()?).cycle();
    for id in ids.take_while(|_| moving.get()) {
        let due = schedule.tick().await;
        anyhow::ensure!(client.execute(&update, &[&id]).await? == 1, "account {id} is missing");
        times.push(due.elapsed());
    }
    Ok(times)
}

/// A file in `/proc` for each of the daemons of `main` and `b`.
fn proc_files(bench: &Bench<'_>, name: &str) -> anyhow::Result<[String; 2]> {
    let file = |index| {
        let process = bench.ours.cluster()?.record_of(index)?.engine_pid;
        anyhow::Ok(format!("/proc/{}/{name}", process.context("the daemon does not run")?))
    };
    Ok([file(MAIN)?, file(OTHER)?])
}

/// Sets the peaks of resident memory back to the present (proc(5)).
fn forget_peaks(bench: &Bench<'_>) -> anyhow::Result<()> {
    let forget = |file: &String| std::fs::write(file, "5").with_context(|| format!("cannot write {file}"));
    proc_files(bench, "clear_refs")?.iter().try_for_each(forget)
}

fn peak(bench: &Bench<'_>) -> anyhow::Result<f64> {
    let mut most = 0.0;
    for file in proc_files(bench, "status")? {
        let text = std::fs::read_to_string(&file)?;
        let value = text.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let kilobytes = value.and_then(|value| value.trim_end_matches("kB").trim().parse::<f64>().ok());
        most = kilobytes.with_context(|| format!("{file} has no peak"))?.max(most);
    }
    Ok(most / 1024.0)
}
