//! A *round* of a busy thread: it reads all readable sockets, lets their owners run, and sends what they have written.

use std::cell::RefCell;
use std::future::poll_fn;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::ring::{self, Buffer, Call};

/// A round costs more than it saves if fewer sockets become readable together.
const SOCKETS_MIN: usize = 3;
/// What a round reads of one socket. The owner reads the rest.
const SLOT_BYTES: usize = 2 << 10;
/// How often the other tasks run before a round sends: the owners, and then those to whom they have passed a connection.
const TURNS: usize = 2;

thread_local! {
    static ROUNDS: RefCell<Rounds> = RefCell::default();
    static SLOTS: RefCell<Vec<[u8; SLOT_BYTES]>> = RefCell::new(vec![[0; SLOT_BYTES]; ring::CALLS_MAX]);
}

#[derive(Default)]
struct Rounds {
    /// How many sockets have become readable since an owner has last read, and how many the time before.
    together: usize,
    before: usize,
    /// Those of the next round.
    readable: Vec<Arc<Connection>>,
    /// Rounds that have read, and are yet to send.
    under_way: usize,
    /// When the latest of them has read.
    read_at: Option<Instant>,
    written: Vec<Arc<Connection>>,
}

/// The time at which the round under way has read, or else the present. Its owners then share one look at the clock.
#[must_use]
pub fn now() -> Instant {
    ROUNDS.with_borrow(|rounds| rounds.read_at).unwrap_or_else(Instant::now)
}

/// Takes a socket that has become readable, unless its owner had better read it alone.
pub(crate) fn reads(connection: Arc<Connection>) -> Result<(), Arc<Connection>> {
    let begins = ROUNDS.with_borrow_mut(|rounds| {
        rounds.together += 1;
        let begins = rounds.readable.is_empty();
        if rounds.together.max(rounds.before) < SOCKETS_MIN || begins && !is_only_thread() {
            return Err(connection);
        }
        // A round would lock its inbox twice.
        if !connection.is_listed.load(Relaxed) {
            connection.is_listed.store(true, Relaxed);
            rounds.readable.push(connection);
        }
        Ok(begins)
    })?;
    if begins {
        tokio::spawn(unconstrained(round(Unfinished)));
    }
    Ok(())
}

/// There a new task runs after all that were ready before it. With several threads nothing is known of the order.
fn is_only_thread() -> bool {
    Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::CurrentThread)
}

/// An owner reads. So the runtime has told of all sockets that were readable together.
pub(crate) fn owner_reads() {
    ROUNDS.with_borrow_mut(|rounds| {
        if rounds.together > 0 {
            rounds.before = std::mem::take(&mut rounds.together);
        }
    });
}

/// Has the round under way send an outbox. Returns false if there is none.
pub(crate) fn sends(connection: &Arc<Connection>) -> bool {
    ROUNDS.with_borrow_mut(|rounds| {
        let is_under_way = rounds.under_way > 0;
        rounds.written.extend(is_under_way.then(|| Arc::clone(connection)));
        is_under_way
    })
}

/// Clears up after a round that a stopping runtime has dropped. The thread may get another runtime.
struct Unfinished;

impl Drop for Unfinished {
    fn drop(&mut self) {
        drop(ROUNDS.try_with(RefCell::take));
    }
}

async fn round(unfinished: Unfinished) {
    let mut readable = ROUNDS.with_borrow_mut(|rounds| {
        rounds.under_way += 1;
        rounds.read_at = Some(Instant::now());
        take(&mut rounds.readable)
    });
    // The same code runs many times in a row, in the kernel and in the owners. Servers go first, and free their connections.
    readable.sort_by_key(|connection| connection.is_tcp());
    readable.chunks(ring::CALLS_MAX).for_each(receive);
    others_run().await;
    let written = ROUNDS.with_borrow_mut(|rounds| {
        rounds.under_way -= 1;
        rounds.read_at.take_if(|_| rounds.under_way == 0);
        take(&mut rounds.written)
    });
    written.chunks(ring::CALLS_MAX).for_each(send);
    std::mem::forget(unfinished);
}

fn take(list: &mut Vec<Arc<Connection>>) -> Vec<Arc<Connection>> {
    std::mem::replace(list, Vec::with_capacity(ring::CALLS_MAX))
}

/// `yield_now` would also wait for the runtime to ask the kernel for events.
fn others_run() -> impl Future<Output = ()> {
    let mut turns = 0..TURNS;
    poll_fn(move |context| {
        turns.next().map_or(Poll::Ready(()), |_| {
            context.waker().wake_by_ref();
            Poll::Pending
        })
    })
}

fn receive(connections: &[Arc<Connection>]) {
    let mut due = Vec::with_capacity(connections.len());
    for connection in connections {
        connection.is_listed.store(false, Relaxed);
        match (connection.poll_readable(), connection.inbox()) {
            (Poll::Ready(Ok(readable)), inbox) if inbox.is_empty() => due.push((connection, readable, inbox)),
            (Poll::Ready(_), inbox) => inbox.wake_owner(),
            (Poll::Pending, _) => {}
        }
    }
    SLOTS.with_borrow_mut(|slots| {
        let calls = due.iter().zip(slots.iter_mut());
        let calls = calls.map(|((connection, ..), slot)| Call::new(connection.socket.as_fd(), Buffer::In(slot)));
        let results = ring::perform(calls.collect());
        for (((_, readable, mut inbox), slot), result) in due.into_iter().zip(slots).zip(results) {
            inbox.fill(readable, slot, result);
        }
    });
}

fn send(connections: &[Arc<Connection>]) {
    let mut due = Vec::with_capacity(connections.len());
    for connection in connections {
        let mut outbox = connection.outbox();
        outbox.is_in_round = false;
        if outbox.is_due() {
            due.push((connection, outbox));
        }
    }
    let calls = due.iter();
    let calls = calls.map(|(connection, outbox)| Call::new(connection.socket.as_fd(), Buffer::Out(&outbox.bytes)));
    let results = ring::perform(calls.collect());
    for ((connection, mut outbox), result) in due.into_iter().zip(results) {
        connection.sent(&mut outbox, result);
    }
}
