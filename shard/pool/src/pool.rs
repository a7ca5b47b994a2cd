//! Places, and the connections that nobody uses.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::Server;

/// A connection that nobody has used for so long is closed.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// The idle limit of a connection that has run a volatile function, which may have left an advisory lock.
const TAINTED_MAX: Duration = Duration::from_secs(5);

/// The connections of one role to one node.
pub struct Pool {
    size: usize,
    places: Arc<Semaphore>,
    /// With the time since when they are idle. The last one is used first, so that the others can expire.
    idle: Mutex<Vec<(Instant, Box<Server>)>>,
}

/// The right to one connection.
pub struct Place {
    /// The pool that it belongs to.
    pub pool: Arc<Pool>,
    _permit: OwnedSemaphorePermit,
}

impl Pool {
    /// A pool without connections.
    #[must_use]
    pub fn new(size: usize) -> Arc<Self> {
        Arc::new(Pool {
            size,
            places: Arc::new(Semaphore::new(size)),
            idle: Mutex::default(),
        })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Instant, Box<Server>)>> {
        self.idle
            .lock()
            .expect("nothing panics with the idle connections in hand")
    }

    /// Waits for a place. `None` once the pool is closed.
    pub async fn place(self: Arc<Self>) -> Option<Place> {
        Some(Place {
            _permit: Arc::clone(&self.places).acquire_owned().await.ok()?,
            pool: self,
        })
    }

    /// A place, if one is free and nobody waits.
    #[must_use]
    pub fn free_place(self: &Arc<Self>) -> Option<Place> {
        Some(Place {
            _permit: Arc::clone(&self.places).try_acquire_owned().ok()?,
            pool: Arc::clone(self),
        })
    }

    /// Closes the idle connections, and the others when they come back. Waiting clients get `None`.
    pub fn close(&self) {
        self.places.close();
        self.idle().clear();
    }

    /// Whether it was closed.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.places.is_closed()
    }

    /// Closes the connections that have been idle for too long, or that their server has left.
    pub fn expire(&self) {
        self.idle().retain_mut(|(since, server)| {
            since.elapsed()
                < if server.backend.is_tainted() {
                    TAINTED_MAX
                } else {
                    IDLE_MAX
                }
                && server.is_quiet()
        });
    }

    /// How many places are taken.
    #[must_use]
    pub fn active(&self) -> usize {
        self.size - self.places.available_permits()
    }

    /// The process ids of the idle connections.
    #[must_use]
    pub fn idle_pids(&self) -> Vec<u32> {
        self.idle().iter().map(|(_, server)| server.pid()).collect()
    }
}

impl Place {
    /// An idle connection, if possible one that `fits`. Without one the caller opens another.
    pub fn take(&self, fits: impl Fn(&Server) -> bool) -> Option<Box<Server>> {
        let mut idle = self.pool.idle();
        while !idle.is_empty() {
            let at = idle.iter().rposition(|(_, server)| fits(server)).unwrap_or(0);
            let (_, mut server) = idle.remove(at);
            if server.is_quiet() {
                return Some(server);
            }
        }
        None
    }

    /// Leaves a connection for the next client.
    pub fn give_back(self, server: Box<Server>, now: Instant) {
        let mut idle = self.pool.idle();
        if !self.pool.is_closed() && !server.backend.is_busy() && now < server.retires {
            idle.push((now, server));
        }
    }
}
