//! Bounds the entries that others can cause.

use std::collections::HashMap;
use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_secs(60);

/// How many entries each key has asked for in this minute.
#[derive(Debug)]
pub(crate) struct Rate {
    since: Instant,
    counts: HashMap<String, u32>,
}

impl Rate {
    pub(crate) fn new(now: Instant) -> Rate {
        Rate {
            since: now,
            counts: HashMap::new(),
        }
    }

    pub(crate) fn admits(&mut self, key: &str, limit: u32, now: Instant) -> bool {
        if now.duration_since(self.since) >= WINDOW {
            *self = Rate::new(now);
        }
        let count = self.counts.entry(key.to_owned()).or_default();
        *count = count.saturating_add(1);
        *count <= limit
    }
}
