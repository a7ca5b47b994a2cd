//! What a socket shares with the rounds of its thread.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::Waker;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::sync::Notify;

use crate::inbox::{Doorbell, Inbox};
use crate::outbox::Outbox;

const UNPOISONED: &str = "nothing panics with a box in hand";

#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) socket: AsyncFd<OwnedFd>,
    pub(crate) watched_for: Interest,
    /// The runtime wakes this when bytes have come.
    pub(crate) doorbell: Waker,
    /// Whether the runtime has the doorbell, and has not rung it.
    pub(crate) is_awaited: AtomicBool,
    /// Whether the next round reads it.
    pub(crate) is_listed: AtomicBool,
    inbox: Mutex<Inbox>,
    outbox: Mutex<Outbox>,
    /// The owner has gone.
    pub(crate) abandoned: Notify,
}

#[expect(
    deprecated,
    reason = "it is unsound only where the descriptor is not owned, and its successor is unsafe"
)]
pub(crate) fn watch(socket: OwnedFd, interest: Interest) -> io::Result<AsyncFd<OwnedFd>> {
    AsyncFd::with_interest(socket, interest)
}

impl Connection {
    pub(crate) fn new(socket: OwnedFd, watched_for: Interest) -> io::Result<Arc<Self>> {
        let socket = watch(socket, watched_for)?;
        Ok(Arc::new_cyclic(|this| Connection {
            socket,
            watched_for,
            doorbell: Arc::new(Doorbell(this.clone())).into(),
            is_awaited: AtomicBool::new(false),
            is_listed: AtomicBool::new(false),
            inbox: Mutex::default(),
            outbox: Mutex::default(),
            abandoned: Notify::new(),
        }))
    }

    pub(crate) fn is_tcp(&self) -> bool {
        self.watched_for.is_writable()
    }

    pub(crate) fn inbox(&self) -> MutexGuard<'_, Inbox> {
        self.inbox.lock().expect(UNPOISONED)
    }

    pub(crate) fn outbox(&self) -> MutexGuard<'_, Outbox> {
        self.outbox.lock().expect(UNPOISONED)
    }
}
