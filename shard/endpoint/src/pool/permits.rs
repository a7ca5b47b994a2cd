//! Places, and the connections that nobody uses.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use synapse_shard_relay::{Fit, Settings};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::lock;
use crate::pool::{Server, Slot};

/// A connection that nobody has used for so long is closed.
const IDLE_MAX: Duration = Duration::from_secs(600);

/// The connections of one role to one node.
pub(crate) struct Pool {
    size: usize,
    places: Arc<Semaphore>,
    /// One more, for a connection that only checks a new client's parameters.
    login: Arc<Semaphore>,
    /// With the time since when they are idle. The last one is used first, so that the others can expire.
    idle: Mutex<Vec<(Instant, Box<Server>)>>,
}

/// The right to one connection.
pub(crate) struct Permit {
    /// The pool that it belongs to.
    pub(crate) pool: Arc<Pool>,
    permit: OwnedSemaphorePermit,
}

impl Pool {
    /// A pool without connections.
    #[must_use]
    pub(crate) fn new(size: usize) -> Arc<Self> {
        Arc::new(Pool {
            size,
            places: Arc::new(Semaphore::new(size)),
            login: Arc::new(Semaphore::new(1)),
            idle: Mutex::default(),
        })
    }

    fn idle(&self) -> MutexGuard<'_, Vec<(Instant, Box<Server>)>> {
        lock(&self.idle)
    }

    /// Waits for a place. `None` once the pool is closed.
    pub(crate) async fn permit(self: Arc<Self>) -> Option<Permit> {
        Some(Permit {
            permit: Arc::clone(&self.places).acquire_owned().await.ok()?,
            pool: self,
        })
    }

    /// Waits for a place, or for the one that is kept for logins. So a full pool holds up no login.
    pub(crate) async fn permit_for_login(self: Arc<Self>) -> Option<Permit> {
        let permit = tokio::select! {
            biased;
            permit = Arc::clone(&self.places).acquire_owned() => permit,
            permit = Arc::clone(&self.login).acquire_owned() => permit,
        };
        Some(Permit {
            permit: permit.ok()?,
            pool: self,
        })
    }

    /// Waits for the one that is kept for logins. Its connection is closed afterwards.
    pub(crate) async fn permit_only_for_login(self: Arc<Self>) -> Option<Permit> {
        Some(Permit {
            permit: Arc::clone(&self.login).acquire_owned().await.ok()?,
            pool: self,
        })
    }

    /// A place, if one is free and nobody waits.
    #[must_use]
    pub(crate) fn free_permit(self: &Arc<Self>) -> Option<Permit> {
        Some(Permit {
            permit: Arc::clone(&self.places).try_acquire_owned().ok()?,
            pool: Arc::clone(self),
        })
    }

    /// Closes the idle connections, and the others when they come back. Waiting clients get `None`.
    pub(crate) fn close(&self) {
        self.places.close();
        self.idle().clear();
    }

    /// Whether it was closed.
    #[must_use]
    pub(crate) fn is_closed(&self) -> bool {
        self.places.is_closed()
    }

    /// Closes the connections that have been idle for too long, or that their server has left.
    pub(crate) fn expire(&self) {
        self.idle()
            .retain_mut(|(since, server)| since.elapsed() < IDLE_MAX && server.is_quiet());
    }

    /// Since when its oldest idle connection is idle.
    fn idle_since(&self) -> Option<Instant> {
        self.idle().first().map(|(since, _)| *since)
    }

    /// Closes that connection.
    fn close_oldest(&self) {
        let mut idle = self.idle();
        if !idle.is_empty() {
            idle.remove(0);
        }
    }

    /// How many places are taken.
    #[must_use]
    pub(crate) fn active(&self) -> usize {
        self.size - self.places.available_permits()
    }

    /// The process ids of the idle connections.
    #[must_use]
    pub(crate) fn idle_pids(&self) -> Vec<u32> {
        self.idle().iter().map(|(_, server)| server.pid()).collect()
    }
}

/// Closes the one connection of these pools that has been idle for the longest time.
pub(crate) fn close_longest_idle(pools: impl Iterator<Item = Arc<Pool>>) {
    let idle = pools.filter_map(|pool| Some((pool.idle_since()?, pool)));
    if let Some((_, pool)) = idle.min_by_key(|(since, _)| *since) {
        pool.close_oldest();
    }
}

impl Permit {
    /// Whether its connection only checks a new client's parameters.
    #[must_use]
    pub(crate) fn is_for_login(&self) -> bool {
        Arc::ptr_eq(self.permit.semaphore(), &self.pool.login)
    }

    /// Of the idle connections that were opened with these parameters, one with the best `fit`.
    pub(crate) fn take(&self, startup: &Settings, fit: impl Fn(&Server) -> Fit) -> Option<Box<Server>> {
        let mut idle = self.pool.idle();
        while !self.is_for_login() {
            let is = |server: &Server, wanted| server.startup == *startup && fit(server) == wanted;
            let oldest = |wanted| idle.iter().position(|(_, server)| is(server, wanted));
            let ready = idle.iter().rposition(|(_, server)| is(server, Fit::Ready));
            let at = ready.or_else(|| oldest(Fit::Usable)).or_else(|| oldest(Fit::Spare))?;
            let (_, mut server) = idle.remove(at);
            if server.is_quiet() {
                return Some(server);
            }
        }
        None
    }

    /// The caller is about to open a connection. An idle one is closed if the pool would have too many.
    pub(crate) fn make_room(&self) {
        if self.pool.idle().len() + self.pool.active() > self.pool.size {
            self.pool.close_oldest();
        }
    }

    /// Leaves a connection for the next client.
    pub(crate) fn give_back(self, server: Box<Server>, now: Instant) {
        let mut idle = self.pool.idle();
        let may_stay = now < server.retires && !server.slot.as_ref().is_some_and(Slot::is_wanted);
        if !self.pool.is_closed() && !self.is_for_login() && !server.backend.is_busy() && may_stay {
            idle.push((now, server));
        }
    }
}
