//! The sockets of a thread that holds rounds. Nothing here has a lock.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Context, Waker};
use std::thread::{self, ThreadId};
use std::time::Duration;

use slab::Slab;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout};

use crate::inbox::Inbox;
use crate::outbox::Outbox;
use crate::stream::Stream;

/// How long the rest is offered to the other side after the owner has gone.
const LINGER: Duration = Duration::from_secs(if cfg!(test) { 3 } else { 60 });

thread_local! {
    pub(crate) static TABLE: RefCell<Table> = const { RefCell::new(Table::new()) };
}

pub(crate) struct Table {
    /// Its thread, once that has held rounds.
    pub(crate) thread: Option<ThreadId>,
    /// The runtime of the rounds, while they go on.
    pub(crate) runtime: Option<Handle>,
    pub(crate) members: Slab<Member>,
    /// What the latest round has read, and from whom.
    pub(crate) received: Vec<u8>,
    pub(crate) read: Vec<usize>,
    /// When it has read, as long as it gathers what is written.
    pub(crate) read_at: Option<Instant>,
    /// What it has gathered, and for whom.
    pub(crate) gathered: Vec<u8>,
    pub(crate) written: Vec<usize>,
}

#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) stream: Stream,
    pub(crate) inbox: Inbox,
    pub(crate) outbox: Outbox,
}

impl Table {
    const fn new() -> Self {
        Table {
            thread: None,
            runtime: None,
            members: Slab::new(),
            received: Vec::new(),
            read: Vec::new(),
            read_at: None,
            gathered: Vec::new(),
            written: Vec::new(),
        }
    }
}

/// What the owner has of a member.
#[derive(Debug)]
pub(crate) struct Seat {
    key: usize,
    thread: ThreadId,
    runtime: Handle,
}

impl Seat {
    /// Gives the stream back if this thread holds no rounds.
    pub(crate) fn take(mut stream: Stream) -> Result<Seat, Stream> {
        TABLE.with_borrow_mut(|table| {
            let Some(runtime) = table.runtime.clone() else {
                return Err(stream);
            };
            stream.enter_ring(table.members.vacant_key());
            let key = table.members.insert(Member {
                stream,
                inbox: Inbox::default(),
                outbox: Outbox::Empty,
            });
            let thread = *table.thread.insert(thread::current().id());
            Ok(Seat { key, thread, runtime })
        })
    }

    pub(crate) fn with<T>(&self, work: impl FnOnce(&mut Table, usize) -> T) -> T {
        TABLE.with_borrow_mut(|table| {
            assert!(table.thread == Some(self.thread), "a socket is used on its own thread");
            work(table, self.key)
        })
    }
}

/// Any thread may close a pool, and so drop its sockets.
impl Drop for Seat {
    fn drop(&mut self) {
        let key = self.key;
        // The runtime may be stopping, and would then drop a task.
        let is_sent = TABLE.try_with(|table| {
            let mut table = table.borrow_mut();
            table.thread == Some(self.thread) && table.poll_sent(key, &Context::from_waker(Waker::noop())).is_ready()
        });
        if is_sent == Ok(true) {
            close(key);
        } else {
            self.runtime.spawn(linger(key));
        }
    }
}

async fn linger(key: usize) {
    let sent = poll_fn(|context| TABLE.with_borrow_mut(|table| table.poll_sent(key, context)));
    drop(timeout(LINGER, sent).await);
    close(key);
}

fn close(key: usize) {
    drop(TABLE.with_borrow_mut(|table| table.members.remove(key)));
}
