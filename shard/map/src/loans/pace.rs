//! How many numbers a cell borrows at once.

use std::time::Duration;

/// So many loans a second cost little. Below that a cell borrows only what it needs, so its ids are those of one server.
const LOANS_MAX: u64 = 32;
/// Numbers count for half after this time.
const HALF_LIFE: Duration = Duration::from_millis(700);

/// How fast a cell draws from one sequence.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// About the numbers of the last second, in 1024ths.
    numbers: u64,
    /// The same for its loans.
    loans: u64,
    /// Whether it borrows for a third of a second.
    is_fast: bool,
}

impl Pace {
    /// How many numbers to ask for, if the sessions need so many. They have drawn `drawn` since the last loan, `elapsed` ago.
    #[must_use]
    pub fn count(&mut self, needed: u64, drawn: u64, elapsed: Duration) -> u64 {
        let kept = 0.5_f64.powf(elapsed.div_duration_f64(HALF_LIFE));
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it is from 0 to 1024"
        )]
        let fade = |value: u64| value.saturating_mul((kept * 1024.0) as u64) / 1024;
        self.numbers = fade(self.numbers).saturating_add(drawn.saturating_mul(1024));
        self.loans = fade(self.loans) + 1024;
        // One long statement says nothing of the next, so it takes many loans to begin.
        self.is_fast = self.loans > LOANS_MAX * 1024 || self.is_fast && self.numbers > LOANS_MAX * 1024;
        match self.is_fast {
            true => needed.max(self.numbers / 1024 / 3),
            false => needed,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Pace;

    /// The loans and the unused numbers of a minute with so many single draws a second, if each block is lost after 800 ms.
    fn minute(rate: u64) -> (u64, u64) {
        let (mut pace, mut loans, mut lost) = (Pace::default(), 0, 0);
        let (mut lent, mut left, mut since) = (0, 0, Duration::ZERO);
        for draw in 0..60 * rate {
            let now = Duration::from_micros(draw * 1_000_000 / rate);
            if left == 0 || now > since + Duration::from_millis(800) {
                let count = pace.count(1, lent - left, now.saturating_sub(since));
                (loans, lost, lent, left, since) = (loans + 1, lost + left, count, count, now);
            }
            left -= 1;
        }
        (loans, lost)
    }

    #[test]
    fn a_slow_sequence_gets_what_it_needs_and_a_fast_one_takes_few_loans() {
        assert_eq!([minute(1), minute(25)], [(60, 0), (1_500, 0)]);
        for rate in [100, 1_000, 50_000] {
            let (loans, lost) = minute(rate);
            assert!(loans < 300 && lost == 0, "{rate}: {loans}, {lost}");
        }
    }

    #[test]
    fn one_long_statement_leaves_the_next_exact() {
        let mut pace = Pace::default();
        for needed in [1, 4, 16, 64, 256, 1_024] {
            assert_eq!(pace.count(needed, needed / 4, Duration::from_millis(3)), needed);
        }
        assert_eq!(pace.count(1, 1_000, Duration::from_millis(10)), 1);
    }
}
