//! What a node spends while nobody uses it.

use std::time::Duration;

use super::case::Setup;
use super::comparison::metric_of;
use super::turn::Readings;
use super::{Bench, by_key};
use crate::cpu::split::Part;
use crate::measure::{Aim, Metric, Outcome};
use crate::report;

const CPU: Metric = Metric::lower("CPU of a node", "% of a core").with_aim(Aim::OursAtMost(1.5));

/// Neither side disturbs the other, so both have their turns at once.
pub(super) async fn measure(bench: &Bench<'_>, outcome: &mut Outcome) -> anyhow::Result<()> {
    // Some timers of a daemon fire every five seconds.
    let length = Duration::from_secs(bench.session.options.full_or_quick(10, 5));
    outcome.note(format!(
        "An idle node is a server with its daemon. The figure is the mean of a cluster's nodes over {length:?}."
    ));
    let case = if bench.setup == Setup::ManyTables {
        by_key::note_many_tables(bench, outcome);
        "idle, many tables against 2"
    } else {
        "idle, 3 cells"
    };
    bench.until_quiet().await?;
    for _ in 0..bench.session.options.rounds() {
        let before = [Readings::of(&bench.ours)?, Readings::of(&bench.peer)?];
        tokio::time::sleep(length).await;
        for ((side, system), before) in bench.sides().into_iter().zip(&before) {
            let window = Readings::of(system)?.since(before);
            let percent = |time: Duration| 100.0 * time.div_duration_f64(window.length()) / window.node_count() as f64;
            outcome.add(case, CPU, side, percent(window.total()));
            for part in Part::ALL {
                outcome.add(case, metric_of(part, CPU.unit), side, percent(window.of(part)));
            }
        }
    }
    report::tell(outcome, case);
    Ok(())
}
