//! The memory that all clients of an endpoint share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Larger shares leave an eighth of the budget free, so that ordinary statements go on beside them.
const SMALL_BYTES_MAX: usize = 2 << 20;

/// A number of bytes, and how many of them are taken.
#[derive(Debug)]
pub struct Budget {
    limit: usize,
    used: AtomicUsize,
}

/// A part of a budget. It goes back when it is dropped. The default one has no limit.
#[derive(Debug, Default)]
pub struct Share {
    budget: Option<Arc<Budget>>,
    bytes: usize,
}

/// The budget has no room for a share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exhausted {
    /// The size that the share would have had.
    pub wanted: usize,
    /// The most that it could have had.
    pub free: usize,
}

impl Budget {
    /// A budget of so many bytes.
    #[must_use]
    pub fn new(limit: usize) -> Arc<Self> {
        let used = AtomicUsize::new(0);
        Arc::new(Budget { limit, used })
    }

    /// How many bytes are taken.
    pub fn used(&self) -> usize {
        self.used.load(Relaxed)
    }

    /// An empty share.
    #[must_use]
    pub fn share(self: &Arc<Self>) -> Share {
        let budget = Some(Arc::clone(self));
        Share { budget, bytes: 0 }
    }
}

impl Share {
    /// Another empty share of the same budget.
    #[must_use]
    pub fn another(&self) -> Share {
        self.budget.as_ref().map(Budget::share).unwrap_or_default()
    }

    /// Makes it at least this large.
    ///
    /// # Errors
    /// If the budget has no room. The share then stays as it was.
    #[inline]
    pub fn grow_to(&mut self, wanted: usize) -> Result<(), Exhausted> {
        let Some(budget) = self.budget.as_ref().filter(|_| wanted > self.bytes) else {
            return Ok(());
        };
        let limit = budget.limit - if wanted > SMALL_BYTES_MAX { budget.limit / 8 } else { 0 };
        let free = |used: usize| limit.saturating_sub(used - self.bytes);
        let take = |used| (wanted <= free(used)).then(|| used - self.bytes + wanted);
        let taken = budget.used.fetch_update(Relaxed, Relaxed, take);
        taken.map_err(|used| Exhausted {
            wanted,
            free: free(used),
        })?;
        self.bytes = wanted;
        Ok(())
    }

    /// Makes it at most this large.
    #[inline]
    pub fn shrink_to(&mut self, bytes: usize) {
        if let Some(budget) = self.budget.as_ref().filter(|_| bytes < self.bytes) {
            budget.used.fetch_sub(self.bytes - bytes, Relaxed);
            self.bytes = bytes;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests;
