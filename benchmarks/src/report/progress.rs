//! The rows of one case as plain lines, for those who watch a benchmark run.

use super::markdown::{aim, number};
use super::{Row, rows};
use crate::measure::Outcome;
use crate::run::say;

/// Prints what has been measured of a case.
pub(crate) fn tell(outcome: &Outcome, case: &str) {
    say(&format!("  {case}"));
    for row in rows(&outcome.samples).iter().filter(|row| row.case == case) {
        say(&line(row));
    }
}

pub(super) fn line(row: &Row) -> String {
    let metric = format!("{}, {}", row.metric.name, row.metric.unit);
    let sides = row.sides.iter();
    let sides = sides.map(|values| format!("{} {:>7}   ", values.side.name(), number(values.median)));
    let ratio = row.ratio.map(|ratio| format!("ratio {ratio:>5.2}   "));
    let line = format!(
        "    {metric:<48} {}{}{}",
        String::from_iter(sides),
        ratio.unwrap_or_default(),
        aim(row).replace('*', "")
    );
    line.trim_end().to_owned()
}
