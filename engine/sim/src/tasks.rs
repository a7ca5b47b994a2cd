//! Runs futures in virtual time, in an order that only the seed determines.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

/// The process that a task belongs to. It ends with that process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    World,
    Daemon(usize),
    Server(usize),
    /// The part of a daemon that ends when its registers are rebuilt.
    Applier(usize),
}

struct Task {
    owner: Owner,
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Waker,
}

type Ready = Arc<Mutex<VecDeque<u64>>>;

struct Wakeup(u64, Ready);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.1.lock().expect("there is one thread").push_back(self.0);
    }
}

#[derive(Default)]
pub(crate) struct Tasks {
    /// In microseconds.
    pub(crate) now: Rc<Cell<u64>>,
    numbers: Cell<u64>,
    all: RefCell<BTreeMap<u64, Task>>,
    ready: Ready,
    timers: RefCell<BTreeMap<(u64, u64), Waker>>,
    frozen_until: RefCell<BTreeMap<Owner, u64>>,
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).expect("a run lasts minutes")
}

impl Tasks {
    pub(crate) fn now(&self) -> u64 {
        self.now.get()
    }

    fn number(&self) -> u64 {
        self.numbers.replace(self.numbers.get() + 1)
    }

    pub(crate) fn spawn(&self, owner: Owner, future: impl Future<Output = ()> + 'static) {
        let number = self.number();
        let (future, waker) = (
            Box::pin(future),
            Waker::from(Arc::new(Wakeup(number, Arc::clone(&self.ready)))),
        );
        waker.wake_by_ref();
        self.all.borrow_mut().insert(number, Task { owner, future, waker });
    }

    pub(crate) fn kill(&self, owner: Owner) {
        self.all.borrow_mut().retain(|_, task| task.owner != owner);
        self.frozen_until.borrow_mut().remove(&owner);
    }

    pub(crate) fn freeze(&self, owner: Owner, time: Duration) {
        self.frozen_until.borrow_mut().insert(owner, self.now() + micros(time));
    }

    pub(crate) fn is_frozen(&self, owner: Owner) -> bool {
        self.frozen_until.borrow().get(&owner) > Some(&self.now())
    }

    fn wake_at(&self, moment: u64, waker: &Waker) {
        self.timers.borrow_mut().insert((moment, self.number()), waker.clone());
    }

    /// No sleep is without time, so that every loop lets time pass.
    pub(crate) async fn sleep(&self, time: Duration) {
        let (end, mut is_set) = (self.now() + micros(time).max(1), false);
        poll_fn(|context| {
            if self.now() >= end {
                return Poll::Ready(());
            }
            if !std::mem::replace(&mut is_set, true) {
                self.wake_at(end, context.waker());
            }
            Poll::Pending
        })
        .await;
    }

    /// Runs all tasks until this one ends, and then drops them.
    pub(crate) fn run_until(&self, main: impl Future<Output = ()> + 'static) {
        let is_over = Rc::new(Cell::new(false));
        let ends = Rc::clone(&is_over);
        self.spawn(Owner::World, async move {
            main.await;
            ends.set(true);
        });
        while !is_over.get() {
            let next = self.ready.lock().expect("there is one thread").pop_front();
            if let Some(number) = next {
                self.poll(number);
            } else {
                let ((moment, _), waker) = self.timers.borrow_mut().pop_first().expect("the main task sleeps");
                self.now.set(moment);
                waker.wake();
            }
        }
        self.clear();
    }

    /// Runs the tasks that are ready, or whose time has come. Returns when the next one's time comes.
    pub(crate) fn run_due(&self) -> Option<u64> {
        loop {
            let next = self.ready.lock().expect("there is one thread").pop_front();
            if let Some(number) = next {
                self.poll(number);
                continue;
            }
            let mut timers = self.timers.borrow_mut();
            let first = timers.first_entry()?;
            if first.key().0 > self.now() {
                return Some(first.key().0);
            }
            first.remove().wake();
        }
    }

    /// Drops all tasks.
    pub(crate) fn clear(&self) {
        self.all.take();
        self.timers.take();
    }

    /// Waits for a condition that `waiting` announces, for a limited time.
    pub(crate) async fn within<T>(
        &self,
        limit: Duration,
        waiting: &Waiting,
        look: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        let (mut found, mut over) = (pin!(waiting.until(look)), pin!(self.sleep(limit)));
        poll_fn(|context| match found.as_mut().poll(context) {
            Poll::Pending => over.as_mut().poll(context).map(|()| None),
            ready @ Poll::Ready(_) => ready.map(Some),
        })
        .await
    }

    fn poll(&self, number: u64) {
        let Some(mut task) = self.all.borrow_mut().remove(&number) else {
            return;
        };
        if self.is_frozen(task.owner) {
            self.wake_at(self.frozen_until.borrow()[&task.owner], &task.waker);
        } else if task
            .future
            .as_mut()
            .poll(&mut Context::from_waker(&task.waker))
            .is_ready()
        {
            return;
        }
        self.all.borrow_mut().insert(number, task);
    }
}

/// Tasks that wait for a condition.
#[derive(Debug, Default)]
pub(crate) struct Waiting(RefCell<Vec<Waker>>);

impl Waiting {
    pub(crate) async fn until<T>(&self, mut look: impl FnMut() -> Option<T>) -> T {
        poll_fn(|context| {
            let found = look();
            let mut wakers = self.0.borrow_mut();
            if found.is_none() && !wakers.iter().any(|waker| waker.will_wake(context.waker())) {
                wakers.push(context.waker().clone());
            }
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    pub(crate) fn wake(&self) {
        self.0.take().into_iter().for_each(Waker::wake);
    }
}
