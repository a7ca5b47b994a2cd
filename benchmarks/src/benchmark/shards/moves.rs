//! What a move takes, and what writers notice of it.

use std::cell::Cell;
use std::time::Duration;

use anyhow::Context;
use futures_util::future::try_join_all;
use tokio::time::Instant;

use super::{Bench, COLUMNS, endpoint, server, settle};
use crate::measure::{Metric, Outcome, Side, millis};
use crate::ours::synapsectl;
use crate::plain::PlainServer;
use crate::sql;
use crate::statistics::percentile;

const COPY: Metric = Metric::lower("time of the copy", "s").at_most(1.5);
const MOVE: Metric = Metric::lower("time of the whole move", "s");
const MEMORY: Metric = Metric::lower("peak memory of the larger daemon", "MB");
const P99: Metric = Metric::lower("p99 of a write", "ms");
const LONGEST: Metric = Metric::lower("longest write", "ms");
const COPIES: &str = "SELECT count(*)::text FROM pg_stat_progress_copy";
const LOOK_EVERY: Duration = Duration::from_millis(20);
const WRITERS: i32 = 4;
const WRITE_EVERY: Duration = Duration::from_millis(20);

/// Gives the cell `b` half of the shards.
pub(super) async fn idle(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note("The copy is the time for which the source's server runs its COPY. The whole move adds the digests, the switch and the deletion. The pipe is psql's, from the source into the same table of a server without replication.");
    let plain = PlainServer::start(&bench.session.place("pipe"), &bench.session.server.bin).await?;
    let table = format!("CREATE TABLE accounts {COLUMNS}");
    sql::run(&sql::connect(plain.port, sql::DATABASE).await?, &[table]).await?;
    let rows = "COPY (SELECT * FROM accounts WHERE synapse.shard_of(id) BETWEEN 6 AND 65) TO STDOUT";
    let mut from = bench.psql(bench.sharded.record_of(0)?.postgres_port, rows);
    let mut into = bench.psql(plain.port, "COPY accounts FROM STDIN");
    let piped = bench.session.raw.pipe("shards-pipe", &mut from, &mut into).await?.wall;
    drop(plain);

    forget_peaks(bench)?;
    shard_move(bench, "0-5", "b").await?;
    outcome.add("ten times the rows, against 6 shards", MEMORY, Side::Peer, peak(bench)?);
    settle(&bench.sharded).await?;
    forget_peaks(bench)?;
    let (source, mut copied) = (server(&bench.sharded, 0).await?, Duration::ZERO);
    let watch = async {
        loop {
            let began = Instant::now();
            tokio::time::sleep(LOOK_EVERY).await;
            if sql::value(&source, COPIES).await? != "0" {
                copied += began.elapsed();
            }
        }
    };
    let whole = tokio::select! {
        whole = shard_move(bench, "6-65", "b") => whole?,
        failed = watch => return failed,
    };
    outcome.add("ten times the rows, against 6 shards", MEMORY, Side::Ours, peak(bench)?);
    for (metric, time) in [(COPY, copied), (MOVE, whole)] {
        outcome.add("60 shards, against a pipe", metric, Side::Ours, time.as_secs_f64());
        outcome.add("60 shards, against a pipe", metric, Side::Peer, piped.as_secs_f64());
    }
    shard_move(bench, "66-127", "b").await.map(|_| ())
}

/// Gives the cell `c` a third of the shards.
pub(super) async fn under_load(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    outcome.note(format!("While a third of the accounts move, {WRITERS} clients each update one every {WRITE_EVERY:?}. A write counts from when it was due, and an error would end the benchmark."));
    let moving = Cell::new(true);
    let moves = async {
        let time = shard_move(bench, "85-127", "c").await? + shard_move(bench, "128-169", "c").await?;
        moving.set(false);
        Ok(time)
    };
    let writers = try_join_all((0..WRITERS).map(|number| write(bench, number, &moving)));
    let (whole, times) = tokio::try_join!(moves, writers)?;
    let times = times.concat();
    for (metric, percent) in [(P99, 99), (LONGEST, 100)] {
        let time = percentile(&times, percent).context("rows were written")?;
        outcome.add("85 shards under load", metric, Side::Ours, millis(time));
    }
    outcome.add("85 shards under load", MOVE, Side::Ours, whole.as_secs_f64());
    Ok(())
}

async fn write(bench: &Bench<'_>, number: i32, moving: &Cell<bool>) -> anyhow::Result<Vec<Duration>> {
    let client = endpoint(&bench.sharded).await?;
    let update = "UPDATE accounts SET balance = balance + 1 WHERE id = $1";
    let update = client.prepare(update).await?;
    let (mut schedule, mut times) = (tokio::time::interval(WRITE_EVERY), Vec::new());
    let ids = (1 + number..=bench.rows).step_by(WRITERS.try_into()?).cycle();
    for id in ids.take_while(|_| moving.get()) {
        let due = schedule.tick().await;
        anyhow::ensure!(client.execute(&update, &[&id]).await? == 1, "account {id} is missing");
        times.push(due.elapsed());
    }
    Ok(times)
}

async fn shard_move(bench: &Bench<'_>, shards: &str, to: &str) -> anyhow::Result<Duration> {
    let arguments = ["shard", "move", shards, "--to", to, "--confirm"];
    let mut command = synapsectl(bench.session, &bench.sharded.record_of(0)?.config, &arguments);
    let name = format!("shards-move-{shards}");
    Ok(bench.session.raw.run(&name, &mut command).await?.wall)
}

/// A file in `/proc` for each of the daemons of `main` and `b`.
fn proc_files(bench: &Bench<'_>, name: &str) -> anyhow::Result<[String; 2]> {
    let file = |index| {
        let process = bench.sharded.record_of(index)?.engine_pid;
        anyhow::Ok(format!("/proc/{}/{name}", process.context("the daemon does not run")?))
    };
    Ok([file(0)?, file(1)?])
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
