//! Runs seeds of the world of cells.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use synapse_engine_sim::cells::{self, Broken, Counts, Setup};

use crate::Asked;

/// Fewer seeds may well accept no read.
const SEEDS_FOR_READS_MIN: u64 = 100;

/// Uses all cores, and stops at the first violation.
pub(crate) fn run(asked: &Asked) -> ExitCode {
    let (next, end) = (AtomicU64::new(asked.from), asked.from.saturating_add(asked.seeds));
    let setup = Setup {
        trace: asked.options.trace,
        ..Setup::default()
    };
    let work = || {
        let mut mine = Counts::default();
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|seed| *seed < end) {
            let counts = cells::run(seed, setup).inspect_err(|_| next.store(end, Ordering::Relaxed));
            mine += counts.map_err(|laws| (seed, laws))?;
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
    if let Some((seed, laws)) = broken.into_iter().min_by_key(|(seed, _): &(u64, Broken)| *seed) {
        println!("broken: {laws}; replay: make sim FLAGS='--cells --trace' FROM={seed} SEEDS=1");
        return ExitCode::FAILURE;
    }
    if all.starves_reads() && asked.seeds >= SEEDS_FOR_READS_MIN {
        println!("{} seeds, {all}: hardly any read is accepted", asked.seeds);
        return ExitCode::FAILURE;
    }
    println!("{} seeds, {all}: every law holds", asked.seeds);
    ExitCode::SUCCESS
}
