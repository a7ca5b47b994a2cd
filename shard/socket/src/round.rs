//! A *round* of a busy thread: it reads all readable sockets, lets their owners run, and sends what they have written.

use std::future::poll_fn;
use std::task::Poll;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use crate::bell;
use crate::ring::{self, Buffer, CALLS_MAX};
use crate::table::{TABLE, Table};

/// Gathering costs more than it saves if fewer sockets are readable together.
const SOCKETS_MIN: usize = 3;
/// What a round reads of one socket. The owner reads the rest. With a power of two all slots would begin in the same sets of the cache.
const SLOT_BYTES: usize = (2 << 10) + 128;
/// How often the other tasks run before a round sends: the owners, and then those to whom they have passed a connection.
const TURNS: usize = 2;

/// The time at which the round under way has read, or else the present. Its owners then share one look at the clock.
#[must_use]
pub fn now() -> Instant {
    TABLE.with_borrow(|table| table.read_at).unwrap_or_else(Instant::now)
}

/// Serves all sockets that this thread makes from now on in rounds. It has to be the thread that runs the runtime.
///
/// A runtime with several threads gets no rounds: nothing is known of the order of its tasks.
///
/// # Panics
/// Outside of a runtime, or if this thread holds rounds already.
pub fn hold_rounds() {
    let runtime = Handle::current();
    if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
        runtime.spawn(unconstrained(rounds(Holding)));
        TABLE.with_borrow_mut(|table| {
            assert!(table.runtime.replace(runtime).is_none(), "a thread holds rounds once");
            table.received = vec![0; CALLS_MAX * SLOT_BYTES];
        });
    }
}

/// The rounds end with their runtime.
struct Holding;

impl Drop for Holding {
    fn drop(&mut self) {
        bell::connect(None);
        let ended = TABLE.try_with(|table| {
            let mut table = table.borrow_mut();
            (table.runtime, table.read_at) = (None, None);
        });
        ended.unwrap_or_default();
    }
}

async fn rounds(_: Holding) {
    bell::connect(Some(poll_fn(|context| Poll::Ready(context.waker().clone())).await));
    let mut rung = Vec::new();
    loop {
        poll_fn(|_| bell::poll_rung(CALLS_MAX, &mut rung)).await;
        TABLE.with_borrow_mut(|table| table.receive(&rung));
        if rung.len() >= SOCKETS_MIN {
            TABLE.with_borrow_mut(|table| table.read_at = Some(Instant::now()));
            others_run().await;
            TABLE.with_borrow_mut(Table::send);
        }
    }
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

impl Table {
    fn receive(&mut self, rung: &[usize]) {
        let Table {
            members,
            read,
            received,
            ..
        } = self;
        for key in read.drain(..) {
            members.get_mut(key).into_iter().for_each(|it| it.inbox.keep(received));
        }
        // The same code runs many times in a row, in the kernel and in the owners. Servers go first, and free their connections.
        for is_tcp in [false, true] {
            read.extend(rung.iter().filter(|key| {
                let member = members.get_mut(**key).filter(|it| it.stream.is_tcp == is_tcp);
                member.is_some_and(|member| {
                    member.send_rest(**key);
                    member.inbox.joins_round()
                })
            }));
        }
        let calls = read.iter().zip(received.chunks_mut(SLOT_BYTES));
        let calls = calls.map(|(key, slot)| members[*key].stream.call(Buffer::In(slot)));
        let starts = (0..).step_by(SLOT_BYTES);
        for ((key, result), start) in read.iter().zip(ring::perform(calls.collect())).zip(starts) {
            members[*key].filled(*key, start..start + SLOT_BYTES, result);
        }
    }

    fn send(&mut self) {
        let Table {
            members,
            written,
            gathered,
            ..
        } = self;
        for keys in written.chunks(CALLS_MAX) {
            let due = keys
                .iter()
                .filter_map(|key| Some((*key, &gathered[members.get_mut(*key)?.outbox.take()?])));
            let due: Vec<_> = due.collect();
            let calls = due
                .iter()
                .map(|(key, bytes)| members[*key].stream.call(Buffer::Out(bytes)));
            for ((key, bytes), result) in due.iter().zip(ring::perform(calls.collect())) {
                members[*key].sent(*key, bytes, result);
            }
        }
        written.clear();
        gathered.clear();
        self.read_at = None;
    }
}
