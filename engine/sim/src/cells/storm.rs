//! Time and chance for the world of cells: a storm of faults, and then calm.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use crate::rng::Rng;
use crate::tasks::{Owner, Tasks, Waiting};

/// How long clients and faults go on, in microseconds. Only the end of a storm shows what is stuck, so some are short.
const LENGTHS: [u64; 3] = [8_000, 25_000, 60_000];
const PAUSE_MAX: u64 = 20_000;
/// After that, all has this time to end.
const CALM_MAX: Duration = Duration::from_millis(500);

pub(super) struct Storm {
    pub(super) tasks: Tasks,
    pub(super) changed: Waiting,
    /// Clients, moves, commits and requests hold a clone while they are under way.
    under_way: Rc<()>,
    length: u64,
    timeout: Duration,
    rng: RefCell<Rng>,
}

impl Storm {
    pub(super) fn new(mut rng: Rng) -> Rc<Self> {
        Rc::new(Storm {
            tasks: Tasks::default(),
            changed: Waiting::default(),
            under_way: Rc::new(()),
            length: LENGTHS[rng.index(LENGTHS.len())],
            timeout: Duration::from_micros(rng.between(500, 4_000)),
            rng: RefCell::new(rng),
        })
    }

    pub(super) fn is_calm(&self) -> bool {
        self.tasks.now() > self.length
    }

    pub(super) async fn until_calm(&self) {
        self.tasks
            .sleep(Duration::from_micros(self.length + 1 - self.tasks.now()))
            .await;
    }

    pub(super) fn choose(&self, bound: usize) -> usize {
        self.rng.borrow_mut().index(bound)
    }

    /// Whether a fault strikes that does so once in so many times.
    pub(super) fn strikes(&self, times: usize) -> bool {
        !self.is_calm() && self.choose(times) == 0
    }

    /// Tells the other tasks what this one has done, and lets time pass.
    pub(super) async fn pause(&self, typical_micros: u64) {
        self.changed.wake();
        let micros = self.rng.borrow_mut().latency(typical_micros).min(PAUSE_MAX);
        self.tasks.sleep(Duration::from_micros(micros)).await;
    }

    /// Whether this comes true in time.
    pub(super) async fn soon(&self, mut is_true: impl FnMut() -> bool) -> bool {
        self.changed.wake();
        self.tasks
            .within(self.timeout, &self.changed, || is_true().then_some(()))
            .await
            .is_some()
    }

    /// Runs work in another process, where it goes on when the caller has given up or died.
    pub(super) fn elsewhere<T: 'static>(
        self: &Rc<Self>,
        work: impl Future<Output = T> + 'static,
    ) -> impl Future<Output = Option<T>> {
        let answer = Rc::new((RefCell::new(None), Waiting::default()));
        // In a box, a large future is not copied with each one around it.
        let (world, sender, work) = (Rc::clone(self), Rc::clone(&answer), Box::pin(work));
        let under_way = self.under_way();
        self.tasks.spawn(Owner::World, async move {
            world.pause(if world.strikes(60) { 3_000 } else { 5 }).await;
            let done = work.await;
            world.pause(5).await;
            sender.0.replace(Some(done));
            sender.1.wake();
            drop(under_way);
        });
        async move {
            let (outcome, arrived) = &*answer;
            if self.strikes(100) {
                return None;
            }
            self.changed.wake();
            self.tasks.within(self.timeout, arrived, || outcome.take()).await
        }
    }

    /// The run does not end while this is held.
    pub(super) fn under_way(&self) -> Rc<()> {
        Rc::clone(&self.under_way)
    }

    pub(super) fn is_quiet(&self) -> bool {
        Rc::strong_count(&self.under_way) == 1
    }

    /// Whether this comes true in the calm.
    pub(super) async fn comes_true(&self, is_true: impl Fn() -> bool) -> bool {
        self.changed.wake();
        self.tasks
            .within(CALM_MAX, &self.changed, || is_true().then_some(()))
            .await
            .is_some()
    }
}
