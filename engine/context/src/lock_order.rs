//! The order in which one thread may take the daemon's locks. Two threads that take two locks in different orders can
//! deadlock. Debug builds therefore panic as soon as a lock is taken out of order, even if no other thread waits.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

/// If a thread panics while it holds a lock, the data under the lock may be half changed. The daemon then goes down
/// too.
pub const UNPOISONED: &str = "no code panics while it holds a lock of the daemon";

/// The locks under which others may be taken, in the order in which they must be taken. Every other lock is taken
/// alone, or last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// What is known of peers.
    Peers,
    /// The kernel.
    Kernel,
    /// Changes of the state that the node keeps across restarts.
    State,
}

/// A lock's guard that knows its place in the order.
#[derive(Debug)]
pub struct Ordered<G> {
    guard: G,
    _taken: Taken,
}

#[derive(Debug)]
struct Taken(Level);

thread_local! {
    static TAKEN: RefCell<Vec<Level>> = const { RefCell::new(Vec::new()) };
}

impl<G> Ordered<G> {
    /// Takes a lock.
    ///
    /// # Panics
    /// In debug builds, when this thread holds a lock that comes after it, or the same one.
    pub fn take(level: Level, lock: impl FnOnce() -> G) -> Self {
        if cfg!(debug_assertions) {
            TAKEN.with_borrow_mut(|taken| {
                let after = taken.iter().find(|held| **held >= level);
                assert!(after.is_none(), "{level:?} is locked while {after:?} is held");
                taken.push(level);
            });
        }
        Ordered {
            _taken: Taken(level),
            guard: lock(),
        }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            TAKEN.with_borrow_mut(|taken| taken.retain(|held| *held != self.0));
        }
    }
}

impl<G: Deref> Deref for Ordered<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.guard
    }
}

impl<G: DerefMut> DerefMut for Ordered<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.guard
    }
}

#[cfg(test)]
mod tests;
