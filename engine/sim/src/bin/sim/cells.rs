//! Runs seeds of the worlds of several cells: the one in which shards move, and the one in which transactions commit.

use std::fmt::Display;
use std::ops::AddAssign;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use synapse_engine_sim::{commits, moves};

use crate::Asked;

pub(crate) fn moves(asked: &Asked) -> ExitCode {
    let tell = |all: moves::Counts| {
        format!(
            "{} moves, {} undone, {} failovers, {} writes",
            all.moved, all.undone, all.failovers, all.writes
        )
    };
    on_all_cores(asked, "--moves", |seed| moves::run(seed, None), tell)
}

pub(crate) fn commits(asked: &Asked) -> ExitCode {
    let tell = |all: commits::Counts| {
        format!(
            "{} commits, {} aborted, {} parts written by a later writer, {} late commits, {} failovers, {} restore points",
            all.committed, all.aborted, all.rewritten, all.late, all.failovers, all.points
        )
    };
    on_all_cores(asked, "--commits", |seed| commits::run(seed, None), tell)
}

/// Stops at the first violation.
fn on_all_cores<Counts: AddAssign + Default + Send, Law: Display + Send>(
    asked: &Asked,
    flag: &str,
    run: impl Fn(u64) -> Result<Counts, Law> + Sync,
    tell: impl Fn(Counts) -> String,
) -> ExitCode {
    let (next, end) = (AtomicU64::new(asked.from), asked.from.saturating_add(asked.seeds));
    let work = || {
        let mut mine = Counts::default();
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < end) {
            let counts = run(seed).inspect_err(|_| next.store(end, Ordering::Relaxed));
            mine += counts.map_err(|law| (seed, law))?;
        }
        Ok(mine)
    };
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let (mut all, mut broken) = (Counts::default(), Vec::new());
    std::thread::scope(|scope| {
        for worker in Vec::from_iter((0..cores).map(|_| scope.spawn(work))) {
            match worker.join().expect("the panic is printed above") {
                Ok(counts) => all += counts,
                Err(violation) => broken.push(violation),
            }
        }
    });
    if let Some((seed, law)) = broken.into_iter().min_by_key(|(seed, _): &(u64, Law)| *seed) {
        println!("broken: {law}; replay: make sim FLAGS={flag} FROM={seed} SEEDS=1");
        return ExitCode::FAILURE;
    }
    println!("{} seeds, {}: every law holds", asked.seeds, tell(all));
    ExitCode::SUCCESS
}
