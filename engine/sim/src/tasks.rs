//! Runs futures in virtual time, in an order that only the seed determines.
//!
//! Most of a run's time is spent here. So a task is woken by its number, without the atomics of a `Waker`, and a thread
//! runs one `Tasks` at a time.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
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
    id: Id,
    owner: Owner,
    future: Pin<Box<dyn Future<Output = ()>>>,
    waker: Waker,
}

/// A task's slot is used again after its end. Its number is not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Id {
    slot: usize,
    number: u64,
}

thread_local! {
    static NUMBERS: Cell<u64> = const { Cell::new(0) };
    static READY: RefCell<VecDeque<Id>> = const { RefCell::new(VecDeque::new()) };
    /// The task that is being polled, with the address of its waker.
    static RUNNING: Cell<Option<(*const (), Id)>> = const { Cell::new(None) };
}

fn number() -> u64 {
    NUMBERS.replace(NUMBERS.get() + 1)
}

impl Wake for Id {
    fn wake(self: Arc<Self>) {
        Sleeper::Task(*self).wake();
    }
}

#[derive(Debug)]
enum Sleeper {
    Task(Id),
    /// A future in a combinator that has wakers of its own.
    Part(Box<Waker>),
}

impl Sleeper {
    fn of(context: &Context) -> Self {
        match RUNNING.get() {
            Some((waker, id)) if waker == context.waker().data() => Sleeper::Task(id),
            Some(_) | None => Sleeper::Part(Box::new(context.waker().clone())),
        }
    }

    fn is(&self, other: &Sleeper) -> bool {
        match (self, other) {
            (Sleeper::Task(one), Sleeper::Task(other)) => one == other,
            (Sleeper::Part(one), Sleeper::Part(other)) => one.will_wake(other),
            (Sleeper::Task(_), Sleeper::Part(_)) | (Sleeper::Part(_), Sleeper::Task(_)) => false,
        }
    }

    fn wake(self) {
        match self {
            Sleeper::Task(id) => READY.with_borrow_mut(|ready| ready.push_back(id)),
            Sleeper::Part(waker) => waker.wake(),
        }
    }
}

/// The earliest is the greatest. Of two with one moment, that is the one that was set first.
struct Timer {
    moment: u64,
    number: u64,
    sleeper: Sleeper,
}

impl Ord for Timer {
    fn cmp(&self, other: &Self) -> Ordering {
        let key = |it: &Timer| u128::from(it.moment) << 64 | u128::from(it.number);
        key(other).cmp(&key(self))
    }
}

impl PartialOrd for Timer {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Timer {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Timer {}

#[derive(Default)]
pub(crate) struct Tasks {
    /// In microseconds.
    pub(crate) now: Rc<Cell<u64>>,
    /// A task is out of its slot while it is polled.
    slots: RefCell<Vec<Option<Box<Task>>>>,
    free: RefCell<Vec<usize>>,
    timers: RefCell<BinaryHeap<Timer>>,
    frozen_until: RefCell<BTreeMap<Owner, u64>>,
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).expect("a run lasts minutes")
}

impl Tasks {
    pub(crate) fn now(&self) -> u64 {
        self.now.get()
    }

    pub(crate) fn spawn(&self, owner: Owner, future: impl Future<Output = ()> + 'static) {
        let mut slots = self.slots.borrow_mut();
        let slot = self.free.borrow_mut().pop().unwrap_or_else(|| {
            slots.push(None);
            slots.len() - 1
        });
        let id = Id { slot, number: number() };
        slots[slot] = Some(Box::new(Task {
            id,
            owner,
            future: Box::pin(future),
            waker: Waker::from(Arc::new(id)),
        }));
        Sleeper::Task(id).wake();
    }

    pub(crate) fn kill(&self, owner: Owner) {
        self.end(|task| task.owner == owner);
        self.frozen_until.borrow_mut().remove(&owner);
    }

    /// The oldest task ends first, because an end can wake others.
    fn end(&self, ends: impl Fn(&Task) -> bool) {
        let take = |slot: &mut Option<Box<Task>>| slot.take_if(|task| ends(task));
        let mut ended = Vec::from_iter(self.slots.borrow_mut().iter_mut().filter_map(take));
        ended.sort_by_key(|task| task.id.number);
        self.free.borrow_mut().extend(ended.iter().map(|task| task.id.slot));
    }

    pub(crate) fn freeze(&self, owner: Owner, time: Duration) {
        self.frozen_until.borrow_mut().insert(owner, self.now() + micros(time));
    }

    pub(crate) fn is_frozen(&self, owner: Owner) -> bool {
        self.frozen_until.borrow().get(&owner) > Some(&self.now())
    }

    fn wake_at(&self, moment: u64, sleeper: Sleeper) {
        self.timers.borrow_mut().push(Timer {
            moment,
            number: number(),
            sleeper,
        });
    }

    /// No sleep is without time, so that every loop lets time pass.
    pub(crate) async fn sleep(&self, time: Duration) {
        let (end, mut is_set) = (self.now() + micros(time).max(1), false);
        poll_fn(|context| {
            if self.now() >= end {
                return Poll::Ready(());
            }
            if !std::mem::replace(&mut is_set, true) {
                self.wake_at(end, Sleeper::of(context));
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
            if let Some(id) = READY.with_borrow_mut(VecDeque::pop_front) {
                self.poll(id);
            } else {
                let timer = self.timers.borrow_mut().pop().expect("the main task sleeps");
                self.now.set(timer.moment);
                timer.sleeper.wake();
            }
        }
        self.clear();
    }

    /// Runs the tasks that are ready, or whose time has come. Returns when the next one's time comes.
    pub(crate) fn run_due(&self) -> Option<u64> {
        loop {
            if let Some(id) = READY.with_borrow_mut(VecDeque::pop_front) {
                self.poll(id);
                continue;
            }
            let mut timers = self.timers.borrow_mut();
            let next = timers.peek()?.moment;
            if next > self.now() {
                return Some(next);
            }
            timers.pop()?.sleeper.wake();
        }
    }

    /// Drops all tasks.
    pub(crate) fn clear(&self) {
        self.end(|_| true);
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

    fn poll(&self, id: Id) {
        let take = |slot: &mut Option<Box<Task>>| slot.take_if(|task| task.id == id);
        let Some(mut task) = self.slots.borrow_mut().get_mut(id.slot).and_then(take) else {
            return;
        };
        if self.is_frozen(task.owner) {
            self.wake_at(self.frozen_until.borrow()[&task.owner], Sleeper::Task(id));
        } else {
            RUNNING.set(Some((task.waker.data(), id)));
            let polled = task.future.as_mut().poll(&mut Context::from_waker(&task.waker));
            RUNNING.set(None);
            if polled.is_ready() {
                return self.free.borrow_mut().push(id.slot);
            }
        }
        self.slots.borrow_mut()[id.slot] = Some(task);
    }
}

/// Tasks that wait for a condition.
#[derive(Debug, Default)]
pub(crate) struct Waiting(RefCell<Vec<Sleeper>>);

impl Waiting {
    pub(crate) async fn until<T>(&self, mut look: impl FnMut() -> Option<T>) -> T {
        poll_fn(|context| {
            let found = look();
            if found.is_none() {
                let (mut sleepers, sleeper) = (self.0.borrow_mut(), Sleeper::of(context));
                if !sleepers.iter().any(|it| it.is(&sleeper)) {
                    sleepers.push(sleeper);
                }
            }
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    pub(crate) fn wake(&self) {
        self.0.borrow_mut().drain(..).for_each(Sleeper::wake);
    }
}
