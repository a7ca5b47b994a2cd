//! Thousands of clients on a hundred connections to the real server.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use synapse_shard_socket::{Socket, hold_rounds};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::time::sleep_until;

use super::saturate::{Protocol, READY, sign_in};
use super::{CPU, Pooler, RATE};
use crate::measure::{Metric, micros_each, millis};
use crate::statistics::percentile;

const P50: Metric = Metric::lower("p50", "ms");
const P99: Metric = Metric::lower("p99", "ms");
const SPREAD: Metric = Metric::lower("p99 / p50", "times").at_most(1.0);
const MEMORY: Metric = Metric::lower("memory for each client", "kB");
/// It does not count.
const WARM_UP: Duration = Duration::from_secs(2);

/// Each client asks again as soon as it has its answer.
pub(super) async fn measure(pooler: &Pooler, count: u32, seconds: u32) -> anyhow::Result<[(Metric, f64); 6]> {
    // One thread serves its clients in the order of their answers. Several would add an unfairness of their own.
    let (runtime, (_stop, stopped)) = (
        Builder::new_current_thread().enable_all().build()?,
        oneshot::channel::<()>(),
    );
    let (load, pages) = (runtime.handle().clone(), pooler.field("statm", 1)?);
    std::thread::spawn(move || runtime.block_on(stopped));
    load.spawn(async { hold_rounds() }).await?;
    let clients = connect(&load, pooler.port, count).await?;
    let (from, time) = (Instant::now() + WARM_UP, Duration::from_secs(seconds.into()));
    let start = |(key, client)| load.spawn(ask(client, key, from..from + time));
    let tasks: Vec<_> = (1..).zip(clients).map(start).collect();
    sleep_until(from.into()).await;
    let before = pooler.cpu()?;
    sleep_until((from + time).into()).await;
    let cpu = pooler.cpu()? - before;
    let grown = pooler.field("statm", 1)?.saturating_sub(pages) * rustix::param::page_size() as u64;
    let times: anyhow::Result<Vec<_>> = try_join_all(tasks).await?.into_iter().collect();
    let times = times?.concat();
    let at = |percent| percentile(&times, percent).map(millis).context("no query was answered");
    Ok([
        (CPU, micros_each(cpu, times.len() as u64)),
        (RATE, times.len() as f64 / time.as_secs_f64()),
        (P50, at(50)?),
        (P99, at(99)?),
        (SPREAD, at(99)? / at(50)?),
        (MEMORY, grown as f64 / 1e3 / f64::from(count)),
    ])
}

async fn connect(load: &Handle, port: u16, count: u32) -> anyhow::Result<Vec<Socket>> {
    let clients = stream::iter(0..count).map(move |_| sign_in(port)).buffer_unordered(32);
    load.spawn(clients.try_collect()).await?
}

/// Returns how long each answer took that came within `counted`.
async fn ask(mut socket: Socket, key: u32, counted: Range<Instant>) -> anyhow::Result<Vec<Duration>> {
    let (request, mut told, mut times) = (Protocol::Simple.request(key), Vec::with_capacity(256), Vec::new());
    let done = [b"SELECT 1\0", READY].concat();
    while let Some(began) = Some(Instant::now()).filter(|now| *now < counted.end) {
        socket.write_all(&request).await?;
        told.clear();
        while !told.ends_with(READY) && socket.read_buf(&mut told).await? > 0 {}
        ensure!(told.ends_with(&done), "the pool has answered {}", told.escape_ascii());
        times.extend(counted.contains(&Instant::now()).then(|| began.elapsed()));
    }
    Ok(times)
}
