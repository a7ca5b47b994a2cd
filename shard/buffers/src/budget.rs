//! The memory that all clients of an endpoint share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Larger shares leave an eighth of the budget free, so that ordinary statements go on beside them.
const SMALL_BYTES_MAX: usize = 2 << 20;

/// A number of bytes, and how many of them are taken.
#[derive(Debug)]
pub struct Budget {
    all: Account,
    /// What clients keep while they are idle has half of it. So messages always find room, and the rest comes back soon.
    lasting: Account,
}

#[derive(Debug)]
struct Account {
    limit: usize,
    used: AtomicUsize,
}

/// A part of a budget. It goes back when it is dropped. The default one has no limit.
#[derive(Debug, Default)]
pub struct Share {
    budget: Option<Arc<Budget>>,
    bytes: usize,
    is_lasting: bool,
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
        let [all, lasting] = [limit, limit / 2].map(|limit| {
            let used = AtomicUsize::new(0);
            Account { limit, used }
        });
        Arc::new(Budget { all, lasting })
    }

    /// How many bytes are taken.
    pub fn used(&self) -> usize {
        self.all.used.load(Relaxed)
    }

    /// An empty share.
    #[must_use]
    pub fn share(self: &Arc<Self>) -> Share {
        Share {
            budget: Some(Arc::clone(self)),
            bytes: 0,
            is_lasting: false,
        }
    }
}

impl Account {
    /// A share of `had` bytes grows.
    fn take(&self, had: usize, wanted: usize) -> Result<(), Exhausted> {
        let limit = self.limit - if wanted > SMALL_BYTES_MAX { self.limit / 8 } else { 0 };
        let free = |used: usize| limit.saturating_sub(used - had);
        let take = |used| (wanted <= free(used)).then(|| used - had + wanted);
        let taken = self.used.try_update(Relaxed, Relaxed, take);
        taken.map(drop).map_err(|used| Exhausted {
            wanted,
            free: free(used),
        })
    }

    fn give_back(&self, bytes: usize) {
        self.used.fetch_sub(bytes, Relaxed);
    }
}

impl Share {
    /// Another empty share of the same budget.
    #[must_use]
    pub fn another(&self) -> Share {
        self.budget.as_ref().map(Budget::share).unwrap_or_default()
    }

    /// The same, for what a client keeps while it is idle.
    #[must_use]
    pub fn lasting(&self) -> Share {
        let mut share = self.another();
        share.is_lasting = true;
        share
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
        budget.all.take(self.bytes, wanted)?;
        if self.is_lasting {
            let taken = budget.lasting.take(self.bytes, wanted);
            taken.inspect_err(|_| budget.all.give_back(wanted - self.bytes))?;
        }
        self.bytes = wanted;
        Ok(())
    }

    /// Makes it at most this large.
    #[inline]
    pub fn shrink_to(&mut self, bytes: usize) {
        if let Some(budget) = self.budget.as_ref().filter(|_| bytes < self.bytes) {
            budget.all.give_back(self.bytes - bytes);
            if self.is_lasting {
                budget.lasting.give_back(self.bytes - bytes);
            }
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
