//! The clients that have signed in, as others see and signal them.

use std::collections::HashMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use synapse_engine_identity::NodeId;
use synapse_shard_relay::wire::{FromServer, put};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::lock;
use crate::node_pools::Access;

/// Above every process id of Linux: `pg_terminate_backend` with a client's number hits nobody.
const PIDS: std::ops::Range<u32> = 1 << 23..1 << 31;
/// A client that has closed only its sending side gets the answers that take less than this.
pub(crate) const UNDOUBTED_MAX: Duration = Duration::from_secs(1);
/// How long a cancel request may take.
pub(crate) const CANCEL_MAX: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    Idle,
    /// For a place in this pool, or for a node.
    Waiting(Option<(NodeId, Access)>),
    Active {
        pool: (NodeId, Access),
        server: u32,
        pinned: bool,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Who {
    pub(crate) role: Arc<str>,
    pub(crate) application: String,
    pub(crate) address: SocketAddr,
    pub(crate) port: Access,
}

pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) pid: u32,
    pub(crate) secret: u32,
    pub(crate) who: Who,
    /// What it does, and since when.
    pub(crate) activity: Mutex<(Activity, Instant)>,
    /// Wakes the client's task.
    waker: OnceLock<Waker>,
    pub(crate) killed: AtomicBool,
    /// The client's session is to look whether it is still connected.
    pub(crate) is_doubted: AtomicBool,
    cancel: AtomicBool,
    cancelled: Notify,
}

impl Client {
    /// From now on [`Client::wake`] wakes the calling task.
    pub(crate) async fn attach(&self) {
        let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
        self.waker.get_or_init(|| waker);
    }

    /// Appends its `BackendKeyData`.
    pub(crate) fn put_key(&self, out: &mut Vec<u8>) {
        let (pid, secret) = (self.pid.to_be_bytes(), self.secret.to_be_bytes());
        put(out, FromServer::BackendKeyData, &[&pid, &secret]);
    }

    pub(crate) fn wake(&self) {
        self.waker.get().into_iter().for_each(Waker::wake_by_ref);
    }

    pub(crate) fn kill(&self) {
        self.killed.store(true, Ordering::Relaxed);
        self.wake();
    }

    /// The client's own task cancels, so its connection cannot change hands meanwhile. libpq waits for this to return.
    pub(crate) async fn cancel(&self) {
        let done = self.cancelled.notified();
        self.cancel.store(true, Ordering::Release);
        self.wake();
        if timeout(CANCEL_MAX, done).await.is_err() {
            self.cancel_done();
        }
    }

    pub(crate) fn wants_cancel(&self) -> bool {
        self.cancel.load(Ordering::Acquire)
    }

    /// Whether it has cancelled its statement, or its session is to end.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.wants_cancel() || self.killed.load(Ordering::Relaxed)
    }

    /// Returns when that is so. It registers no waker, so only the attached task can wait for it.
    pub(crate) async fn interruption(&self) {
        poll_fn(|_| self.is_interrupted().then_some(()).map_or(Poll::Pending, Poll::Ready)).await;
    }

    pub(crate) fn cancel_done(&self) {
        self.cancel.store(false, Ordering::Release);
        self.cancelled.notify_waiters();
    }
}

/// A client, what it does, and for how long.
pub(crate) type Seen = (Arc<Client>, Activity, Duration);

#[derive(Default)]
pub(crate) struct Clients {
    holders: Mutex<Option<(Instant, Vec<Seen>)>>,
    by_pid: Mutex<HashMap<u32, Arc<Client>>>,
    count: AtomicU64,
}

impl Clients {
    /// `None` if there are `max` already.
    pub(crate) fn add(&self, who: Who, max: usize) -> Option<Arc<Client>> {
        let mut by_pid = Some(lock(&self.by_pid)).filter(|by_pid| by_pid.len() < max)?;
        let pid = std::iter::repeat_with(|| rand::random_range(PIDS)).find(|pid| !by_pid.contains_key(pid))?;
        let client = Client {
            id: self.count.fetch_add(1, Ordering::Relaxed) + 1,
            pid,
            secret: rand::random(),
            who,
            activity: Mutex::new((Activity::Idle, Instant::now())),
            waker: OnceLock::new(),
            killed: AtomicBool::new(false),
            is_doubted: AtomicBool::new(false),
            cancel: AtomicBool::new(false),
            cancelled: Notify::new(),
        };
        Some(Arc::clone(by_pid.entry(pid).or_insert(Arc::new(client))))
    }

    pub(crate) fn remove(&self, client: &Client) {
        lock(&self.by_pid).remove(&client.pid);
        client.cancel_done();
    }

    /// The longest activity comes first.
    pub(crate) fn all(&self) -> Vec<Seen> {
        let now = Instant::now();
        let seen = |client: &Arc<Client>| {
            let (activity, since) = *lock(&client.activity);
            (Arc::clone(client), activity, now - since)
        };
        let mut all: Vec<_> = lock(&self.by_pid).values().map(seen).collect();
        all.sort_by_key(|(.., time)| std::cmp::Reverse(*time));
        all
    }

    /// The clients that have a server connection, up to a moment ago. Thousands of clients may time out at once, and
    /// each asks.
    pub(crate) fn holders(&self) -> Vec<Seen> {
        let mut holders = lock(&self.holders);
        holders.take_if(|(at, _)| at.elapsed() > Duration::from_millis(200));
        let holds = |(_, activity, _): &Seen| matches!(activity, Activity::Active { .. });
        holders
            .get_or_insert_with(|| (Instant::now(), self.all().into_iter().filter(holds).collect()))
            .1
            .clone()
    }

    /// A session does not read its client while the server works. So it would keep a connection for a client that has gone.
    pub(crate) fn doubt_holders(&self) {
        for (client, ..) in self.holders().iter().filter(|(.., time)| *time > UNDOUBTED_MAX) {
            client.is_doubted.store(true, Ordering::Relaxed);
            client.wake();
        }
    }

    pub(crate) fn wake_all(&self) {
        lock(&self.by_pid).values().for_each(|client| client.wake());
    }

    pub(crate) fn find(&self, pid: u32, secret: u32) -> Option<Arc<Client>> {
        lock(&self.by_pid)
            .get(&pid)
            .filter(|client| client.secret == secret)
            .cloned()
    }
}
