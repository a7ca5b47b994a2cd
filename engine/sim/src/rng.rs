//! The only source of randomness. A seed determines a whole run.

/// SplitMix64 (Steele, Lea, Flood 2014): small, fast, and good for every seed.
#[derive(Clone, Debug)]
pub(crate) struct Rng {
    state: u64,
    /// No latency is longer.
    pub(crate) latency_max: u64,
}

impl Rng {
    pub(crate) const fn new(seed: u64) -> Self {
        Rng {
            state: seed ^ 0x5851_F42D_4C95_7F2D,
            latency_max: u64::MAX,
        }
    }

    pub(crate) const fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    }

    /// A number in `0..bound`; 0 when `bound` is 0.
    pub(crate) const fn below(&mut self, bound: u64) -> u64 {
        if bound == 0 { 0 } else { self.next() % bound }
    }

    /// A number in `low..=high`.
    pub(crate) const fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// An index into something of `len` elements.
    pub(crate) fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("less than a usize")
    }

    /// True `percent` times in a hundred.
    pub(crate) const fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// True once in `n` times.
    pub(crate) const fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// A realistic latency: mostly short, sometimes a hundred times as long.
    #[inline]
    pub(crate) const fn latency(&mut self, typical: u64) -> u64 {
        let base = self.between(1, typical.saturating_mul(2));
        let latency = match self.below(40) {
            0 => base.saturating_mul(100),
            1..=4 => base.saturating_mul(10),
            _ => base,
        };
        if latency < self.latency_max {
            latency
        } else {
            self.latency_max
        }
    }
}
