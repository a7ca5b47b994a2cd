//! How the runtime tells the rounds that a socket is ready: it wakes a *bell*, in place of the owner.

use std::cell::RefCell;
use std::task::{Context, Poll, RawWaker, RawWakerVTable, Waker};

thread_local! {
    static RUNG: RefCell<Rung> = const { RefCell::new(Rung { keys: Vec::new(), rounds: None }) };
}

struct Rung {
    keys: Vec<usize>,
    /// The task of the rounds.
    rounds: Option<Waker>,
}

/// The data of a bell is the key of its socket. So it needs no memory, and no count of its copies.
static BELL: RawWakerVTable = RawWakerVTable::new(|key| RawWaker::new(key, &BELL), ring, ring, |_| {});

fn ring(key: *const ()) {
    // A thread that ends has no more rounds.
    let rung = RUNG.try_with(|rung| {
        let Rung { keys, rounds } = &mut *rung.borrow_mut();
        if keys.is_empty() {
            rounds.iter().for_each(Waker::wake_by_ref);
        }
        keys.push(key.addr());
    });
    rung.unwrap_or_default();
}

/// Polls with the bell of a socket.
pub(crate) fn with<T>(key: usize, poll: impl FnOnce(&mut Context<'_>) -> T) -> T {
    #[expect(unsafe_code, reason = "nothing follows the pointer, and any thread may ring")]
    let bell = unsafe { Waker::new(std::ptr::without_provenance(key), &BELL) };
    poll(&mut Context::from_waker(&bell))
}

/// Takes the keys of the sockets that have rung first. A key may come twice, or belong to a socket that has gone.
///
/// Only the task that is [`connect`]ed is woken.
pub(crate) fn poll_rung(most: usize, into: &mut Vec<usize>) -> Poll<()> {
    RUNG.with_borrow_mut(|Rung { keys, .. }| {
        into.clear();
        into.extend(keys.drain(..most.min(keys.len())));
    });
    if into.is_empty() {
        Poll::Pending
    } else {
        Poll::Ready(())
    }
}

/// Names the task that the bells of this thread wake.
pub(crate) fn connect(rounds: Option<Waker>) {
    let connected = RUNG.try_with(|rung| rung.borrow_mut().rounds = rounds);
    connected.unwrap_or_default();
}
