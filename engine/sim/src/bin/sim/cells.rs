//! Runs seeds of the worlds of several cells: the one in which shards move, and the one in which transactions commit.

use std::fmt::Display;
use std::ops::AddAssign;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use synapse_engine_sim::{commits, moves};

use crate::Asked;

/// Fewer seeds may well accept no read.
const SEEDS_FOR_READS_MIN: u64 = 100;

pub(crate) fn moves(asked: &Asked) -> ExitCode {
    let tell = |all: moves::Counts| {
        let told = format!(
            "{} moves, {} undone, {} failovers, {} writes, \
             {} reads accepted ({} of several cells), {} rejected",
            all.moved, all.undone, all.failovers, all.writes, all.accepted, all.accepted_of_several, all.rejected
        );
        (told, all.starves_reads())
    };
    on_all_cores(asked, "--moves", |seed| moves::run(seed, None), tell)
}

pub(crate) fn commits(asked: &Asked) -> ExitCode {
    let tell = |all: commits::Counts| {
        let told = format!(
            "{} commits, {} aborted, {} parts written by a later writer, {} late commits, {} failovers, {} restore points, \
             {} reads accepted, {} rejected",
            all.committed, all.aborted, all.rewritten, all.late, all.failovers, all.points, all.accepted, all.rejected
        );
        (told, all.starves_reads())
    };
    on_all_cores(asked, "--commits", |seed| commits::run(seed, None), tell)
}

/// Stops at the first violation. `tell` also says whether hardly any read was accepted.
fn on_all_cores<Counts: AddAssign + Default + Send, Law: Display + Send>(
    asked: &Asked,
    flag: &str,
    run: impl Fn(u64) -> Result<Counts, Law> + Sync,
    tell: impl Fn(Counts) -> (String, bool),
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
    let (told, starves_reads) = tell(all);
    if starves_reads && asked.seeds >= SEEDS_FOR_READS_MIN {
        println!("{} seeds, {told}: hardly any read is accepted", asked.seeds);
        return ExitCode::FAILURE;
    }
    println!("{} seeds, {told}: every law holds", asked.seeds);
    ExitCode::SUCCESS
}
